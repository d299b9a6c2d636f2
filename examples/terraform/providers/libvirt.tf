# libvirt, with the provider dmacvicar/libvirt 0.9.
# Use this in place of terraform_data.machine in ../main.tf.

terraform {
  required_providers {
    libvirt = {
      source  = "dmacvicar/libvirt"
      version = "~> 0.9.0"
    }
  }
}

variable "pool" {
  description = "Name of the storage pool."
  type        = string
}

# Add your libvirt_domain and its disks, each with the same replace_triggered_by: a new member needs
# empty disks. Attach both volumes below, and give the domain's NIC the address each.value.mac.
# Give the domain `ignore_changes = all`: the provider stops all domains at once to update them.

# This resource only writes a local file. The next one uploads it.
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
  pool     = var.pool
  create   = { content = { url = libvirt_cloudinit_disk.seed[each.key].path } }

  lifecycle {
    ignore_changes       = [create]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

resource "libvirt_volume" "keys" {
  for_each = module.etcd
  name     = "${each.key}-keys.iso"
  pool     = var.pool
  create   = { content = { url = abspath(each.value.keys_iso) } }

  lifecycle {
    ignore_changes       = [create]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
