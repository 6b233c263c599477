//! @generated from release 0.6.0 by generate.py. Do not edit.

fn any<T>() -> T { unreachable!() }

const _: () = {
    use kvclient::Client;
    async fn call_renew_with_retries(a0: &Client, a1: &[u8], a2: std::time::Duration, a3: Option<&str>, a4:
            kvclient::Options) { let _: Result<kvclient::Renewed, kvclient::WriteError> = Client::renew_with_retries(a0,
            a1, a2, a3, a4).await; }
};
