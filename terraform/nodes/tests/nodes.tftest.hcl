# The instances, their user data, and the protection of their secrets.

mock_provider "aws" {
  mock_data "aws_ssm_parameter" {
    defaults = { insecure_value = "ami-0123456789abcdef0" }
  }
}

variables {
  name               = "kvstore-dev"
  tags               = { "kvstore:cluster" = "kvstore-dev" }
  region             = "us-east-1"
  account            = "123456789012"
  subnet_ids         = { us-east-1a = "subnet-1", us-east-1b = "subnet-2" }
  security_group_ids = ["sg-1", "sg-2"]
  load_balanced      = true
  target_group_arn   = "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/kvstore-dev-tg-nodes/1"
  ports              = { api = 8080, peer = 7946, gossip = 7947 }
  replicas           = 1
  partitions         = 256
  instance_type      = "m6i.large"
  image              = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64"
  volume_gib         = 100
  nodes = [
    { name = "a1", zone = "us-east-1a", address = "10.0.0.11" },
    { name = "a2", zone = "us-east-1a", address = "10.0.0.12" },
    { name = "b1", zone = "us-east-1b", address = "10.0.32.11" },
  ]
  artifact = { path = "tests/made-up-binary", sha256 = "b0e76ff73bda4879cbe86fd7040b54dda54b7dfd96a4f2c0724c07814da7fefd" }
  secrets = {
    "ca.pem"                   = "tests/made-up-secret"
    "gossip-keyring"           = "tests/made-up-secret"
    "tokens"                   = "tests/made-up-secret"
    "nodes/a1/certificate.pem" = "tests/made-up-secret"
    "nodes/a1/key.pem"         = "tests/made-up-secret"
    "nodes/a2/certificate.pem" = "tests/made-up-secret"
    "nodes/a2/key.pem"         = "tests/made-up-secret"
    "nodes/b1/certificate.pem" = "tests/made-up-secret"
    "nodes/b1/key.pem"         = "tests/made-up-secret"
  }
}

run "machines" {
  assert {
    condition = { for name, machine in aws_instance.node : name => [machine.subnet_id, machine.private_ip, machine.tags["Name"]] } == {
      a1 = ["subnet-1", "10.0.0.11", "kvstore-dev-node-a1"]
      a2 = ["subnet-1", "10.0.0.12", "kvstore-dev-node-a2"]
      b1 = ["subnet-2", "10.0.32.11", "kvstore-dev-node-b1"]
    }
    error_message = "each in its zone at its address"
  }
  assert {
    condition = alltrue([
      for machine in aws_instance.node :
      machine.metadata_options[0].http_tokens == "required" && machine.metadata_options[0].http_put_response_hop_limit == 1 &&
      machine.root_block_device[0].encrypted && machine.ami == "ami-0123456789abcdef0"
    ])
    error_message = "session tokens and an encrypted disk"
  }
  assert {
    condition     = alltrue([for volume in aws_ebs_volume.data : volume.encrypted && volume.type == "gp3" && volume.size == 100 && volume.final_snapshot])
    error_message = "data is encrypted, and its last state is kept"
  }
  assert {
    condition     = alltrue([for volume in aws_ebs_volume.data : volume.tags["kvstore:format"] == "pending"])
    error_message = "a new volume may be formatted"
  }
  assert {
    condition     = alltrue([for name, one in aws_volume_attachment.data : one.device_name == "/dev/sdf" && one.volume_id == aws_ebs_volume.data[name].id && one.instance_id == aws_instance.node[name].id])
    error_message = "each machine has its own volume"
  }
  assert {
    condition     = alltrue([for name, one in aws_lb_target_group_attachment.node : one.port == 8080 && one.target_id == aws_instance.node[name].id])
    error_message = "each machine is a target"
  }
}

run "scripts" {
  assert {
    condition     = startswith(output.user_data["a1"], "#!/bin/bash\n# Makes this machine node a1 of kvstore-dev; written by kvctl.\nCLUSTER='kvstore-dev'\nREGION='us-east-1'\nNODE='a1'\nADDRESS='10.0.0.11'\nPORT='8080'\n")
    error_message = "settings come first"
  }
  assert {
    condition     = strcontains(output.user_data["a1"], "join = [\"10.0.0.12:7946\", \"10.0.32.11:7946\"]\nbootstrap = [\"a1\", \"a2\", \"b1\"]\nreplicas = 1\n")
    error_message = "the first node of a zone meets the others and forms the ring"
  }
  assert {
    condition     = !strcontains(output.user_data["a2"], "bootstrap =") && strcontains(output.user_data["b1"], "bootstrap =")
    error_message = "only the first of each zone does"
  }
  assert {
    condition     = strcontains(output.user_data["a1"], "SHA256='b0e76ff73bda4879cbe86fd7040b54dda54b7dfd96a4f2c0724c07814da7fefd'\n") && strcontains(output.user_data["a1"], "\nPARAMETERS='/kvstore-dev'\n") && !strcontains(output.user_data["a1"], "made up")
    error_message = "the binary by its checksum, secrets by name only"
  }
}

