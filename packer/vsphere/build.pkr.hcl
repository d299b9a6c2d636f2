locals {
  scripts = "${path.root}/../scripts"
  # The interpreter is named explicitly, because /home may be mounted with noexec.
  as_root = "sudo env {{ .Vars }} $(sed -n '1s/^#!//p' '{{ .Path }}') '{{ .Path }}'"
  settings = [
    "ETCD_PACKAGES=${var.etcd_packages}",
    # Checked first, because basename("") returns ".".
    "ETCD_TARBALL=${var.etcd_tarball == "" ? "" : basename(var.etcd_tarball)}",
    "ETCD_SHA256=${var.etcd_sha256}",
    "EXTRA_PACKAGES=${var.extra_packages}",
    "KEEP_USERS=${var.keep_users}",
    "KEEP_KEYS=${var.keep_keys}",
    "SEED_LABEL=${var.seed_label}",
    # Members of this template can also get their documents from guestinfo.
    "SEED_DATASOURCES=NoCloud VMware",
    "BUILD_USER=packer",
  ]
  apt_settings = [
    "APT_PROXY=${var.apt_proxy}",
    "APT_MIRROR=${var.apt_mirror}",
    "APT_SECURITY_MIRROR=${var.apt_security_mirror}",
  ]
}

build {
  name    = "golden"
  sources = ["source.vsphere-clone.etcd"]

  # The scripts call each other. They are removed with the build user's home directory.
  provisioner "file" {
    source      = local.scripts
    destination = "/home/packer"
  }

  # APT is configured first, so that your scripts can install packages.
  provisioner "shell" {
    remote_folder    = "/home/packer/scripts"
    execute_command  = local.as_root
    environment_vars = concat(local.settings, local.apt_settings)
    scripts = concat(
      ["${local.scripts}/wait-for-cloud-init.sh", "${local.scripts}/configure-apt.sh"],
      var.prepare_scripts,
    )
  }

  provisioner "shell" {
    execute_command  = local.as_root
    environment_vars = local.settings
    inline           = ["sh /home/packer/scripts/prepare-image.sh install"]
  }

  dynamic "provisioner" {
    labels   = ["shell"]
    for_each = var.extra_scripts
    content {
      remote_folder    = "/home/packer/scripts"
      execute_command  = local.as_root
      environment_vars = concat(local.settings, local.apt_settings)
      script           = provisioner.value
    }
  }

  provisioner "shell" {
    execute_command  = local.as_root
    environment_vars = local.settings
    inline           = ["sh /home/packer/scripts/prepare-image.sh seal"]
  }

  post-processor "manifest" {
    output = "manifest.json"
  }
}
