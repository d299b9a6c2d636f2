"""What sh, useradd and mkfs do with a cloud-config that cloud-init itself accepts."""
