# --- base image and new image ---

variable "image_name" {
  type        = string
  description = "File name of the new image, without extension."
}

variable "base_image" {
  type        = string
  description = "Path or URL of the cloud image to start from."
}

variable "base_image_checksum" {
  type        = string
  description = "Checksum of the base image, such as sha256:..., or file:URL of the publisher's list."
}

variable "disk_size" {
  type        = string
  default     = "8G"
  description = "Disk size of the new image."
}

variable "output_directory" {
  type        = string
  default     = "output"
  description = "Folder to create for the new image; it must not exist."
}

# --- build seed, created by `imagegen packer seed seed` ---

variable "seed_directory" {
  type        = string
  default     = "seed"
  description = "Folder with user-data, meta-data and id_ed25519 for the build."
}

# --- etcd ---

variable "etcd_packages" {
  type        = string
  default     = "etcd-server etcd-client"
  description = "Distribution packages for etcd; name=version pins a version."
}

variable "etcd_tarball" {
  type        = string
  default     = ""
  description = "Path of an upstream release archive to install instead of the packages."
}

variable "etcd_sha256" {
  type        = string
  default     = ""
  description = "SHA-256 digest of etcd_tarball; required with it."

  validation {
    condition     = var.etcd_sha256 == "" || length(var.etcd_sha256) == 64
    error_message = "The etcd_sha256 value must be 64 hexadecimal digits."
  }
}

variable "extra_packages" {
  type        = string
  default     = ""
  description = "Additional distribution packages, separated by spaces."
}

variable "seed_label" {
  type        = string
  default     = ""
  description = "Disk label that the image accepts for seeds instead of cidata; same as install.seed_label in the spec."
}

# --- build machine ---

variable "accelerator" {
  type        = string
  default     = "kvm"
  description = "QEMU accelerator: kvm, hvf, or tcg without hardware virtualization."
}

variable "memory" {
  type        = number
  default     = 1024
  description = "Memory of the build machine, in MiB."
}

variable "qemuargs" {
  type        = list(list(string))
  default     = []
  description = "Additional QEMU arguments. Do not use -drive or -device: they replace Packer's own."
}

variable "ssh_timeout" {
  type        = string
  default     = "20m"
  description = "Maximum time from power-on until SSH is available."
}

# --- package sources during the build ---

variable "apt_proxy" {
  type        = string
  default     = ""
  sensitive   = true
  description = "HTTP proxy for APT."
}

variable "apt_mirror" {
  type        = string
  default     = ""
  description = "Mirror of the distribution."
}

variable "apt_security_mirror" {
  type        = string
  default     = ""
  description = "Mirror of the distribution's security updates."
}

# --- your own changes ---

variable "prepare_scripts" {
  type        = list(string)
  default     = []
  description = "Scripts to run as root before the base image is checked and etcd is installed."
}

variable "extra_scripts" {
  type        = list(string)
  default     = []
  description = "Scripts to run as root after etcd is installed, before the image is sealed."
}

variable "keep_users" {
  type        = string
  default     = ""
  description = "Users that the image may contain, separated by spaces."
}

variable "keep_keys" {
  type        = string
  default     = ""
  description = "Paths of private keys that the image may contain, separated by spaces."
}