# The same text that infra/src/user_data/tests.rs expects from kvctl's SDK engine.
run "the_script_of_the_reference_network" {
  command = plan
  variables {
    replicas   = 3
    subnet_ids = { us-east-1a = "subnet-1", us-east-1b = "subnet-2", us-east-1c = "subnet-3" }
    nodes = [
      { name = "a1", zone = "us-east-1a", address = "10.0.0.11" },
      { name = "b1", zone = "us-east-1b", address = "10.0.32.11" },
      { name = "c1", zone = "us-east-1c", address = "10.0.64.11" },
    ]
    secrets = {
      "ca.pem"                   = "tests/made-up-secret"
      "gossip-keyring"           = "tests/made-up-secret"
      "tokens"                   = "tests/made-up-secret"
      "nodes/a1/certificate.pem" = "tests/made-up-secret"
      "nodes/a1/key.pem"         = "tests/made-up-secret"
      "nodes/b1/certificate.pem" = "tests/made-up-secret"
      "nodes/b1/key.pem"         = "tests/made-up-secret"
      "nodes/c1/certificate.pem" = "tests/made-up-secret"
      "nodes/c1/key.pem"         = "tests/made-up-secret"
    }
  }
  assert {
    condition     = split("UNIT='", output.user_data["a1"])[0] == <<-TEXT
#!/bin/bash
# Makes this machine node a1 of kvstore-dev; written by kvctl.
CLUSTER='kvstore-dev'
REGION='us-east-1'
NODE='a1'
ADDRESS='10.0.0.11'
PORT='8080'
VOLUME='/dev/sdf'
BUCKET='kvstore-dev-artifacts-123456789012-us-east-1'
SHA256='b0e76ff73bda4879cbe86fd7040b54dda54b7dfd96a4f2c0724c07814da7fefd'
SCRIPT_SHA256='${filesha256("machine.sh")}'
PARAMETERS='/kvstore-dev'
OFFLINE=''
PROXIES=''
CONFIG='# Written by the machine'\''s user data.
name = "a1"
zone = "us-east-1a"
data-dir = "/var/lib/kvnode/data"
listen-api = "10.0.0.11:8080"
listen-peer = "10.0.0.11:7946"
listen-gossip = "10.0.0.11:7947"
join = ["10.0.32.11:7946", "10.0.64.11:7946"]
bootstrap = ["a1", "b1", "c1"]
replicas = 3
partitions = 256
ca-file = "/etc/kvstore/credentials/ca.pem"
cert-file = "/etc/kvstore/credentials/certificate.pem"
key-file = "/etc/kvstore/credentials/key.pem"
gossip-key-file = "/etc/kvstore/credentials/gossip-keyring"
tokens-file = "/etc/kvstore/credentials/tokens"
log-format = "json"'
TEXT
    error_message = "the settings of the reference network"
  }
  assert {
    condition     = endswith(output.user_data["a1"], "WantedBy=multi-user.target'\n\n${join("\n", [for line in split("\n", file("loader.sh")) : line if !startswith(trimspace(line), "#")])}")
    error_message = "the unit, then the loader without its comment lines"
  }
}

run "backups_need_kvctl" {
  command = plan
  variables {
    backups = true
  }
  expect_failures = [var.kvctl]
}

run "bucket_outlives_backups" {
  command = plan
  variables {
    keep_backup_bucket = true
  }
  assert {
    condition     = length(aws_s3_bucket.backups) == 1 && !contains(keys(aws_iam_role_policy.nodes), "write-backups")
    error_message = "the bucket stays, and the nodes lose access to it"
  }
  assert {
    condition     = strcontains(jsondecode(output.jobs_command).Parameters.commands[0], "\nBACKUP_BUCKET=''\n")
    error_message = "the command switches the job off"
  }
}

run "another_engine" {
  command = plan
  variables {
    engine = "fjall"
  }
  assert {
    condition     = strcontains(output.user_data["a1"], "\"json\"\nstorage-engine = \"fjall\"'\n")
    error_message = "the engine is the daemon's last setting"
  }
}

run "secrets_and_services" {
  assert {
    condition = { for path, parameter in aws_ssm_parameter.secret : parameter.name => parameter.type } == {
      "/kvstore-dev/ca.pem"                   = "String"
      "/kvstore-dev/gossip-keyring"           = "SecureString"
      "/kvstore-dev/tokens"                   = "SecureString"
      "/kvstore-dev/nodes/a1/certificate.pem" = "String"
      "/kvstore-dev/nodes/a1/key.pem"         = "SecureString"
      "/kvstore-dev/nodes/a2/certificate.pem" = "String"
      "/kvstore-dev/nodes/a2/key.pem"         = "SecureString"
      "/kvstore-dev/nodes/b1/certificate.pem" = "String"
      "/kvstore-dev/nodes/b1/key.pem"         = "SecureString"
    }
    error_message = "only certificates are in the clear"
  }
  assert {
    condition = { for path, parameter in aws_ssm_parameter.secret : path => parameter.tags["kvstore:address"] if contains(keys(parameter.tags), "kvstore:address") } == {
      "nodes/a1/key.pem" = "10.0.0.11"
      "nodes/a2/key.pem" = "10.0.0.12"
      "nodes/b1/key.pem" = "10.0.32.11"
    }
    error_message = "each key names the machine that may read it"
  }
  assert {
    condition     = strcontains(aws_iam_role_policy.nodes["read-secrets"].policy, "{\"StringEquals\":{\"aws:ResourceTag/kvstore:address\":\"$${aws:Ec2InstanceSourcePrivateIPv4}\"}}")
    error_message = "and the policy compares it with that machine's credentials"
  }
  assert {
    condition     = output.artifact_bucket == "kvstore-dev-artifacts-123456789012-us-east-1" && keys(aws_s3_object.artifact) == ["kvnode/b0e76ff73bda4879cbe86fd7040b54dda54b7dfd96a4f2c0724c07814da7fefd/kvnode"]
    error_message = "the binary is kept by its checksum"
  }
  assert {
    condition     = toset(keys(aws_iam_role_policy.nodes)) == toset(["format-volume", "read-artifacts", "read-secrets", "take-commands"]) && aws_iam_role_policy.nodes["read-artifacts"].policy == "{\"Statement\":[{\"Action\":[\"s3:GetObject\"],\"Effect\":\"Allow\",\"Resource\":[\"arn:aws:s3:::kvstore-dev-artifacts-123456789012-us-east-1/kvnode/*\"]}],\"Version\":\"2012-10-17\"}"
    error_message = "the policies are kvctl's own"
  }
}

run "without_nodes_only_what_is_shared" {
  variables {
    nodes    = []
    artifact = null
    secrets  = {}
  }
  assert {
    condition     = length(aws_instance.node) == 0 && length(aws_s3_object.artifact) == 0 && length(data.aws_ssm_parameter.image) == 0
    error_message = "no machine, no binary, no image"
  }
}

run "without_a_load_balancer_no_targets" {
  command = plan
  variables {
    load_balanced    = false
    target_group_arn = null
  }
  assert {
    condition     = length(aws_lb_target_group_attachment.node) == 0 && length(aws_instance.node) == 3
    error_message = "machines are reached from inside then"
  }
}

run "a_missing_secret_is_refused" {
  command = plan
  variables {
    secrets = { "ca.pem" = "tests/made-up-secret" }
  }
  expect_failures = [var.secrets]
}

run "nodes_without_a_binary_are_refused" {
  command = plan
  variables {
    artifact = null
  }
  expect_failures = [var.artifact]
}

run "a_binary_with_another_checksum_is_refused" {
  command = plan
  variables {
    artifact = { path = "tests/made-up-binary", sha256 = "0000000000000000000000000000000000000000000000000000000000000000" }
  }
  expect_failures = [aws_s3_object.artifact]
}

run "name_within_the_prefix_of_another_cluster" {
  command = plan
  variables {
    name = "kvstore-dev-alarm"
  }
  expect_failures = [check.name]
}

run "metrics_policy_of_release_0_5" {
  command = plan
  variables {
    metrics = true
  }
  assert {
    condition     = flatten(jsondecode(aws_iam_role_policy.nodes["publish-metrics"].policy).Statement[*].Action) == ["cloudwatch:PutMetricData"]
    error_message = "the role stays as it was"
  }
}

run "retired_peers_may_be_started_on_request" {
  command = plan
  variables {
    metrics       = true
    start_retired = true
  }
  assert {
    condition     = strcontains(aws_iam_role_policy.nodes["publish-metrics"].policy, "ec2:StartInstances")
    error_message = "the role may start instances"
  }
}
