# Examples of the terraform target's module with five providers. The arguments are those of the
# providers' documentation. Arguments that do not concern user-data are omitted.

module "etcd" {
  source = "./out/icc-etcd/terraform"
}

# Each resource ignores later changes of the documents, and is replaced only with this one.
resource "terraform_data" "instance_id" {
  for_each         = module.etcd
  triggers_replace = each.value.instance_id
}

# libvirt (dmacvicar/libvirt 0.9): the instance-id is that of meta_data. The first resource only
# writes a local file, the second one uploads it. Attach the volume to the domain as a CD or disk.
resource "libvirt_cloudinit_disk" "seed" {
  for_each       = module.etcd
  name           = "${each.key}-seed.iso"
  user_data      = each.value.user_data
  meta_data      = each.value.meta_data
  network_config = each.value.network_config
  lifecycle {
    ignore_changes       = [user_data, meta_data, network_config]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
resource "libvirt_volume" "seed" {
  for_each = module.etcd
  name     = "${each.key}-seed.iso"
  pool     = "default"
  create   = { content = { url = libvirt_cloudinit_disk.seed[each.key].path } }
  lifecycle {
    ignore_changes       = [create]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
resource "libvirt_volume" "keys" { # with --secrets split: attach it to the domain
  for_each = module.etcd
  name     = "${each.key}-keys.iso"
  pool     = "default"
  create   = { content = { url = abspath(each.value.keys_iso) } }
  lifecycle {
    ignore_changes       = [create]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# AWS (hashicorp/aws): EC2 assigns its own instance-id.
resource "aws_instance" "member" {
  for_each         = module.etcd
  ami              = var.ami
  instance_type    = "m7i.large"
  user_data_base64 = each.value.user_data_base64
  lifecycle {
    ignore_changes       = [user_data_base64]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# OpenStack (terraform-provider-openstack/openstack): Nova assigns its own instance-id.
resource "openstack_compute_instance_v2" "member" {
  for_each    = module.etcd
  name        = each.key
  image_name  = var.image
  flavor_name = var.flavor
  user_data   = each.value.user_data
  lifecycle {
    ignore_changes       = [user_data]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# Proxmox VE (bpg/proxmox): snippets. The instance-id is that of meta_data.
resource "proxmox_virtual_environment_file" "user_data" { # create meta_data and network in the same way
  for_each     = module.etcd
  content_type = "snippets"
  datastore_id = var.snippets
  node_name    = var.node
  source_raw {
    file_name = "${each.key}-user-data"
    data      = each.value.user_data
  }
  lifecycle {
    ignore_changes       = [source_raw]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
resource "proxmox_virtual_environment_vm" "member" {
  for_each  = module.etcd
  name      = each.key
  node_name = var.node
  initialization {
    user_data_file_id    = proxmox_virtual_environment_file.user_data[each.key].id
    meta_data_file_id    = proxmox_virtual_environment_file.meta_data[each.key].id
    network_data_file_id = proxmox_virtual_environment_file.network[each.key].id
  }
  lifecycle {
    ignore_changes       = [initialization]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# Hetzner Cloud (hetznercloud/hcloud): Hetzner assigns its own instance-id.
resource "hcloud_server" "member" {
  for_each    = module.etcd
  name        = each.key
  image       = "debian-12"
  server_type = "cx23"
  user_data   = each.value.user_data
  lifecycle {
    ignore_changes       = [user_data]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
