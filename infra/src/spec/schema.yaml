# The JSON Schema of cluster.yaml. Anchors share the keys that several providers have; they are expanded when printed.
$schema: http://json-schema.org/draft-07/schema#
title: cluster.yaml
description: A kvstore cluster. This schema checks keys and types, and `kvctl cluster validate` also checks the values.
type: [object, "null"]
properties:
  provider: &provider
    description: "Where the nodes run: on this machine, on existing machines, or in AWS. Default: local."
    enum: [local, hosts, aws]
allOf:
  - if:
      properties: {provider: {const: local}}
    then:
      additionalProperties: false
      properties:
        <<: &all_providers
          provider: *provider
          version:
            description: The release of the nodes, such as 0.10.0. `up` rolls it out, and `plan` shows that as an upgrade.
            type: string
            pattern: ^[0-9]+\.[0-9]+\.[0-9]+$
          replicas:
            description: "Replicas of each key. It cannot be changed later. Default: 3."
            type: integer
          partitions:
            description: "A power of two up to 4096. It cannot be changed later. Default: 256."
            type: integer
          engine:
            description: "The storage engine of new stores. Default: sled."
            enum: [sled, fjall, null]
          ports:
            description: The ports on which each node listens.
            type: [object, "null"]
            additionalProperties: false
            properties:
              api: {description: "The TCP port of the REST API. Default: 8080.", type: integer}
              peer: {description: "The TCP port for replication. Default: 7946.", type: integer}
              gossip: {description: "The UDP port for gossip. Default: 7947.", type: integer}
          accept_zone_outage:
            description: "Allows a layout that stops serving if one zone fails. Default: false."
            type: &flag [boolean, "null"]
          certificate_days:
            description: "The lifetime of node and load balancer certificates, 60 to 1825. Default: 1825."
            type: integer
          tokens:
            description: The API tokens that the cluster should have. `kvctl token generate` prints an entry.
            type: array
            items:
              type: object
              required: [name, hash, allow]
              additionalProperties: false
              properties:
                name: {description: The name of the token., type: &text [string, number]}
                hash:
                  description: The SHA-256 hash of the secret, or [NEW, OLD] during a rotation.
                  type: &text_or_list [string, number, array]
                  items: {type: *text}
                allow:
                  description: "The grants: read:PREFIX, write:PREFIX, or a role for all keys."
                  type: array
                  items: {type: string}
                expires: {description: "A date or an RFC 3339 timestamp. Default: never.", type: string}
                rate: {description: "Requests per second on each node. Default: no limit.", type: *text}
                pacing:
                  description: "With off, this token is never slowed down for others, nor they for it. Default: on."
                  enum: ["on", "off"]
          node_settings:
            description: The kvnode settings of all nodes. A setting that is removed returns to its default.
            type: [object, "null"]
            additionalProperties: false
            properties:
              trusted-proxy:
                description: Networks of proxies whose X-Forwarded-For header is trusted for logging.
                type: [string, array]
                items: {type: string}
              cache-size: {description: "The page cache of the storage engine, such as 512MiB.", type: *text}
              disk-floor:
                description: Client writes are refused when less than this percentage of the disk is free.
                type: *text
              hint-size: {description: "The hinted handoff limit for each unreachable node, such as 1GiB.", type: *text}
              hint-age: {description: "The maximum age of a hint, such as 3h.", type: *text}
              max-value-size: {description: "The maximum size of a value, up to 1MiB.", type: *text}
              max-connections: {description: The maximum number of client connections., type: *text}
              max-in-flight: {description: The maximum number of client operations in flight., type: *text}
              worker-threads: {description: The number of worker threads; 0 means one per CPU., type: *text}
              drain-timeout: {description: "How long SIGTERM waits for requests in flight, such as 10s.", type: *text}
              log-filter:
                description: "What to log: error, warn, info, debug, or a filter such as info,kvnode::node=debug."
                type: *text_or_list
                items: {type: *text}
        cluster: &cluster
          description: "The name of the cluster, its state directory and its context. Default: the provider's name."
          type: *text
        api_certificate: &api_certificate
          description: A certificate of your own for the API port.
          type: object
          required: [cert_file, key_file]
          additionalProperties: false
          properties:
            cert_file: {description: The absolute path of the certificate., type: string}
            key_file: {description: The absolute path of its private key., type: string}
        nodes_per_zone: &nodes_per_zone
          description: "The number of nodes in each zone that does not set `nodes`. Default: 1."
          type: integer
        zones:
          description: "1 to 6 failure domains, each a name or an item with `name`. Default: a, b and c."
          type: array
          items:
            type: [string, number, object]
            required: [name]
            additionalProperties: false
            properties:
              name: &zone_name {description: The name of the zone., type: *text}
              nodes: &zone_nodes {description: "The number of nodes in this zone. Default: nodes_per_zone.", type: integer}

  - if:
      type: object
      required: [provider]
      properties: {provider: {const: hosts}}
    then:
      required: [zones]
      additionalProperties: false
      properties:
        <<: *all_providers
        cluster: *cluster
        api_certificate: *api_certificate
        zones:
          description: 1 to 6 failure domains, each with its hosts.
          type: array
          items:
            type: object
            required: [name, hosts]
            additionalProperties: false
            properties:
              name: *zone_name
              hosts:
                description: The machines of this zone, each an address or an item with `address`.
                type: array
                items:
                  type: [string, object]
                  required: [address]
                  additionalProperties: false
                  properties:
                    address: {description: The address that nodes and clients use., type: string}
                    name:
                      description: "The name of the node. Default: its zone and position, such as a1."
                      type: &optional_text [string, number, "null"]
                    listen_address:
                      description: The host's own address, if NAT translates `address`.
                      type: &optional_string [string, "null"]
                    ssh_host: {description: "The name that ssh connects to. Default: address.", type: *optional_text}
                    ssh_port: {description: Overrides ssh.port for this host., type: integer}
                    ssh_user: {description: Overrides ssh.user for this host., type: *optional_text}
                    ssh_jump: {description: "Overrides ssh.jump for this host; none connects directly.", type: *optional_text}
                    data_dir: {description: Overrides data_dir for this host., type: *optional_string}
                    own_volume: {description: Overrides own_volume for this host., type: *flag}
        ssh:
          description: How kvctl and Ansible reach the hosts.
          type: [object, "null"]
          additionalProperties: false
          properties:
            user: {description: "root, or a user with passwordless sudo. Default: from ~/.ssh/config, else root.", type: *text}
            port: {description: "The port of ssh. Default: from ~/.ssh/config, else 22.", type: integer}
            key_file: {description: "The private key. Default: the keys that ssh finds.", type: *optional_text}
            jump: {description: "A bastion that ssh goes through, such as me@bastion.example.", type: *optional_text}
            host_keys:
              description: "Whether a host's key is remembered at first contact, or must be known. Default: accept-new."
              enum: [accept-new, known]
        client_cidrs:
          description: "The blocks that may reach the API, besides the nodes. Default: the private IPv4 ranges."
          <<: &strings {type: array, items: {type: string}}
        monitoring_cidrs:
          description: The blocks that may reach the node exporter (TCP 9100).
          <<: *strings
        data_dir:
          description: "The directory of a node's data. Default: /var/lib/kvnode/data."
          type: *optional_string
        own_volume:
          description: "Nodes start only with the volume of their data mounted. Default: true once a host has had a volume."
          type: *flag
        firewall: {description: "Whether to install nftables rules. Default: true.", type: *flag}
        firewall_scope:
          description: "With host, the firewall closes the ports of other services too. Default: host."
          enum: [host, own-ports, null]
        firewall_more_rules:
          description: Who may reach the other services of the hosts.
          type: array
          items:
            type: object
            required: [what, protocol, port, from]
            additionalProperties: false
            properties:
              what: {description: The name of the service., type: *text}
              protocol: {description: The protocol of the service., enum: [tcp, udp]}
              port: {description: "A port, or a range such as 8000-8100.", type: *text}
              from: {description: The addresses or blocks that may connect., <<: *strings}
        node_exporter: {description: "Whether to install the exporter of host metrics. Default: true.", type: *flag}

  - if:
      type: object
      required: [provider]
      properties: {provider: {const: aws}}
    then:
      additionalProperties: false
      properties:
        <<: *all_providers
        project: {description: "The first part of the cluster's name, PROJECT-ENVIRONMENT. Default: kvstore.", type: *text}
        environment: {description: "The second part of the cluster's name. Default: dev.", type: *text}
        region: {description: "The AWS region. Default: us-east-1.", type: string}
        profile: {description: "The credentials profile. Default: from the environment.", type: *optional_text}
        account: {description: "12 digits. Credentials for other accounts are refused.", type: *optional_text}
        deletion_protection:
          description: "Refuses `down` on every machine. Default: the current setting, initially false."
          type: *flag
        share_secrets:
          description: "With false, the CA's key and the admin token stay out of AWS. Default: true for a new cluster."
          type: *flag
        tags:
          description: Up to 20 tags for all resources. Removing one here does not remove it from existing resources.
          type: [object, "null"]
          additionalProperties: {type: [string, number, boolean]}
        vpc_id: {description: An existing or shared VPC to use., type: *optional_string}
        vpc_cidr: {description: "The address range of the VPC, /16 to /28. Default: 10.0.0.0/16.", type: string}
        nodes_per_zone: *nodes_per_zone
        zones:
          description: "1 to 6 availability zones, each a name or an item with `name`. Default: the region's a, b and c."
          type: array
          items:
            type: [string, object]
            required: [name]
            additionalProperties: false
            properties:
              name: *zone_name
              nodes: *zone_nodes
              private_cidr: {description: The address range of the nodes' subnet., type: *optional_string}
              public_cidr: {description: The address range of the public subnet., type: *optional_string}
              private_subnet: {description: "With vpc_id, the id of the nodes' subnet.", type: *optional_string}
              public_subnet: {description: "With vpc_id, the id of the load balancer's subnet.", type: *optional_string}
              addresses: {description: "With vpc_id, one private address for each node.", <<: *strings}
        instance_type: {description: "The EC2 instance type of the nodes. Default: m6i.large.", type: string}
        image:
          description: "An AMI id, or a public SSM parameter that holds one. Default: Amazon Linux 2023."
          type: string
        volume_gib: {description: "The size of each data volume in GiB. It can only grow. Default: 100.", type: integer}
        kms_key:
          description: "The ARN of a key for new data volumes and root disks. Default: the account's default."
          type: *optional_string
        session_kms_key:
          description: The ARN of the key with which the account encrypts Session Manager sessions.
          type: *optional_string
        node_policies:
          description: ARNs of additional managed policies for the nodes' role; not with instance_profile.
          <<: *strings
        permissions_boundary:
          description: The ARN of a permissions boundary for the roles of nodes and flow logs.
          type: *optional_string
        instance_profile: {description: The name of an existing instance profile for the nodes., type: *optional_text}
        flow_log_role: {description: The name of an existing IAM role for flow logs., type: *optional_text}
        nat:
          description: "One NAT gateway in each zone, one in all, or none. Default: per-zone."
          enum: [per-zone, single, none, null]
        load_balancer:
          description: "Whether the load balancer faces the internet. Default: public."
          enum: [public, internal, null]
        client_port: {description: "The load balancer's port: 443, or 1024 and above. Default: ports.api.", type: integer}
        client_cidrs:
          description: "1 to 6 blocks that may reach the load balancer. Default: 0.0.0.0/0."
          <<: *strings
        tls_policy: {description: "The load balancer's TLS policy. Default: one for TLS 1.2 and 1.3.", type: string}
        certificate:
          description: "acm to request a certificate, or the ARN of one in ACM. Default: issued by the cluster's CA."
          type: *optional_string
        domain: {description: "The name that clients use, which the certificate covers.", type: *optional_string}
        hosted_zone:
          description: The id of a Route 53 zone in which `domain` points to the load balancer.
          type: *optional_string
        rules:
          description: Up to 8 extra security group rules.
          type: array
          items:
            type: object
            required: [group, peer, description]
            additionalProperties: false
            properties:
              group: {description: The security group that gets the rule., enum: [nodes, lb, monitoring]}
              direction: {description: "The direction of the traffic. Default: in.", enum: [in, out]}
              protocol: {description: "The protocol of the traffic. Default: tcp.", enum: [tcp, udp, icmp]}
              ports:
                description: "A port or a range. For ICMP, a type (8), a type and code (3/4), or omitted for all."
                type: *text
              peer: {description: "The other side: nodes, lb, monitoring, a CIDR block or a group id.", type: string}
              description: {description: The description that the rule has in AWS., type: *text}
        routes:
          description: Up to 40 routes to connected networks. `up` removes routes that are not listed.
          type: array
          items:
            type: object
            required: [destination, target]
            additionalProperties: false
            properties:
              destination: {description: The CIDR block of the other network., type: string}
              target: {description: "The id of a peering connection, transit gateway or VPN gateway.", type: string}
        denied:
          description: Up to 50 flows that no rule may allow.
          type: array
          items:
            type: object
            required: [from, to, reason]
            additionalProperties: false
            properties:
              from: &from {description: "The source: a CIDR block, a security group, or internet.", type: string}
              to: &to {description: "The destination: nodes, lb, monitoring, or * for all.", type: string}
              protocol:
                description: &protocol "The protocol of the traffic. Default: tcp with ports, else all."
                enum: [tcp, udp, all]
              ports: &ports
                description: A port, a range, or a list of them.
                type: [string, number, array, "null"]
                items: {type: *text}
              except:
                description: Parts of this flow that are allowed after all.
                type: array
                items:
                  type: object
                  additionalProperties: false
                  properties:
                    from: *from
                    to: *to
                    protocol: {description: *protocol, enum: [tcp, udp, icmp, all]}
                    ports: *ports
              reason: {description: Why this flow is denied., type: *text}
        waivers:
          description: Up to 100 findings of `kvctl verify` that are accepted for a time.
          type: array
          items:
            type: object
            required: [check, resource, reason, until]
            additionalProperties: false
            properties:
              check: {description: "The id of the check, such as KV-SG-004.", type: string}
              resource: {description: "The resource of the finding, or * for all.", type: *text}
              reason: {description: Why the finding is accepted., type: *text}
              until: {description: "The date on which the waiver ends, such as 2030-01-31.", type: string}
        backups:
          description: "How often the nodes back up to a bucket. Default: the cluster's setting, initially daily."
          enum: [hourly, daily, "off", null]
        backup_days: {description: "How long backups are kept, 2 to 3650. Default: 14.", type: integer}
        alerts: {description: "An email address or SNS topic ARN for alarms. Default: off.", type: *optional_string}
        prometheus:
          description: "The path of a Prometheus binary, which two nodes run. Default: off."
          type: *optional_text
        flow_log_days: {description: "How long VPC flow logs are kept. Default: 30.", type: integer}
