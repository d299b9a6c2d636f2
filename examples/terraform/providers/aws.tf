# AWS, with the provider hashicorp/aws.
# Use this in place of terraform_data.machine in ../main.tf, and declare the variables.

resource "aws_instance" "machine" {
  for_each         = module.etcd
  ami              = var.image
  instance_type    = "m7i.large"
  subnet_id        = var.network
  private_ip       = each.value.address
  user_data_base64 = each.value.user_data_base64

  lifecycle {
    ignore_changes       = [user_data_base64, ami]
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
