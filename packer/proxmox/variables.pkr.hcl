# --- Proxmox VE; set the token in PKR_VAR_proxmox_token ---

variable "proxmox_url" {
  type        = string
  description = "API URL, such as https://pve.example.org:8006/api2/json."
}

variable "proxmox_username" {
  type        = string
  description = "Token ID, such as packer@pve!imagegen."
}

variable "proxmox_token" {
  type        = string
  sensitive   = true
  description = "Secret of the token."
}

variable "insecure_skip_tls_verify" {
  type        = bool
  default     = false
  description = "Accept any certificate from the API."
}

variable "node" {
  type        = string
  description = "Node that runs the build machine."
}

variable "clone_vm" {
  type        = string
  description = "Template with qemu-guest-agent and without a Cloud-Init drive; see `imagegen docs packer`."
}

variable "image_name" {
  type        = string
  description = "Name of the new template."
}

variable "bridge" {
  type        = string
  default     = "vmbr0"
  description = "Bridge with DHCP for the build machine."
}

variable "iso_storage_pool" {
  type        = string
  default     = "local"
  description = "Storage pool for the build seed's ISO."
}

variable "memory" {
  type        = number
  default     = 1024
  description = "Memory of the build machine, in MiB."
}

variable "task_timeout" {
  type        = string
  default     = "20m"
  description = "Maximum time for a task of Proxmox VE, such as cloning the template."
}

variable "ssh_timeout" {
  type        = string
  default     = "20m"
  description = "Maximum time from power-on until SSH is available."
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
