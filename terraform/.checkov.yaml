# checkov's settings. A check is skipped for the whole directory only if it is wrong everywhere, or contradicts a design
# decision. Each entry gives its reason.
framework:
  - terraform
skip-download: true # runs offline
compact: true
quiet: true
skip-path:
  - tests
  - terraform/cluster # repeats the root module
  - terraform/examples # their source is a placeholder
skip-check:
  # Design decisions.
  - CKV_AWS_150 # deletion protection of the load balancer: `terraform destroy` and `kvctl cluster down` ask for the name
  - CKV_AWS_91 # load balancer access logs: their paths contain keys, which are never logged in plain text
  - CKV2_AWS_28 # a web application firewall: only three paths are forwarded, and every request needs a token
  - CKV_AWS_126 # detailed monitoring: it costs extra, and the node exporter reports more
  - CKV_AWS_135 # EBS optimisation: the recommended instance types always have it
  - CKV_AWS_338 # a year of flow logs: the operator chooses the retention (flow_log_days)
  - CKV_AWS_18 # bucket access logs: only the account can read the buckets, and CloudTrail can record that
  - CKV2_AWS_62 # bucket event notifications: nothing consumes them
  - CKV_AWS_144 # cross-region replication: binaries can be rebuilt, and a state describes only its own region
  - CKV2_AWS_61 # expiry of old artifacts: an instance that was launched with one may download it again
  # Customer managed keys: the AWS managed key is used. To use another, change the account's default key.
  - CKV_AWS_158 # log group
  - CKV_AWS_189 # volumes
  - CKV_AWS_145 # buckets
  # False positives: checkov does not follow references across modules or through for_each.
  - CKV2_AWS_1 # both network ACLs are associated with their subnets
  - CKV2_AWS_5 # the load balancer or the instances use every security group
  - CKV2_AWS_11 # the module vpc-flow creates the flow logs
  - CKV2_AWS_12 # the module security_groups empties the default group
  - CKV2_AWS_34 # certificates are public, and every secret is a SecureString
