locals {
  scripts = "${path.root}/../scripts"
}

build {
  name    = "golden"
  sources = ["source.proxmox-clone.etcd"]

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

  # This builder does not support shutdown_command, so the build user is removed here. After that,
  # Packer no longer has permission to delete this command's script.
  provisioner "shell" {
    inline     = ["sudo sh -c 'userdel --force --remove packer; rm -f /etc/sudoers.d/90-cloud-init-users'"]
    skip_clean = true
  }

  post-processor "manifest" {
    output = "manifest.json"
  }
}
