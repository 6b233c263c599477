# A public subnet and a group that opens SSH, and resources of many types that use both.
# `stage` is "network" for only the former, and else says whether the resources are "private" or "public".

variable "stage" {
  type = string
}

locals {
  count     = var.stage == "network" ? 0 : 1
  is_public = var.stage == "public"
  role      = "arn:aws:iam::123456789012:role/example"
  cluster   = "arn:aws:ecs:us-east-1:123456789012:cluster/example"
  task      = "arn:aws:ecs:us-east-1:123456789012:task-definition/example:1"
}

resource "aws_vpc" "main" {
  cidr_block = "10.0.0.0/16"
}

resource "aws_internet_gateway" "main" {
  vpc_id = aws_vpc.main.id
}

resource "aws_subnet" "public" {
  vpc_id     = aws_vpc.main.id
  cidr_block = "10.0.1.0/24"
}

resource "aws_route_table" "public" {
  vpc_id = aws_vpc.main.id
  route {
    cidr_block = "0.0.0.0/0"
    gateway_id = aws_internet_gateway.main.id
  }
}

resource "aws_route_table_association" "public" {
  subnet_id      = aws_subnet.public.id
  route_table_id = aws_route_table.public.id
}

resource "aws_security_group" "open" {
  vpc_id = aws_vpc.main.id
  ingress {
    protocol    = "tcp"
    from_port   = 22
    to_port     = 22
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_msk_cluster" "exposed" {
  count                  = local.count
  cluster_name           = "example"
  kafka_version          = "3.6.0"
  number_of_broker_nodes = 2
  broker_node_group_info {
    instance_type   = "kafka.t3.small"
    client_subnets  = [aws_subnet.public.id]
    security_groups = [aws_security_group.open.id]
    dynamic "connectivity_info" {
      for_each = local.is_public ? [1] : []
      content {
        public_access {
          type = "SERVICE_PROVIDED_EIPS"
        }
      }
    }
  }
}

resource "aws_cloudwatch_event_target" "exposed" {
  count    = local.count
  rule     = "example"
  arn      = local.cluster
  role_arn = local.role
  ecs_target {
    task_definition_arn = local.task
    network_configuration {
      subnets          = [aws_subnet.public.id]
      security_groups  = [aws_security_group.open.id]
      assign_public_ip = local.is_public
    }
  }
}

resource "aws_scheduler_schedule" "exposed" {
  count               = local.count
  schedule_expression = "rate(1 hours)"
  flexible_time_window {
    mode = "OFF"
  }
  target {
    arn      = local.cluster
    role_arn = local.role
    ecs_parameters {
      task_definition_arn = local.task
      network_configuration {
        subnets          = [aws_subnet.public.id]
        security_groups  = [aws_security_group.open.id]
        assign_public_ip = local.is_public
      }
    }
  }
}

resource "aws_pipes_pipe" "exposed" {
  count    = local.count
  role_arn = local.role
  source   = "arn:aws:sqs:us-east-1:123456789012:example"
  target   = local.cluster
  target_parameters {
    ecs_task_parameters {
      task_definition_arn = local.task
      network_configuration {
        aws_vpc_configuration {
          subnets          = [aws_subnet.public.id]
          security_groups  = [aws_security_group.open.id]
          assign_public_ip = local.is_public ? "ENABLED" : "DISABLED"
        }
      }
    }
  }
}

resource "aws_ecs_task_set" "exposed" {
  count           = local.count
  service         = "example"
  cluster         = local.cluster
  task_definition = local.task
  network_configuration {
    subnets          = [aws_subnet.public.id]
    security_groups  = [aws_security_group.open.id]
    assign_public_ip = local.is_public
  }
}

resource "aws_eip" "transfer" {
  count = local.is_public ? 1 : 0
}

resource "aws_transfer_server" "exposed" {
  count         = local.count
  endpoint_type = "VPC"
  endpoint_details {
    vpc_id                 = aws_vpc.main.id
    subnet_ids             = [aws_subnet.public.id]
    security_group_ids     = [aws_security_group.open.id]
    address_allocation_ids = aws_eip.transfer[*].id
  }
}

resource "aws_dms_replication_subnet_group" "main" {
  count                                = local.count
  replication_subnet_group_id          = "example"
  replication_subnet_group_description = "example"
  subnet_ids                           = [aws_subnet.public.id, "subnet-0123456789abcdef0"]
}

resource "aws_dms_replication_instance" "exposed" {
  count                       = local.count
  replication_instance_id     = "example"
  replication_instance_class  = "dms.t3.micro"
  replication_subnet_group_id = aws_dms_replication_subnet_group.main[0].id
  vpc_security_group_ids      = [aws_security_group.open.id]
  publicly_accessible         = local.is_public
}

resource "aws_redshiftserverless_workgroup" "exposed" {
  count               = local.count
  namespace_name      = "example"
  workgroup_name      = "example"
  subnet_ids          = [aws_subnet.public.id]
  security_group_ids  = [aws_security_group.open.id]
  publicly_accessible = local.is_public
}

resource "aws_db_subnet_group" "main" {
  count      = local.count
  subnet_ids = [aws_subnet.public.id]
}

resource "aws_rds_cluster" "main" {
  count                  = local.count
  engine                 = "aurora-postgresql"
  db_subnet_group_name   = aws_db_subnet_group.main[0].name
  vpc_security_group_ids = [aws_security_group.open.id]
}

resource "aws_rds_cluster_instance" "exposed" {
  count               = local.count
  engine              = "aurora-postgresql"
  instance_class      = "db.r6g.large"
  cluster_identifier  = aws_rds_cluster.main[0].id
  publicly_accessible = local.is_public
}

resource "aws_appstream_fleet" "exposed" {
  count                          = local.count
  name                           = "example"
  instance_type                  = "stream.standard.small"
  enable_default_internet_access = local.is_public
  compute_capacity {
    desired_instances = 1
  }
  vpc_config {
    subnet_ids         = [aws_subnet.public.id]
    security_group_ids = [aws_security_group.open.id]
  }
}

resource "aws_instance" "exposed" {
  count                  = local.count
  ami                    = "ami-0123456789abcdef0"
  instance_type          = "t3.micro"
  subnet_id              = aws_subnet.public.id
  vpc_security_group_ids = [aws_security_group.open.id]
}

resource "aws_globalaccelerator_accelerator" "main" {
  count = local.count
  name  = "example"
}

resource "aws_globalaccelerator_listener" "main" {
  count           = local.count
  accelerator_arn = aws_globalaccelerator_accelerator.main[0].id
  protocol        = "TCP"
  port_range {
    from_port = local.is_public ? 22 : 443
    to_port   = local.is_public ? 22 : 443
  }
}

resource "aws_globalaccelerator_endpoint_group" "main" {
  count        = local.count
  listener_arn = aws_globalaccelerator_listener.main[0].id
  endpoint_configuration {
    endpoint_id = aws_instance.exposed[0].id
  }
}

# The table lacks this type, and the plan omits its parameters, because one of them is not known yet.
resource "aws_cloudformation_stack" "unclassified" {
  count         = local.is_public ? 1 : 0
  name          = "example"
  template_body = jsonencode({ Resources = { Server = { Type = "AWS::EC2::Instance" } } })
  parameters    = { Groups = "${aws_security_group.open.id},${aws_eip.transfer[0].id}" }
}

resource "aws_lambda_function" "private" {
  count         = local.count
  function_name = "example"
  role          = local.role
  package_type  = "Image"
  image_uri     = "123456789012.dkr.ecr.us-east-1.amazonaws.com/example:1"
  vpc_config {
    subnet_ids         = [aws_subnet.public.id]
    security_group_ids = [aws_security_group.open.id]
  }
}

resource "aws_elasticache_serverless_cache" "private" {
  count              = local.count
  name               = "example"
  engine             = "redis"
  subnet_ids         = [aws_subnet.public.id]
  security_group_ids = [aws_security_group.open.id]
}
