# One machine for each member of cluster.yaml. First build with your platform's limit for
# user-data. For AWS, run: imagegen build cluster.yaml --limit 16384

terraform {
  required_version = ">= 1.4" # for terraform_data
}

module "etcd" {
  source = "./out/demo/terraform"
}

# A member gets a new instance_id when it needs a new machine, as after `imagegen member replace`.
resource "terraform_data" "instance_id" {
  for_each         = module.etcd
  triggers_replace = each.value.instance_id
}

# This resource stands for your provider's machine, so that the example runs without an account.
# Like user_data in most providers, triggers_replace replaces the resource when it changes.
resource "terraform_data" "machine" {
  for_each         = module.etcd
  triggers_replace = each.value.user_data

  # Without this block, a newer image or another size would make Terraform replace all machines at
  # once, and etcd's data would be lost.
  lifecycle {
    ignore_changes       = [triggers_replace] # with a provider: user-data and the image
    replace_triggered_by = [terraform_data.instance_id[each.key].id]
  }
}
