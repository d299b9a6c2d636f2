locals {
  scripts = "${path.root}/../scripts"
}

build {
  name    = "golden"
  sources = ["source.qemu.etcd"]

  # The scripts call each other. They are removed with the build user's home directory.
  provisioner "file" {
    source      = local.scripts
    destination = "/home/packer"
  }

  provisioner "shell" {
    remote_folder = "/home/packer/scripts"
    # The interpreter is named explicitly, because /home may be mounted with noexec.
    execute_command = "sudo env {{ .Vars }} $(sed -n '1s/^#!//p' '{{ .Path }}') '{{ .Path }}'"
    environment_vars = [
      "ETCD_PACKAGES=${var.etcd_packages}",
      # Checked first, because basename("") returns ".".
      "ETCD_TARBALL=${var.etcd_tarball == "" ? "" : basename(var.etcd_tarball)}",
      "ETCD_SHA256=${var.etcd_sha256}",
      "EXTRA_PACKAGES=${var.extra_packages}",
      "APT_PROXY=${var.apt_proxy}",
      "APT_MIRROR=${var.apt_mirror}",
      "APT_SECURITY_MIRROR=${var.apt_security_mirror}",
      "KEEP_USERS=${var.keep_users}",
      "KEEP_KEYS=${var.keep_keys}",
      "SEED_LABEL=${var.seed_label}",
      "BUILD_USER=packer",
    ]
    scripts = concat(
      ["${local.scripts}/wait-for-cloud-init.sh", "${local.scripts}/configure-apt.sh"],
      var.prepare_scripts,
      ["${local.scripts}/check-base-image.sh", "${local.scripts}/install-etcd.sh"],
      var.extra_scripts,
      ["${local.scripts}/seal.sh", "${local.scripts}/verify.sh"],
    )
  }

  post-processors {
    post-processor "checksum" {
      checksum_types = ["sha256"]
      output         = "${var.output_directory}/${var.image_name}.{{ .ChecksumType }}"
    }
    post-processor "manifest" {
      output     = "${var.output_directory}/manifest.json"
      strip_path = true
    }
  }
}
