//! @generated from release 0.6.0 by generate.py. Do not edit.

const _: () = {
    methods!(kvclient::Client: renew_with_retries);
};
