# libvirt, with the provider dmacvicar/libvirt 0.9.
# Use this in place of terraform_data.machine in ../main.tf, with ../hypervisor.yaml as the spec.
# After `terraform apply`, run `imagegen member send-keys cluster.yaml`.
#
# A provider connects to one host, as a user in group libvirt. For production, apply this once for
# each host, in a workspace of its own, with that host's `uri` and one name in `members`.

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

variable "uri" {
  description = "URI of the host, such as qemu+ssh://HOST/system."
  type        = string
  default     = "qemu:///system"
}

variable "members" {
  description = "Names of the members on this host. For a trial, name all of them."
  type        = set(string)
}

variable "image" {
  description = "Path or URL of a cloud image in qcow2 format."
  type        = string
}

variable "bridge" {
  description = "Bridge with the members' network, such as br0."
  type        = string
}

provider "libvirt" {
  uri = var.uri
}

locals {
  members = { for name in var.members : name => module.etcd[name] }
}

# This resource only writes a local file. The next one uploads it.
resource "libvirt_cloudinit_disk" "seed" {
  for_each       = local.members
  name           = "${each.value.cluster}.${each.key}.seed.iso"
  user_data      = each.value.user_data
  meta_data      = each.value.meta_data
  network_config = each.value.network_config

  lifecycle {
    ignore_changes       = [name, user_data, meta_data, network_config]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

resource "libvirt_volume" "seed" {
  for_each = local.members
  name     = "${each.value.cluster}.${each.key}.seed.iso"
  pool     = var.pool
  create   = { content = { url = libvirt_cloudinit_disk.seed[each.key].path } }

  lifecycle {
    ignore_changes       = [name, create]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# Each member has its own copy of the image, so that a replacement can get a newer one.
resource "libvirt_volume" "image" {
  for_each = local.members
  name     = "${each.value.cluster}.${each.key}.image.qcow2"
  pool     = var.pool
  target   = { format = { type = "qcow2" } }
  create   = { content = { url = var.image } }

  lifecycle {
    ignore_changes       = all
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

# If your spec has a data disk, add a volume like this one without backing_store, and attach it.
resource "libvirt_volume" "root" {
  for_each      = local.members
  name          = "${each.value.cluster}.${each.key}.qcow2"
  pool          = var.pool
  capacity      = each.value.disk_gib * pow(1024, 3)
  target        = { format = { type = "qcow2" } }
  backing_store = { path = libvirt_volume.image[each.key].path, format = { type = "qcow2" } }

  lifecycle {
    ignore_changes       = all
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}

resource "libvirt_domain" "machine" {
  for_each    = local.members
  name        = each.value.name
  type        = "kvm"
  vcpu        = each.value.cores
  memory      = each.value.memory_mib
  memory_unit = "MiB"
  running     = true
  autostart   = true
  os          = { type = "hvm", type_arch = "x86_64", type_machine = "q35" }
  cpu         = { mode = "host-passthrough" }
  features    = { acpi = true }

  devices = {
    disks = [
      {
        driver = { type = "qcow2" }
        source = { file = { file = libvirt_volume.root[each.key].path } }
        target = { dev = "vda", bus = "virtio" }
      },
      {
        driver = { type = "raw" }
        source = { file = { file = libvirt_volume.seed[each.key].path } }
        target = { dev = "vdb", bus = "virtio" }
      },
    ]
    interfaces = [{
      mac    = { address = each.value.mac }
      model  = { type = "virtio" }
      source = { bridge = { bridge = var.bridge } }
    }]
    consoles = [{ target = { type = "serial", port = 0 } }]

    # Without a video device, the GRUB of Debian 13's image does not start the kernel.
    videos = [{ model = { type = "vga", vram = 16384, heads = 1, primary = "yes" } }]
  }

  # The provider stops all domains at once to update them: imagegen docs terraform resize
  lifecycle {
    ignore_changes       = all
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
