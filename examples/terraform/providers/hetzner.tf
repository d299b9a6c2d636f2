# Hetzner Cloud, with the provider hetznercloud/hcloud.
# Use this in place of terraform_data.machine in ../main.tf.

terraform {
  required_providers {
    hcloud = {
      source = "hetznercloud/hcloud"
    }
  }
}

variable "image" {
  description = "Name of an image, such as debian-13."
  type        = string
}

variable "network" {
  description = "ID of the subnet with the members' addresses."
  type        = string
}

resource "hcloud_server" "machine" {
  for_each    = module.etcd
  name        = each.value.name
  image       = var.image
  server_type = "cx23"
  user_data   = each.value.user_data_base64 # cloud-init decodes it on this platform

  network {
    subnet_id = var.network
    ip        = each.value.address
    alias_ips = []
  }

  lifecycle {
    # A new server_type would restart all members at once: imagegen docs terraform resize
    ignore_changes       = [user_data, image, server_type]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
