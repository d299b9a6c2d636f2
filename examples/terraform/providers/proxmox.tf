# Proxmox VE, with the provider bpg/proxmox.
# Use this in place of terraform_data.machine in ../main.tf, with ../hypervisor.yaml as the spec.
# After `terraform apply`, run `imagegen member send-keys cluster.yaml`.
#
# The provider needs an API token, and also SSH access to each node, over which it uploads snippets.
# Export PROXMOX_VE_ENDPOINT and PROXMOX_VE_API_TOKEN, and have root's key in your SSH agent.

terraform {
  required_providers {
    proxmox = {
      source  = "bpg/proxmox"
      version = ">= 0.73, < 1.0" # 0.73 adds reboot_after_update, and 1.0 is to rename the resources
    }
  }
}

provider "proxmox" {
  ssh {
    agent    = true
    username = "root"
  }
}

variable "nodes" {
  description = "A different node for each member, such as { demo-1 = \"pve1\", ... }."
  type        = map(string)
}

variable "image" {
  description = "Volume of a cloud image on each node, such as local:iso/debian-13.img."
  type        = string
}

variable "storage" {
  description = "ID of the storage for disks."
  type        = string
  default     = "local-lvm"
}

variable "bridge" {
  description = "Bridge with the members' network."
  type        = string
  default     = "vmbr0"
}

variable "snippets" {
  description = "ID of a storage that accepts snippets. To migrate VMs, all nodes must share it."
  type        = string
}

resource "proxmox_virtual_environment_file" "user_data" {
  for_each     = module.etcd
  content_type = "snippets"
  datastore_id = var.snippets
  node_name    = var.nodes[each.key]
  overwrite    = false

  source_raw {
    file_name = "${each.value.cluster}.${each.key}.user-data"
    data      = each.value.user_data
  }

  lifecycle {
    ignore_changes       = [source_raw, node_name, overwrite]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

resource "proxmox_virtual_environment_file" "meta_data" {
  for_each     = module.etcd
  content_type = "snippets"
  datastore_id = var.snippets
  node_name    = var.nodes[each.key]
  overwrite    = false

  source_raw {
    file_name = "${each.value.cluster}.${each.key}.meta-data"
    data      = each.value.meta_data
  }

  lifecycle {
    ignore_changes       = [source_raw, node_name, overwrite]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

resource "proxmox_virtual_environment_file" "network_config" {
  for_each     = module.etcd
  content_type = "snippets"
  datastore_id = var.snippets
  node_name    = var.nodes[each.key]
  overwrite    = false

  source_raw {
    file_name = "${each.value.cluster}.${each.key}.network-config"
    data      = each.value.network_config
  }

  lifecycle {
    ignore_changes       = [source_raw, node_name, overwrite]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# If your spec has a data disk, add a second block `disk`.
resource "proxmox_virtual_environment_vm" "machine" {
  for_each  = module.etcd
  name      = each.value.name
  node_name = var.nodes[each.key]
  on_boot   = true

  # Stock images lack the guest agent, through which the provider would shut the VM down.
  stop_on_destroy = true

  # By default, a change of memory or cores restarts all members at once.
  reboot_after_update = false

  cpu {
    cores = each.value.cores
    type  = "host"
  }

  memory {
    dedicated = each.value.memory_mib
  }

  disk {
    datastore_id = var.storage
    file_id      = var.image
    interface    = "virtio0"
    size         = each.value.disk_gib
  }

  # Without a serial port, Debian 12 and Ubuntu can panic when they enlarge their file system.
  # Keep the default display too: with vga type serial0, Debian 13's GRUB does not start the kernel.
  serial_device {}

  network_device {
    bridge      = var.bridge
    mac_address = each.value.mac
  }

  initialization {
    # With bios = "ovmf", add interface = "scsi1": a UEFI machine can miss the default IDE drive.
    datastore_id         = var.storage
    user_data_file_id    = proxmox_virtual_environment_file.user_data[each.key].id
    meta_data_file_id    = proxmox_virtual_environment_file.meta_data[each.key].id
    network_data_file_id = proxmox_virtual_environment_file.network_config[each.key].id
  }

  lifecycle {
    # A migration changes node_name. The provider would replace the VM, and destroy its disks.
    # The sizes change with the quota: imagegen docs terraform resize
    ignore_changes       = [initialization, node_name, cpu, memory, disk]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
