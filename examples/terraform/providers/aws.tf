# AWS, with the provider hashicorp/aws.
# Use this in place of terraform_data.machine in ../main.tf.
# In the spec, set ssh.user to admin for Debian's AMIs, or to ubuntu for Ubuntu's.

terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 6.0"
    }
  }
}

variable "image" {
  description = "ID of an AMI with cloud-init."
  type        = string
}

variable "network" {
  description = "ID of the subnet with the members' addresses."
  type        = string
}

variable "security_group" {
  description = "ID of a security group that allows SSH, and the ports of etcd and its monitoring."
  type        = string
}

# Members run on different hosts.
resource "aws_placement_group" "etcd" {
  name     = values(module.etcd)[0].cluster
  strategy = "spread"
}

resource "aws_instance" "machine" {
  for_each               = module.etcd
  ami                    = var.image
  instance_type          = "m7i.large"
  placement_group        = aws_placement_group.etcd.name
  subnet_id              = var.network
  vpc_security_group_ids = [var.security_group]
  private_ip             = each.value.address
  user_data_base64       = each.value.user_data_base64

  root_block_device {
    volume_size = each.value.disk_gib
    volume_type = "gp3"
  }

  lifecycle {
    # A new instance_type would restart all members at once: imagegen docs terraform resize
    # The size of root_block_device changes with the quota.
    ignore_changes       = [user_data_base64, ami, instance_type, placement_group, root_block_device]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
