# Hetzner Cloud, with the provider hetznercloud/hcloud.
# Use this in place of terraform_data.machine in ../main.tf.
# In the spec, set ssh.user to root, which is the default user of Hetzner's images.

terraform {
  required_providers {
    hcloud = {
      source  = "hetznercloud/hcloud"
      version = ">= 1.63" # for network.subnet_id
    }
  }
}

variable "image" {
  description = "Name of an image, such as debian-13."
  type        = string
}

variable "ssh_key" {
  description = "Name of your SSH key. Without one, root must change a password at the first login."
  type        = string
}

variable "network" {
  description = "ID of the subnet with the members' addresses."
  type        = string
}

variable "location" {
  description = "Location in the subnet's network zone, such as fsn1."
  type        = string
}

# Members run on different hosts.
resource "hcloud_placement_group" "etcd" {
  name = values(module.etcd)[0].cluster
  type = "spread"
}

resource "hcloud_server" "machine" {
  for_each  = module.etcd
  name      = each.value.name
  image     = var.image
  ssh_keys  = [var.ssh_key]
  user_data = each.value.user_data_base64 # cloud-init decodes it on this platform

  server_type = "cx23" # needs at least each.value.cores, memory_mib and disk_gib

  location           = var.location
  placement_group_id = hcloud_placement_group.etcd.id

  # The provider attaches this network after the server has started, and cloud-init can miss it.
  # If a new member waits with "no interface has", reboot that server.
  network {
    subnet_id = var.network
    ip        = each.value.address
    alias_ips = []
  }

  lifecycle {
    # A new server_type would restart all members at once: imagegen docs terraform resize
    ignore_changes       = [user_data, image, server_type, location, placement_group_id, ssh_keys]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
