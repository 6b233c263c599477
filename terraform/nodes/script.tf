# An instance's user data: settings and loader.sh, which downloads machine.sh from the bucket.
#
# kvctl's SDK engine embeds the same scripts and kvnode.service. Anyone who may describe an instance can read its user
# data, so the script contains no secrets and fetches them by name.

locals {
  # The seed nodes of each zone, enough that one is always up. Nodes learn of the others by gossip.
  met_in_zone = 4

  digests = { for name in ["machine.sh", "jobs.sh"] : name => filesha256("${path.module}/${name}") }

  zones  = distinct([for node in var.nodes : node.zone])
  inside = { for zone in local.zones : zone => [for node in var.nodes : node if node.zone == zone] }
  met    = flatten([for zone in local.zones : slice(local.inside[zone], 0, min(local.met_in_zone, length(local.inside[zone])))])
  # The first node of each zone proposes the first ring. The setting has no effect once a ring exists.
  proposing = [for zone in local.zones : local.inside[zone][0].name]

  configurations = {
    for node in var.nodes : node.name => join("\n", concat(
      [
        "# Written by the machine's user data.",
        "name = \"${node.name}\"",
        "zone = \"${node.zone}\"",
        "data-dir = \"/var/lib/kvnode/data\"",
        "listen-api = \"${node.address}:${var.ports.api}\"",
        "listen-peer = \"${node.address}:${var.ports.peer}\"",
        "listen-gossip = \"${node.address}:${var.ports.gossip}\"",
        "join = [${join(", ", [for other in local.met : "\"${other.address}:${var.ports.peer}\"" if other.name != node.name])}]",
      ],
      contains(local.proposing, node.name) ? ["bootstrap = [${join(", ", [for other in var.nodes : "\"${other.name}\""])}]"] : [],
      [
        "replicas = ${var.replicas}",
        "partitions = ${var.partitions}",
        "ca-file = \"/etc/kvstore/credentials/ca.pem\"",
        "cert-file = \"/etc/kvstore/credentials/certificate.pem\"",
        "key-file = \"/etc/kvstore/credentials/key.pem\"",
        "gossip-key-file = \"/etc/kvstore/credentials/gossip-keyring\"",
        "tokens-file = \"/etc/kvstore/credentials/tokens\"",
        "log-format = \"json\"",
      ],
      var.engine == "sled" ? [] : ["storage-engine = \"${var.engine}\""],
      var.node_settings == "" ? [] : ["# Added by kvctl rolling-restart.", var.node_settings],
    ))
  }

  settings = {
    for node in var.nodes : node.name => [
      ["CLUSTER", var.name],
      ["REGION", var.region],
      ["NODE", node.name],
      ["ADDRESS", node.address],
      ["PORT", tostring(var.ports.api)],
      ["VOLUME", "/dev/sdf"],
      ["BUCKET", local.bucket],
      ["SHA256", var.artifact == null ? "" : var.artifact.sha256],
      ["SCRIPT_SHA256", local.digests["machine.sh"]],
      ["PARAMETERS", "/${var.name}"],
      ["OFFLINE", var.offline ? "yes" : ""],
      ["PROXIES", length(var.trusted_proxies) == 0 ? "" : "[${join(", ", formatlist("%q", var.trusted_proxies))}]"],
      ["CONFIG", local.configurations[node.name]],
      ["UNIT", trimspace(file("${path.module}/kvnode.service"))],
    ]
  }

  # Byte for byte what kvctl's SDK engine writes, so that both engines create identical instances.
  scripts = {
    for node in var.nodes : node.name => join("", concat(
      ["#!/bin/bash\n# Makes this machine node ${node.name} of ${var.name}; written by kvctl.\n"],
      [for setting in local.settings[node.name] : "${setting[0]}='${replace(setting[1], "'", "'\\''")}'\n"],
      # Without its comment lines, because EC2 limits user data to 16 KiB.
      ["\n", replace(file("${path.module}/loader.sh"), "/(?m)^ *#.*\n/", "")],
    ))
  }
}
