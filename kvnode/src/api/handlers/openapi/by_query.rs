//! Describes `/v1/kv/?key=KEY` in OpenAPI, as a copy of the operations on `/v1/kv/{key}`.
//!
//! Generated clients need this form for keys such as `../x`, which URL libraries and load balancers rewrite in a path.

use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::{OpenApi, RefOr};
use utoipa::{IntoParams as _, Modify};

/// Adds the path. It must run after all modifiers that change the key operations.
pub(super) struct AddKeyInQueryPath;

impl Modify for AddKeyInQueryPath {
    fn modify(&self, openapi: &mut OpenApi) {
        let Some(mut item) = openapi.paths.paths.get("/v1/kv/{key}").cloned() else { return };
        [&mut item.get, &mut item.head, &mut item.put, &mut item.post, &mut item.delete]
            .into_iter()
            .flatten()
            .for_each(move_key_to_query);
        openapi.paths.paths.insert("/v1/kv/".to_owned(), item);
    }
}

fn move_key_to_query(operation: &mut Operation) {
    if let Some(name) = &mut operation.operation_id {
        name.push_str("ByQuery");
    }
    operation.description =
        Some("Use this for keys with a `.` or `..` segment, which clients remove from a path.".to_owned());
    for key in operation.parameters.iter_mut().flatten().filter(|parameter| parameter.name == "key") {
        key.parameter_in = ParameterIn::Query;
        key.description = Some("The key, 1 to 1024 bytes, percent-encoded once; see `plus`".to_owned());
    }
    let plus_parameter = super::PlusSign::into_params(|| None);
    operation.parameters.get_or_insert_default().extend(plus_parameter);

    for response in operation.responses.responses.values_mut() {
        if let RefOr::T(response) = response {
            // The links refer to the key in the path, which this form does not have.
            response.links.clear();
        }
    }
}
