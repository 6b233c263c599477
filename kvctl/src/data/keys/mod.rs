//! Operations on keys that take more than one request. They need only the API, so they work with every provider.
//!
//! `delete` deletes a key or a prefix, `list` reads a range page by page, and `watch` follows changes across node
//! failures. `exec` acts on the `changes` of a watch, by running a command or updating a `watched_file`. `output_file`
//! writes a value to disk. Retries and batches for long operations are in `bulk`.

mod changes;
pub(crate) mod delete;
pub(crate) mod exec;
#[cfg(target_os = "linux")]
mod file_acl;
pub(crate) mod list;
pub(crate) mod output_file;
pub(crate) mod quorum;
pub(crate) mod watch;
mod watched_file;
