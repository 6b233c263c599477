//! The kinds of resources: one table, from which [`Kind`] and [`Spec`] are made.
//!
//! A row names a specification, which stands with its [`Model`] in the file of its topic.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::model::Model;

/// How a resource of a kind is recognised as the one that a key means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Identity {
    /// By its tags `kvstore:cluster` and `kvstore:role`. The cloud allows several with the same ones: duplicates.
    Tag,
    /// By its name, which the cloud keeps unique; the tag proves that it is ours.
    Name,
    /// By what it says, inside a parent that is ours: a route in a table, a rule in a group.
    Content,
}

macro_rules! kinds {
    ($($kind:ident $noun:literal $identity:ident $at_once:literal $tags:literal)*) => {
        /// What a resource is.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Kind {
            $(#[doc = $noun] $kind,)*
        }

        /// What a resource is, in all detail.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Spec {
            $(#[doc = $noun] $kind(super::$kind),)*
        }

        impl Kind {
            /// Every kind, in the order in which people expect to read them.
            pub const ALL: [Self; [$($noun),*].len()] = [$(Self::$kind),*];

            /// The kind in words, for example `nat gateway`.
            #[must_use]
            pub const fn noun(self) -> &'static str {
                match self { $(Self::$kind => $noun,)* }
            }

            /// How one of this kind is recognised.
            #[must_use]
            pub const fn identity(self) -> Identity {
                match self { $(Self::$kind => Identity::$identity,)* }
            }

            /// Whether the call that makes one says everything and leaves nothing to wait for, and the call that
            /// deletes one too. What is made so and is not yet visible everywhere is waited for by those who name it.
            #[must_use]
            pub const fn is_made_at_once(self) -> bool {
                match self { $(Self::$kind => $at_once,)* }
            }

            /// Whether the cloud lets this kind carry tags.
            #[must_use]
            pub const fn takes_tags(self) -> bool {
                match self { $(Self::$kind => $tags,)* }
            }
        }

        impl Spec {
            /// Which kind it describes.
            #[must_use]
            pub const fn kind(&self) -> Kind {
                match self { $(Self::$kind(_) => Kind::$kind,)* }
            }

            pub(super) fn model(&self) -> &dyn Model {
                match self { $(Self::$kind(spec) => spec,)* }
            }

            pub(super) fn model_mut(&mut self) -> &mut dyn Model {
                match self { $(Self::$kind(spec) => spec,)* }
            }
        }
    };
}

kinds! {
    // specification       noun                       identity at once  tags
    Vpc                    "vpc"                      Tag      false    true
    InternetGateway        "internet gateway"         Tag      false    true
    Subnet                 "subnet"                   Tag      false    true
    ElasticIp              "elastic ip"               Tag      false    true
    NatGateway             "nat gateway"              Tag      false    true
    RouteTable             "route table"              Tag      false    true
    Route                  "route"                    Content  true     false
    RouteTableAssociation  "route table association"  Content  true     false
    SecurityGroup          "security group"           Tag      false    true
    SecurityGroupRule      "security group rule"      Content  true     true
    NetworkAcl             "network acl"              Tag      false    true
    NetworkAclEntry        "network acl entry"        Content  true     false
    NetworkAclAssociation  "network acl association"  Content  true     false
    GatewayEndpoint        "gateway endpoint"         Tag      false    true
    InterfaceEndpoint      "interface endpoint"       Tag      false    true
    LogGroup               "log group"                Name     false    true
    Role                   "role"                     Name     false    true
    InstanceProfile        "instance profile"         Name     false    true
    FlowLog                "flow log"                 Tag      false    true
    Certificate            "certificate"              Tag      false    true
    TargetGroup            "target group"             Name     false    true
    LoadBalancer           "load balancer"            Name     false    true
    Listener               "listener"                 Content  true     true
    ListenerRule           "listener rule"            Content  true     true
    Bucket                 "bucket"                   Name     false    true
    Object                 "object"                   Content  true     false
    Parameter              "parameter"                Name     true     true
    Volume                 "volume"                   Tag      false    true
    Instance               "instance"                 Tag      false    true
    VolumeAttachment       "volume attachment"        Content  false    false
    TargetRegistration     "target registration"      Content  false    false
}

impl fmt::Display for Kind {
    /// The noun with hyphens, as in a [`Key`](super::Key).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.noun().replace(' ', "-"))
    }
}
