//! The AWS provider: executes single operations through the SDK and reports what exists.
//!
//! Only this module imports the SDK. `client` sends every request (counted, throttled, and restricted to loopback in
//! tests) and classifies errors. Each resource kind has a file with the same functions, grouped by service in `ec2`,
//! `elb`, `iam`, `s3` and `ssm`, and a row in the table below. This module makes no planning decisions, never retries a
//! mutating call, and keeps no state between calls. The exceptions are `s3::objects` and `s3::upload`, which transfer
//! backups outside any plan, and `s3::record` and `secrets`, which store the cluster's state.

mod alarm;
mod alert_status;
mod changes;
mod client;
mod cloud;
mod dispatch;
mod ec2;
mod elb;
mod holders;
mod iam;
mod log_group;
mod material;
mod operation;
mod preflight;
mod s3;
mod scope;
mod secrets;
mod ssm;
mod surroundings;
mod topic;

pub use alert_status::{TopicProblem, check_topic, has_added_subscriptions, read_alarm_states};
pub use client::clients::{AwsClients, AwsOptions, CallerIdentity, configured_region};
pub use client::connector::is_loopback;
pub use cloud::Aws;
pub use ec2::address_probe::probe_addresses;
pub use ec2::discovery::discover_clusters;
pub use ec2::existing_vpc::vpc_layout;
pub use ec2::image::describe_image;
pub use ec2::instance_health::{InstanceHealth, find_retired_instances, lacks_device, read_instance_health};
pub use ec2::snapshot::list_data_snapshots;
pub use iam::role::upgrade_role;
pub use material::{CertificateMaterial, MAX_PEM_BYTES, MaterialError, MaterialSource, Secret, read_text};
pub use preflight::{
    ExistingReferences, PreflightReport, PreflightTopic, needs_preflight, preflight_existing, run_preflight,
};
pub use preflight::{
    InternetUse, TypeOffer, free_addresses, preflight_after_launches, preflight_boot_access, preflight_launches,
    preflight_public_access, preflight_resources, preflight_services, read_offers,
};
pub use s3::objects::BucketClient;
pub use s3::record::{RecordStore, StoredRecord};
pub use s3::state_bucket::{StateBucket, StateBucketError, StateBucketStatus};
pub use s3::upload::Upload;
pub use ssm::script::{MAX_OUTPUT, ScriptError, SsmScript};
pub use ssm::session::{SessionOptions, SsmSession, is_not_connected};
pub use ssm::shared_state::SharedStateStore;
pub use surroundings::{StateBucketNames, read_group_inventory, take_snapshot};

dispatch::table! {
    kinds(material) {
        Vpc => ec2::vpc()() dry_runs,
        InternetGateway => ec2::internet_gateway()() dry_runs,
        Subnet => ec2::subnet()() dry_runs,
        ElasticIp => ec2::elastic_ip()() dry_runs,
        NatGateway => ec2::nat_gateway()() dry_runs,
        RouteTable => ec2::route_table()() dry_runs,
        Route => ec2::route()() dry_runs,
        RouteTableAssociation => ec2::route_table_association()() dry_runs,
        SecurityGroup => ec2::security_group()() dry_runs,
        SecurityGroupRule => ec2::security_group_rule()() dry_runs,
        NetworkAcl => ec2::network_acl()() dry_runs,
        NetworkAclEntry => ec2::network_acl_entry()() dry_runs,
        NetworkAclAssociation => ec2::network_acl_association()() dry_runs,
        GatewayEndpoint => ec2::gateway_endpoint()() dry_runs,
        InterfaceEndpoint => ec2::interface_endpoint()() dry_runs,
        LogGroup => log_group()(),
        Role => iam::role()(),
        InstanceProfile => iam::instance_profile()(),
        FlowLog => ec2::flow_log()() dry_runs,
        Certificate => elb::certificate(material)(material),
        TargetGroup => elb::target_group()(),
        LoadBalancer => elb::load_balancer()(),
        Listener => elb::listener()(),
        ListenerRule => elb::listener_rule()(),
        TargetRegistration => elb::target_registration()(),
        Bucket => s3::bucket()(),
        Object => s3::object(material)(material),
        Parameter => ssm::parameter(material)(),
        Volume => ec2::volume()() dry_runs,
        Instance => ec2::instance()() dry_runs,
        VolumeAttachment => ec2::volume_attachment()() dry_runs,
        Topic => topic()(),
        Alarm => alarm()(),
    }
    queries {
        ec2::vpc => [Vpc],
        ec2::internet_gateway => [InternetGateway],
        ec2::subnet => [Subnet],
        ec2::elastic_ip => [ElasticIp],
        ec2::nat_gateway => [NatGateway],
        ec2::route_table => [RouteTable, Route, RouteTableAssociation],
        ec2::gateway_endpoint => [GatewayEndpoint, InterfaceEndpoint],
        ec2::security_group => [SecurityGroup, SecurityGroupRule],
        ec2::network_acl => [NetworkAcl, NetworkAclEntry, NetworkAclAssociation],
        log_group => [LogGroup],
        iam::role => [Role],
        iam::instance_profile => [InstanceProfile],
        ec2::flow_log => [FlowLog],
        elb::certificate => [Certificate],
        elb::balancer => [TargetGroup, LoadBalancer, Listener, ListenerRule, TargetRegistration],
        s3::bucket => [Bucket],
        s3::object => [Object],
        ssm::parameter => [Parameter],
        ec2::volume => [Volume, VolumeAttachment],
        ec2::instance => [Instance],
        topic => [Topic],
        alarm => [Alarm],
    }
}
