//! @generated from release 0.5.0 by generate.py. Do not edit.

const _: () = {
    use kvnode_api::headers::{IDEMPOTENCY_KEY};
};
