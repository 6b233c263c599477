//! @generated from release 0.4.0 by generate.py. Do not edit.

fn any<T>() -> T { unreachable!() }

const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_CLUSTER;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_ISSUED;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_LOCATE;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_PRIORITY;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_REPLICA;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_SESSION;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_TIME;
};
const _: () = {
    const _: u32 = kvnode_api::limits::MAX_ISSUE_AGE_SECONDS;
};
const _: () = {
    use kvclient::Client;
    async fn call_put_keeping_ttl(a0: &Client, a1: &[u8], a2: bytes::Bytes, a3: &kvclient::PutOptions, a4:
            Option<&kvclient::Precondition>) { let _: Result<kvclient::Changed, kvclient::WriteError> =
            Client::put_keeping_ttl(a0, a1, a2, a3, a4).await; }
    async fn call_finish_cleanups(a0: &Client) { let _: () = Client::finish_cleanups(a0).await; }
    async fn call_put_if(a0: &Client, a1: &[u8], a2: bytes::Bytes, a3: &kvclient::PutOptions, a4:
            &kvclient::Precondition, a5: Option<&str>) { let _: Result<kvclient::Changed, kvclient::Error> =
            Client::put_if(a0, a1, a2, a3, a4, a5).await; }
    async fn call_delete_if(a0: &Client, a1: &[u8], a2: kvclient::Options, a3: &kvclient::Precondition, a4:
            Option<&str>) { let _: Result<kvclient::Changed, kvclient::Error> = Client::delete_if(a0, a1, a2, a3,
            a4).await; }
    async fn call_cluster_id(a0: &Client) { let _: Result<Option<String>, kvclient::Error> =
            Client::cluster_id(a0).await; }
    async fn call_compare_and_set(a0: &Client, a1: &[u8], a2: &kvclient::Precondition, a3: Option<bytes::Bytes>, a4:
            &kvclient::PutOptions) { let _: Result<kvclient::Changed, kvclient::WriteError> =
            Client::compare_and_set(a0, a1, a2, a3, a4).await; }
    fn call_following_files(a0: Client, a1: &std::path::Path, a2: &std::path::Path) { let _: Client =
            Client::following_files(a0, a1, a2); }
    fn call_balanced(a0: Client) { let _: Client = Client::balanced(a0); }
};
const _: () = {
    use kvclient::Error;
    fn call_is_untrusted(a0: &Error) { let _: bool = Error::is_untrusted(a0); }
};
const _: () = {
    use kvclient::Lock;
    fn call_release_on_drop(a0: Lock) { let _: Lock = Lock::release_on_drop(a0); }
    fn call_renewal_error(a0: &Lock) { let _: Option<&kvclient::Error> = Lock::renewal_error(a0); }
    fn call_release(a0: Lock) -> impl std::future::Future<Output = Result<bool, kvclient::WriteError>> +
            std::marker::Send { Lock::release(a0) }
};
const _: () = {
    use kvclient::Precondition;
    fn _match(it: Precondition) { match it { Precondition::Absent {} => {} Precondition::Present {} => {}
            Precondition::Is {0: f0} => {let _: String = f0;} } }
    fn _traits() where Precondition: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::Trust;
    fn _match(it: Trust) { match it { Trust::File {0: f0} => {let _: std::path::PathBuf = f0;} Trust::System {} => {}
            Trust::SystemAndFile {0: f0} => {let _: std::path::PathBuf = f0;}
    _ => {} } }
    fn _traits() where Trust: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
    fn call_parse(a0: &std::path::Path) { let _: Trust = Trust::parse(a0); }
    fn call_to_setting(a0: &Trust) { let _: std::path::PathBuf = Trust::to_setting(a0); }
    fn call_file(a0: &Trust) { let _: Option<&std::path::Path> = Trust::file(a0); }
    fn call_to_pem(a0: &Trust, a1: &[u8]) { let _: Vec<u8> = Trust::to_pem(a0, a1); }
};
