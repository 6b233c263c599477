//! Describes HEAD on a key in OpenAPI, as GET without response bodies.
//!
//! Generated clients have a method only for described operations. Other paths also accept HEAD, but their users (load
//! balancers and people) need no description.

use utoipa::Modify;
use utoipa::openapi::path::Operation;
use utoipa::openapi::{OpenApi, RefOr, ResponseBuilder};

/// Adds HEAD next to the GET of a key. It must run after all modifiers that change that GET.
pub(super) struct AddHeadOperation;

impl Modify for AddHeadOperation {
    fn modify(&self, openapi: &mut OpenApi) {
        for item in openapi.paths.paths.values_mut() {
            let of_key = item.get.as_ref().filter(|get| get.operation_id.as_deref() == Some("getKey"));
            item.head = of_key.map(head_operation);
        }
    }
}

fn head_operation(get: &Operation) -> Operation {
    let mut head = get.clone();
    head.operation_id = Some("headKey".to_owned());
    head.summary = Some("Check whether a key exists and get its headers, without the value.".to_owned());
    head.parameters.iter_mut().for_each(|parameters| parameters.retain(|parameter| parameter.name != "explain"));
    for response in head.responses.responses.values_mut() {
        match response {
            RefOr::T(response) => response.content.clear(),
            // A reference points to the shared error response, whose body other operations need.
            RefOr::Ref(_) => {
                *response =
                    ResponseBuilder::new().description("An error; the response has a status but no body").into();
            }
        }
    }
    head
}
