//! Corrects the derived schemas: it constrains node names and numbers, forbids unknown fields in batch operations, and
//! adds the `version` field of results.
//!
//! Generated clients can then catch mistakes before sending a request.

use utoipa::Modify;
use utoipa::openapi::schema::{AdditionalProperties, ArrayItems, ObjectBuilder, Schema, Type};
use utoipa::openapi::{KnownFormat, OpenApi, RefOr, SchemaFormat};

pub(super) struct TightenSchemas;

impl Modify for TightenSchemas {
    fn modify(&self, openapi: &mut OpenApi) {
        let Some(components) = &mut openapi.components else { return };
        for (name, schema) in &mut components.schemas {
            match (name.as_str(), schema) {
                ("BatchOperation", RefOr::T(Schema::OneOf(operations))) => {
                    operations.items.iter_mut().for_each(deny_unknown_fields);
                }
                ("BootstrapRequest" | "RingChangeRequest" | "RecoveryRequest", RefOr::T(Schema::Object(request))) => {
                    request.properties.values_mut().for_each(constrain_node_names);
                }
                ("BackupRequest", RefOr::T(Schema::Object(request))) => {
                    request.properties.values_mut().for_each(set_u32_range);
                }
                ("ListItem" | "BatchResult", RefOr::T(Schema::Object(item))) => {
                    // These types add `version` when they are serialized, so their derived schemas lack it.
                    let description = "As in the `Kv-Version` header; present with `etag`.";
                    let version = ObjectBuilder::new().schema_type(Type::String).description(Some(description));
                    item.properties.insert("version".to_owned(), version.into());
                }
                _ => {}
            }
        }
    }
}

/// Refuses fields that are not described, as the server does.
fn deny_unknown_fields(operation: &mut RefOr<Schema>) {
    if let RefOr::T(Schema::Object(object)) = operation {
        object.additional_properties = Some(Box::new(AdditionalProperties::FreeForm(false)));
    }
}

/// The derived format `int32` is signed, so it covers only half of the accepted range.
fn set_u32_range(property: &mut RefOr<Schema>) {
    if let RefOr::T(Schema::Object(number)) = property {
        number.format = Some(SchemaFormat::KnownFormat(KnownFormat::Int64));
        number.maximum = Some(u32::MAX.into());
    }
}

/// Constrains the items of an array to node names, which is what every array in these requests holds.
fn constrain_node_names(property: &mut RefOr<Schema>) {
    if let RefOr::T(Schema::Array(list)) = property {
        let name = ObjectBuilder::new().schema_type(Type::String).pattern(Some("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"));
        list.items = ArrayItems::RefOrSchema(Box::new(name.into()));
    }
}
