# Proxmox VE, with the provider bpg/proxmox.
# Use this in place of terraform_data.machine in ../main.tf.

terraform {
  required_providers {
    proxmox = {
      source = "bpg/proxmox"
    }
  }
}

variable "node" {
  description = "Name of the node."
  type        = string
}

variable "snippets" {
  description = "ID of a storage that accepts snippets. To migrate VMs, all nodes must share it."
  type        = string
}

resource "proxmox_virtual_environment_file" "user_data" {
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

resource "proxmox_virtual_environment_file" "meta_data" {
  for_each     = module.etcd
  content_type = "snippets"
  datastore_id = var.snippets
  node_name    = var.node

  source_raw {
    file_name = "${each.key}-meta-data"
    data      = each.value.meta_data
  }

  lifecycle {
    ignore_changes       = [source_raw]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# Leave this resource out if the spec has no network settings: network_config is then null.
resource "proxmox_virtual_environment_file" "network_config" {
  for_each     = module.etcd
  content_type = "snippets"
  datastore_id = var.snippets
  node_name    = var.node

  source_raw {
    file_name = "${each.key}-network-config"
    data      = each.value.network_config
  }

  lifecycle {
    ignore_changes       = [source_raw]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# Add the disks and the other hardware of your machines.
resource "proxmox_virtual_environment_vm" "machine" {
  for_each  = module.etcd
  name      = each.value.name
  node_name = var.node

  # By default, a change of memory or cores restarts all members at once.
  reboot_after_update = false

  network_device {
    mac_address = each.value.mac
  }

  initialization {
    user_data_file_id    = proxmox_virtual_environment_file.user_data[each.key].id
    meta_data_file_id    = proxmox_virtual_environment_file.meta_data[each.key].id
    network_data_file_id = proxmox_virtual_environment_file.network_config[each.key].id
  }

  lifecycle {
    # A migration changes node_name. The provider would replace the VM, and destroy its disks.
    ignore_changes       = [initialization, node_name]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
