locals {
  seed_files = ["${var.seed_directory}/user-data", "${var.seed_directory}/meta-data"]
}

source "qemu" "etcd" {
  iso_url      = var.base_image
  iso_checksum = var.base_image_checksum
  disk_image   = true
  disk_size    = var.disk_size

  output_directory = var.output_directory
  vm_name          = "${var.image_name}.qcow2"
  format           = "qcow2"
  disk_compression = true

  # pc, because Debian 12's cloud kernel does not support the CD drive of q35.
  machine_type   = "pc"
  accelerator    = var.accelerator
  memory         = var.memory
  net_device     = "virtio-net"
  disk_interface = "virtio"
  qemuargs       = var.qemuargs
  headless       = true
  disable_vnc    = true
  boot_wait      = "1s"

  # An upstream release is on the seed too, so that the machine does not download it.
  cd_files = concat(local.seed_files, var.etcd_tarball == "" ? [] : [var.etcd_tarball])
  cd_label = "cidata"

  ssh_username         = "packer"
  ssh_private_key_file = "${var.seed_directory}/id_ed25519"
  ssh_timeout          = var.ssh_timeout

  shutdown_command = "sudo poweroff"
  shutdown_timeout = "10m"
}
