//! The file formats of kvctl's backups and imports, and the decisions about a directory of backups.
//!
//! `backup` is the format with its checksums, and `envelope` the compression and encryption around it. `name` names
//! the files, `choice` picks one to restore, and `retention` the ones to delete; both use `drops`. `import` reads other
//! tools' formats, `export` writes what it reads best, and `printed` has the lines of listings and watches.
//!
//! The crate opens no file and reads no clock. It is separate from kvctl because release builds optimise it, together
//! with the generic code of age and zstd that it instantiates.

pub mod backup;
pub mod choice;
pub mod drops;
pub mod envelope;
pub mod export;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod import;
mod input;
pub mod locks;
pub mod name;
pub mod printed;
pub mod retention;
