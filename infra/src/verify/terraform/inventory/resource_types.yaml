# How the resource types of the AWS provider use security groups, and what gives them a public address.
#
# The attributes are those of the provider's schema, and a test compares the two. The value of `public` is
# model-labelled from the documentation of the provider and of AWS, and was not tried in a real account.
#
#   in            the block that holds `groups`, `subnets` and the attributes of `public`
#   groups        the attributes that give security groups to the resource's own interfaces
#   subnets       the attributes that name the interfaces' subnets
#   subnet_group  an attribute that names a subnet group, and that group's type
#   cluster       an attribute that names the cluster whose groups the resource has, and that cluster's type
#   is_task       the resource runs ECS tasks, which take an IPv6 address from their subnet
#   public        never, always, unknown, or `subnet` if a launch template or the subnet decides; or conditions:
#                 `if` makes it public, `maybe` unknown and `unless` private, and otherwise `else` applies (never).
#                 A condition is an attribute that is true or not empty, or ATTRIBUTE=VALUE.
#
# "Public" means that the groups filter packets from the internet. A public endpoint that AWS runs outside the VPC, such
# as that of an EKS cluster, does not count.

types:
  # Instances, and what launches them
  aws_autoscaling_group: {subnets: [vpc_zone_identifier], public: subnet}
  aws_batch_compute_environment:
    in: compute_resources
    groups: [security_group_ids]
    subnets: [subnets]
    # With Fargate, each job definition decides.
    public: {maybe: [type=FARGATE, type=FARGATE_SPOT], else: subnet}
  aws_ec2_fleet: {subnets: [launch_template_config.override.subnet_id], public: subnet}
  aws_eks_node_group: {subnets: [subnet_ids], public: subnet}
  aws_emr_cluster:
    in: ec2_attributes
    groups: [emr_managed_master_security_group, emr_managed_slave_security_group, additional_master_security_groups, additional_slave_security_groups]
    subnets: [subnet_id, subnet_ids]
    # EMR chooses by the subnet's routes, which then decide here too.
    public: always
  aws_gamelift_game_server_group: {subnets: [vpc_subnets], public: subnet}
  aws_imagebuilder_infrastructure_configuration: {groups: [security_group_ids], subnets: [subnet_id], public: subnet}
  aws_instance: &instance
    groups: [vpc_security_group_ids, security_groups]
    subnets: [subnet_id]
    public: &as_requested {if: [associate_public_ip_address], unless: [associate_public_ip_address=false], else: subnet}
  aws_launch_configuration: {groups: [security_groups], public: *as_requested}
  aws_launch_template:
    groups: [vpc_security_group_ids, security_group_names, network_interfaces.security_groups]
    subnets: [network_interfaces.subnet_id]
    public:
      if: [network_interfaces.associate_public_ip_address]
      unless: [network_interfaces.associate_public_ip_address=false]
      else: subnet
  # Only an Elastic IP makes a separate interface public.
  aws_network_interface: {groups: [security_groups], subnets: [subnet_id], public: never}
  aws_spot_fleet_request:
    groups: [launch_specification.vpc_security_group_ids]
    subnets: [launch_specification.subnet_id, launch_template_config.overrides.subnet_id]
    # The provider does not send `false`, so the subnet's default applies.
    public: {if: [launch_specification.associate_public_ip_address], else: subnet}
  aws_spot_instance_request: *instance

  # Other services that run instances or desktops
  aws_appstream_fleet: &appstream
    groups: [vpc_config.security_group_ids]
    subnets: [vpc_config.subnet_ids]
    public: {if: [enable_default_internet_access]}
  aws_appstream_image_builder: *appstream
  aws_drs_replication_configuration_template:
    groups: [replication_servers_security_groups_ids]
    subnets: [staging_area_subnet_id]
    public: {if: [create_public_ip]}
  aws_m2_environment:
    groups: [security_group_ids]
    subnets: [subnet_ids]
    public: {if: [publicly_accessible], unless: [publicly_accessible=false], else: unknown}
  aws_medialive_channel: {in: vpc, groups: [security_group_ids], subnets: [subnet_ids], public: {if: [public_address_allocation_ids]}}
  aws_opsworks_custom_layer: &opsworks_layer
    groups: [custom_security_group_ids]
    public: {if: [auto_assign_public_ips, auto_assign_elastic_ips]}
  aws_opsworks_ecs_cluster_layer: *opsworks_layer
  aws_opsworks_ganglia_layer: *opsworks_layer
  aws_opsworks_haproxy_layer: *opsworks_layer
  aws_opsworks_instance: {groups: [security_group_ids], subnets: [subnet_id], public: unknown}
  aws_opsworks_java_app_layer: *opsworks_layer
  aws_opsworks_memcached_layer: *opsworks_layer
  aws_opsworks_mysql_layer: *opsworks_layer
  aws_opsworks_nodejs_app_layer: *opsworks_layer
  aws_opsworks_php_app_layer: *opsworks_layer
  aws_opsworks_rails_app_layer: *opsworks_layer
  aws_opsworks_static_web_layer: *opsworks_layer
  aws_transfer_server: {in: endpoint_details, groups: [security_group_ids], subnets: [subnet_ids], public: {if: [address_allocation_ids]}}
  aws_workspaces_directory:
    groups: [workspace_creation_properties.custom_security_group_id]
    subnets: [subnet_ids]
    public: {if: [workspace_creation_properties.enable_internet_access]}

  # ECS tasks
  aws_cloudwatch_event_target:
    in: ecs_target.network_configuration
    groups: [security_groups]
    subnets: [subnets]
    is_task: true
    public: {if: [assign_public_ip]}
  aws_ecs_service: &ecs_tasks
    in: network_configuration
    groups: [security_groups]
    subnets: [subnets]
    is_task: true
    public: {if: [assign_public_ip]}
  aws_ecs_task_set: *ecs_tasks
  # The interfaces through which a pipe polls Kafka are private.
  aws_pipes_pipe:
    in: target_parameters.ecs_task_parameters.network_configuration.aws_vpc_configuration
    groups: [security_groups]
    subnets: [subnets]
    is_task: true
    public: {if: [assign_public_ip=ENABLED]}
  aws_scheduler_schedule:
    in: target.ecs_parameters.network_configuration
    groups: [security_groups]
    subnets: [subnets]
    is_task: true
    public: {if: [assign_public_ip]}

  # Databases and brokers that can be public
  aws_db_instance:
    groups: [vpc_security_group_ids]
    subnet_group: [db_subnet_group_name, aws_db_subnet_group]
    public: &if_accessible {if: [publicly_accessible]}
  # The groups apply to the port of an option, on each database that has the option group.
  aws_db_option_group: {groups: [option.vpc_security_group_memberships], public: unknown}
  aws_dms_replication_instance:
    groups: [vpc_security_group_ids]
    subnet_group: [replication_subnet_group_id, aws_dms_replication_subnet_group]
    public: *if_accessible
  aws_mq_broker: {groups: [security_groups], subnets: [subnet_ids], public: *if_accessible}
  aws_msk_cluster:
    in: broker_node_group_info
    groups: [security_groups]
    subnets: [client_subnets]
    public: {if: [connectivity_info.public_access.type=SERVICE_PROVIDED_EIPS]}
  aws_neptune_cluster_instance:
    cluster: [cluster_identifier, aws_neptune_cluster]
    subnet_group: [neptune_subnet_group_name, aws_neptune_subnet_group]
    public: *if_accessible
  aws_rds_cluster:
    groups: [vpc_security_group_ids]
    subnet_group: [db_subnet_group_name, aws_db_subnet_group]
    # A Multi-AZ DB cluster creates its own instances, and AWS's default for them depends on the VPC.
    public: {maybe: [db_cluster_instance_class]}
  aws_rds_cluster_instance:
    cluster: [cluster_identifier, aws_rds_cluster]
    subnet_group: [db_subnet_group_name, aws_db_subnet_group]
    public: *if_accessible
  aws_rds_shard_group: {cluster: [db_cluster_identifier, aws_rds_cluster], public: *if_accessible}
  aws_redshift_cluster:
    groups: [vpc_security_group_ids]
    subnet_group: [cluster_subnet_group_name, aws_redshift_subnet_group]
    public: *if_accessible
  aws_redshiftserverless_workgroup: {groups: [security_group_ids], subnets: [subnet_ids], public: *if_accessible}
  aws_timestreaminfluxdb_db_instance: {groups: [vpc_security_group_ids], subnets: [vpc_subnet_ids], public: *if_accessible}

  # Their subnet groups
  aws_db_subnet_group: &subnet_group {subnets: [subnet_ids], public: never}
  aws_dms_replication_subnet_group: *subnet_group
  aws_neptune_subnet_group: *subnet_group
  aws_redshift_subnet_group: *subnet_group

  # Load balancers
  aws_alb: &balancer
    groups: [security_groups]
    subnets: [subnets, subnet_mapping.subnet_id]
    public: &unless_internal {unless: [internal], else: always}
  aws_elb: {groups: [security_groups], subnets: [subnets], public: *unless_internal}
  aws_lb: *balancer

  # Types whose interfaces are always private
  aws_apigatewayv2_vpc_link: &private {groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_apprunner_vpc_connector: {groups: [security_groups], subnets: [subnets], public: never}
  aws_bedrock_custom_model: &private_config {in: vpc_config, groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_codebuild_fleet: &private_job {in: vpc_config, groups: [security_group_ids], subnets: [subnets], public: never}
  aws_codebuild_project: *private_job
  aws_codeconnections_host: &private_configuration {in: vpc_configuration, groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_codestarconnections_host: *private_configuration
  aws_comprehend_document_classifier: *private_job
  aws_comprehend_entity_recognizer: *private_job
  aws_datasync_agent: {groups: [security_group_arns], subnets: [subnet_arns], public: never}
  aws_datasync_location_efs: {in: ec2_config, groups: [security_group_arns], subnets: [subnet_arn], public: never}
  aws_datasync_location_fsx_lustre_file_system: &private_location {groups: [security_group_arns], public: never}
  aws_datasync_location_fsx_ontap_file_system: *private_location
  aws_datasync_location_fsx_openzfs_file_system: *private_location
  aws_datasync_location_fsx_windows_file_system: *private_location
  aws_dax_cluster: &private_groups {groups: [security_group_ids], public: never}
  aws_db_proxy: &private_proxy {groups: [vpc_security_group_ids], subnets: [vpc_subnet_ids], public: never}
  aws_db_proxy_endpoint: *private_proxy
  aws_devicefarm_test_grid_project: *private_config
  aws_dms_replication_config: {groups: [compute_config.vpc_security_group_ids], public: never}
  aws_docdb_cluster: &private_cluster {groups: [vpc_security_group_ids], public: never}
  aws_docdbelastic_cluster: &private_database {groups: [vpc_security_group_ids], subnets: [subnet_ids], public: never}
  aws_ec2_client_vpn_endpoint: *private_groups
  aws_ec2_instance_connect_endpoint: &private_in_one_subnet {groups: [security_group_ids], subnets: [subnet_id], public: never}
  aws_efs_mount_target: {groups: [security_groups], subnets: [subnet_id], public: never}
  aws_eks_cluster: *private_config
  aws_elasticache_cluster: *private_groups
  aws_elasticache_replication_group: *private_groups
  aws_elasticache_serverless_cache: *private
  aws_elasticsearch_domain: &private_options {in: vpc_options, groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_elasticsearch_vpc_endpoint: *private_options
  aws_emr_studio: {groups: [workspace_security_group_id], subnets: [subnet_ids], public: never}
  aws_emrserverless_application: &private_network {in: network_configuration, groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_finspace_kx_cluster: *private_configuration
  aws_fsx_file_cache: *private
  aws_fsx_lustre_file_system: *private
  aws_fsx_ontap_file_system: *private
  aws_fsx_openzfs_file_system: *private
  aws_fsx_windows_file_system: *private
  aws_glue_connection: {in: physical_connection_requirements, groups: [security_group_id_list], subnets: [subnet_id], public: never}
  aws_glue_dev_endpoint: *private_in_one_subnet
  aws_grafana_workspace: *private_configuration
  aws_iot_topic_rule_destination: {in: vpc_configuration, groups: [security_groups], subnets: [subnet_ids], public: never}
  aws_kinesis_firehose_delivery_stream:
    groups:
    - elasticsearch_configuration.vpc_config.security_group_ids
    - opensearch_configuration.vpc_config.security_group_ids
    - opensearchserverless_configuration.vpc_config.security_group_ids
    public: never
  aws_kinesisanalyticsv2_application: {in: application_configuration.vpc_configuration, groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_lambda_function: *private_config
  aws_medialive_input: {in: vpc, groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_memorydb_cluster: *private_groups
  aws_msk_replicator: {in: kafka_cluster.vpc_config, groups: [security_groups_ids], subnets: [subnet_ids], public: never}
  aws_msk_serverless_cluster: *private_config
  aws_msk_vpc_connection: {groups: [security_groups], subnets: [client_subnets], public: never}
  aws_mskconnect_connector: {in: kafka_cluster.apache_kafka_cluster.vpc, groups: [security_groups], subnets: [subnets], public: never}
  aws_mwaa_environment: *private_network
  aws_neptune_cluster:
    groups: [vpc_security_group_ids]
    subnet_group: [neptune_subnet_group_name, aws_neptune_subnet_group]
    public: never
  aws_opensearch_domain: *private_options
  aws_opensearch_vpc_endpoint: *private_options
  aws_opensearchserverless_vpc_endpoint: *private
  aws_osis_pipeline: *private_options
  aws_prometheus_scraper: {in: source.eks, groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_quicksight_vpc_connection: *private
  aws_redshift_endpoint_access: *private_cluster
  aws_redshiftserverless_endpoint_access: *private_database
  aws_route53_resolver_endpoint: {groups: [security_group_ids], subnets: [ip_address.subnet_id], public: never}
  aws_s3outposts_endpoint: {groups: [security_group_id], subnets: [subnet_id], public: never}
  aws_sagemaker_data_quality_job_definition: {in: network_config.vpc_config, groups: [security_group_ids], subnets: [subnets], public: never}
  aws_sagemaker_domain:
    groups: [default_space_settings.security_groups, default_user_settings.security_groups, domain_settings.security_group_ids]
    subnets: [subnet_ids]
    public: never
  aws_sagemaker_model: *private_job
  aws_sagemaker_notebook_instance: {groups: [security_groups], subnets: [subnet_id], public: never}
  aws_sagemaker_user_profile: {groups: [user_settings.security_groups], public: never}
  aws_sagemaker_workforce: {in: workforce_vpc_config, groups: [security_group_ids], subnets: [subnets], public: never}
  aws_synthetics_canary: *private_config
  aws_verifiedaccess_endpoint: *private_groups
  aws_vpc_endpoint: *private
  aws_vpc_endpoint_security_group_association: {groups: [security_group_id], public: never}
  aws_vpclattice_resource_gateway: *private
  aws_vpclattice_service_network_vpc_association: *private_groups
  aws_worklink_fleet: {in: network, groups: [security_group_ids], subnets: [subnet_ids], public: never}
  aws_workspacesweb_network_settings: *private

  # Types that deliver the internet's packets to others. `listeners`, `accelerators` and `addressing` follow them.
  aws_alb_listener: &no_interfaces {public: never}
  aws_alb_target_group_attachment: *no_interfaces
  aws_autoscaling_attachment: *no_interfaces
  aws_autoscaling_traffic_source_attachment: *no_interfaces
  aws_eip: *no_interfaces
  aws_eip_association: *no_interfaces
  aws_globalaccelerator_custom_routing_endpoint_group: *no_interfaces
  aws_globalaccelerator_endpoint_group: *no_interfaces
  aws_lb_listener: *no_interfaces
  aws_lb_target_group_attachment: *no_interfaces

  # Types that deliver only HTTP requests, or the packets of private or authenticated clients
  aws_alb_listener_rule: *no_interfaces
  aws_api_gateway_vpc_link: *no_interfaces
  aws_cloudfront_vpc_origin: *no_interfaces
  aws_globalaccelerator_cross_account_attachment: *no_interfaces
  aws_lb_listener_rule: *no_interfaces
  aws_nat_gateway: *no_interfaces
  aws_vpc_endpoint_service: *no_interfaces
  aws_vpclattice_listener: *no_interfaces
  aws_vpclattice_listener_rule: *no_interfaces
  aws_vpclattice_target_group_attachment: *no_interfaces

  # Types that name groups, templates or addresses without having interfaces. `groups`, `implicit` and `members` read those that matter.
  aws_default_security_group: *no_interfaces
  aws_ec2_transit_gateway: *no_interfaces
  aws_ec2_transit_gateway_vpc_attachment: *no_interfaces
  aws_eip_domain_name: *no_interfaces
  aws_emr_block_public_access_configuration: *no_interfaces
  aws_imagebuilder_distribution_configuration: *no_interfaces
  aws_lightsail_database: *no_interfaces
  aws_network_interface_sg_attachment: *no_interfaces
  aws_opsworks_stack: *no_interfaces
  aws_route: *no_interfaces
  aws_security_group: *no_interfaces
  aws_security_group_rule: *no_interfaces
  aws_vpc: *no_interfaces
  aws_vpc_security_group_egress_rule: *no_interfaces
  aws_vpc_security_group_ingress_rule: *no_interfaces
  aws_vpc_security_group_vpc_association: *no_interfaces

# Prefixes of further types that neither have interfaces nor give groups to any, even if their text has a group's id.
without_interfaces: [
  aws_acm_, aws_cloudwatch_dashboard, aws_cloudwatch_log_, aws_cloudwatch_metric_, aws_db_parameter_group, aws_default_,
  aws_dynamodb_, aws_ebs_, aws_ec2_managed_prefix_list, aws_ec2_network_insights_, aws_ec2_tag, aws_ecr_, aws_egress_only_,
  aws_eip, aws_flow_log, aws_iam_, aws_internet_gateway, aws_key_pair, aws_kms_, aws_lb_, aws_main_route_table,
  aws_network_acl, aws_ram_, aws_route53_record, aws_route53_zone, aws_route_table, aws_s3_, aws_secretsmanager_, aws_sns_,
  aws_sqs_, aws_ssm_parameter, aws_subnet, aws_volume_attachment, aws_vpc_dhcp_, aws_vpc_ip, aws_vpc_security_group_,
  local_, random_, time_, tls_,
]
