# For each node: a data volume, an instance, the volume's attachment, and the registration in the target group.
#
# Changes to the type, AMI and user data apply only to new instances, because Terraform would replace all nodes at once.
# Replace existing instances one at a time, with `kvctl cluster up` or `-replace`.

locals {
  nodes = { for node in var.nodes : node.name => node if !contains(var.unmanaged_nodes, node.name) }
  image = startswith(var.image, "/") ? one([for parameter in data.aws_ssm_parameter.image : parameter.insecure_value]) : var.image
  # A map, so that resource addresses are the same with and without a load balancer.
  targets = var.load_balanced ? local.nodes : {}
  # An account may refuse these, which should show before anything costs money.
  prerequisites = concat(aws_iam_role.nodes[*].id, aws_s3_bucket.backups[*].id)
}

data "aws_ssm_parameter" "image" {
  for_each = toset(startswith(var.image, "/") && length(var.nodes) > 0 ? [var.image] : [])

  name = each.key
}

# Destroying a volume loses its data. prevent_destroy cannot depend on a variable, so it would forbid removing a zone or
# the cluster. Instead a final snapshot is taken, unless snapshot_on_destroy is false.
resource "aws_ebs_volume" "data" {
  for_each = local.nodes

  availability_zone = each.value.zone
  size              = var.volume_gib
  type              = "gp3"
  encrypted         = true
  kms_key_id        = var.kms_key
  final_snapshot    = var.snapshot_on_destroy

  tags = merge(var.tags, {
    Name              = "${var.name}-vol-${each.key}"
    "kvstore:cluster" = var.name
    "kvstore:role"    = each.key
    # Permits the node to format the volume. The node removes the tag before it stores any data.
    "kvstore:format" = "pending"
  })

  lifecycle {
    # final_snapshot is fixed at creation: the provider sends a change of it as an empty volume modification, which AWS
    # rejects. Importing a volume of the SDK engine would cause such a change.
    # Another key would replace the volume with an empty one.
    # The format tag is set at creation only: putting it back would permit erasing a volume that holds data.
    # Some accounts copy an instance's tags to its disks, and would put back a tag that Terraform removes.
    ignore_changes = [
      final_snapshot, kms_key_id,
      tags["kvstore:format"], tags_all["kvstore:format"],
      tags["kvstore:user-data"], tags_all["kvstore:user-data"],
    ]
  }

  depends_on = [local.prerequisites]
}

# Instances have no public address.
# No create_before_destroy: two instances cannot have the same private address.
resource "aws_instance" "node" {
  for_each = local.nodes

  ami                         = local.image
  instance_type               = var.instance_type
  subnet_id                   = var.subnet_ids[each.value.zone]
  private_ip                  = each.value.address
  vpc_security_group_ids      = var.security_group_ids
  iam_instance_profile        = var.instance_profile != null ? var.instance_profile : aws_iam_instance_profile.nodes[0].name
  user_data                   = local.user_data[each.key]
  user_data_replace_on_change = false

  metadata_options {
    http_endpoint = "enabled"
    http_tokens   = "required"
    # Containers on the instance cannot get metadata session tokens.
    http_put_response_hop_limit = 1
  }

  # The root disk holds secrets, so it is encrypted even if the AMI is not. It has the AMI's size, and no role tag.
  root_block_device {
    encrypted   = true
    kms_key_id  = var.kms_key
    volume_type = "gp3"
    tags        = merge(var.tags, { Name = "${var.name}-node-${each.key}" })
  }

  # The digest leaves out the lists of other nodes, which change with every scale-out.
  tags = merge(var.tags, {
    Name                = "${var.name}-node-${each.key}"
    "kvstore:role"      = each.key
    "kvstore:user-data" = substr(sha256(replace(local.scripts[each.key], "/(?m)^(join|bootstrap) = .*\n/", "")), 0, 16)
  })

  lifecycle {
    # See the top of this file. The tag records the user data at launch, so its changes are ignored too.
    # The root disk may have copies of the instance's tags, like the data volume.
    ignore_changes = [
      ami, instance_type, user_data,
      tags["kvstore:user-data"], tags_all["kvstore:user-data"],
      root_block_device[0].volume_size, root_block_device[0].kms_key_id,
      root_block_device[0].tags["kvstore:role"], root_block_device[0].tags["kvstore:user-data"],
    ]
  }

  # The boot script runs at launch, so everything that it uses must exist first.
  depends_on = [
    var.ready,
    local.prerequisites,
    aws_iam_role_policy.nodes,
    aws_s3_object.artifact,
    aws_s3_object.support,
    aws_ssm_parameter.secret,
  ]
}

resource "aws_volume_attachment" "data" {
  for_each = local.nodes

  # The device may have another name in the instance.
  device_name = "/dev/sdf"
  volume_id   = aws_ebs_volume.data[each.key].id
  instance_id = aws_instance.node[each.key].id
  # Never detach a volume from a running instance.
  stop_instance_before_detaching = true
}

resource "aws_lb_target_group_attachment" "node" {
  for_each = local.targets

  target_group_arn = var.target_group_arn
  target_id        = aws_instance.node[each.key].id
  port             = var.ports.api

  # Register an instance only once its data volume is attached.
  depends_on = [aws_volume_attachment.data]
}

# A warning, because a configuration cannot tell a new cluster from an existing one. kvctl refuses new ones.
check "name" {
  assert {
    condition     = !can(regex("-terraform$|-.*-(alarm|tg)(-|$)", var.name))
    error_message = "With the name ${var.name}, the IAM policy of one cluster reaches the resources of another. For a new cluster, do not use the environment terraform, or alarm or tg after the name's second hyphen."
  }
}
