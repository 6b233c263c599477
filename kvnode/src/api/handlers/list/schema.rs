//! The OpenAPI schema of a listing's response.
//!
//! Its three forms overlap, so the schema must say `anyOf` where a derived one would say `oneOf`.

use utoipa::openapi::schema::{AnyOfBuilder, Schema};
use utoipa::openapi::{Ref, RefOr};
use utoipa::{PartialSchema, ToSchema};

use super::{CountDocument, DelimitedListDocument, ListDocument, Listing};

impl PartialSchema for Listing {
    fn schema() -> RefOr<Schema> {
        let names = [ListDocument::name(), DelimitedListDocument::name(), CountDocument::name()];
        let forms = names.into_iter().fold(AnyOfBuilder::new(), |all, name| all.item(Ref::from_schema_name(name)));
        RefOr::T(Schema::AnyOf(forms.build()))
    }
}

impl ToSchema for Listing {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        fn add<T: ToSchema>(schemas: &mut Vec<(String, RefOr<Schema>)>) {
            schemas.push((T::name().into_owned(), T::schema()));
            T::schemas(schemas);
        }
        add::<ListDocument>(schemas);
        add::<DelimitedListDocument>(schemas);
        add::<CountDocument>(schemas);
    }
}
