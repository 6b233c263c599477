//! @generated from release 0.5.0 by generate.py. Do not edit.

fn any<T>() -> T { unreachable!() }

const _: () = {
    const _: http::HeaderName = kvnode_api::headers::IDEMPOTENCY_KEY;
};
