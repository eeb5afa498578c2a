data "aws_partition" "current" {}
data "aws_region" "current" {}
data "aws_caller_identity" "current" {}

data "aws_ssm_parameter" "ami" {
  name = var.ami_parameter
}

data "aws_subnet" "node" {
  count = 3
  id    = var.subnet_ids[count.index]
}

locals {
  nodes      = ["node-1", "node-2", "node-3"]
  vpc_id     = data.aws_subnet.node[0].vpc_id
  secret_arn = "arn:${data.aws_partition.current.partition}:secretsmanager:${data.aws_region.current.region}:${data.aws_caller_identity.current.account_id}:secret:${var.secret_prefix}"
}

# Each node has a role of its own, so that it cannot read another node's private key.
resource "aws_iam_role" "node" {
  count       = 3
  name_prefix = "${var.name}-${local.nodes[count.index]}-"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
  })
}

resource "aws_iam_role_policy" "secrets" {
  count = 3
  role  = aws_iam_role.node[count.index].id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect = "Allow"
      Action = "secretsmanager:GetSecretValue"
      # Secrets Manager appends six random characters to a name.
      Resource = [for file in ["ca.pem", "admin.key", "${local.nodes[count.index]}.pem", "${local.nodes[count.index]}.key"] : "${local.secret_arn}/${file}-??????"]
    }]
  })
}

resource "aws_iam_instance_profile" "node" {
  count       = 3
  name_prefix = "${var.name}-${local.nodes[count.index]}-"
  role        = aws_iam_role.node[count.index].name
}

# The volume outlives its instance, so a replaced instance keeps the node's data.
resource "aws_ebs_volume" "data" {
  count             = 3
  availability_zone = data.aws_subnet.node[count.index].availability_zone
  type              = "gp3"
  size              = var.volume_size_gib
  encrypted         = true
  kms_key_id        = var.kms_key_arn
  final_snapshot    = true
  tags              = { Name = "${var.name}-${local.nodes[count.index]}" }

  lifecycle {
    precondition {
      condition     = length(distinct(data.aws_subnet.node[*].availability_zone)) == 3 && length(distinct(data.aws_subnet.node[*].vpc_id)) == 1
      error_message = "The subnets must be in one VPC and in three different availability zones."
    }
  }
}

resource "aws_instance" "node" {
  count                       = 3
  ami                         = data.aws_ssm_parameter.ami.insecure_value
  instance_type               = var.instance_type
  subnet_id                   = var.subnet_ids[count.index]
  vpc_security_group_ids      = [aws_security_group.node.id]
  iam_instance_profile        = aws_iam_instance_profile.node[count.index].name
  associate_public_ip_address = false
  tags                        = { Name = "${var.name}-${local.nodes[count.index]}" }

  user_data = <<-END
    #!/bin/bash
    set -euo pipefail
    curl --fail --silent --show-error --location --retry 10 --output /root/evenkeel.deb '${var.package_url}'
    echo '${var.package_sha256}  /root/evenkeel.deb' | sha256sum --check
    dpkg --install /root/evenkeel.deb
    MEMORY_MAX=${var.memory_max} REDIS_ENABLED=${var.redis_enabled} SENTINEL_ENABLED=${var.sentinel_enabled} SENTINEL_NAMES=${join(",", var.sentinel_names)} /usr/libexec/evenkeel/aws-setup-node ${local.nodes[count.index]} ${var.domain} ${var.cluster_id} ${data.aws_region.current.region} ${var.secret_prefix} ${aws_ebs_volume.data[count.index].id}
  END

  metadata_options {
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  root_block_device {
    volume_type = "gp3"
    encrypted   = true
    kms_key_id  = var.kms_key_arn
  }

  # A new image, package or type must not restart all nodes at once. Replace one instance at a time.
  lifecycle {
    ignore_changes = [ami, instance_type, user_data]

    precondition {
      condition     = !var.sentinel_enabled || var.redis_enabled
      error_message = "The Sentinel port needs the Redis port: set redis_enabled to true."
    }

    precondition {
      condition     = !var.sentinel_enabled || !can(regex("/evenkeel_0\\.[1-4]\\.[^/]*$", var.package_url))
      error_message = "The Sentinel port needs release 0.5.0 or later: set sentinel_enabled to false."
    }
  }

  depends_on = [aws_iam_role_policy.secrets, aws_vpc_security_group_egress_rule.https]
}

resource "aws_volume_attachment" "data" {
  count                          = 3
  device_name                    = "/dev/sdf"
  instance_id                    = aws_instance.node[count.index].id
  volume_id                      = aws_ebs_volume.data[count.index].id
  stop_instance_before_detaching = true
}
