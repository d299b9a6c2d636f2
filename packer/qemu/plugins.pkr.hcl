# `packer init .` downloads the plugin. Packer 1.9.5 and older contain the builder: delete this file
# to use it without a download.
packer {
  required_version = ">= 1.9.0"

  required_plugins {
    qemu = {
      source  = "github.com/hashicorp/qemu"
      version = ">= 1.1.0"
    }
  }
}
