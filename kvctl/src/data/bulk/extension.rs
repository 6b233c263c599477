//! The format that the extension of a backup or an undo file promises.
//!
//! A name must not suggest compression or encryption that the file lacks. Case is ignored.

use std::path::Path;

/// Extensions of formats that kvctl does not write.
const FOREIGN_EXTENSIONS: [&str; 11] = ["gz", "tgz", "bz2", "xz", "lz4", "zip", "7z", "tar", "gpg", "pgp", "enc"];
/// The foreign extensions that stand for encryption.
const ENCRYPTED_EXTENSIONS: [&str; 3] = ["gpg", "pgp", "enc"];

pub(crate) struct FileExtension {
    pub(crate) is_zstd: bool,
    pub(crate) is_age: bool,
    pub(crate) is_foreign: bool,
    pub(crate) promises_encryption: bool,
}

impl FileExtension {
    pub(crate) fn of(path: &Path) -> Self {
        let text = path.to_string_lossy().to_ascii_lowercase();
        // Encryption with age wraps another format: the inner extension of `backup.jsonl.zst.age` is `zst`.
        let inner_extension = text.trim_end_matches(".age").rsplit_once('.').map_or("", |(_, extension)| extension);
        Self {
            is_zstd: matches!(inner_extension, "zst" | "zstd"),
            is_age: text.ends_with(".age"),
            is_foreign: FOREIGN_EXTENSIONS.contains(&inner_extension),
            promises_encryption: text.ends_with(".age") || ENCRYPTED_EXTENSIONS.contains(&inner_extension),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zstd_has_two_extensions_in_any_case() {
        let names = ["undo.zst", "undo.zstd", "undo.ZST", "undo.jsonl"];
        assert_eq!(names.map(|name| FileExtension::of(Path::new(name)).is_zstd), [true, true, true, false]);
    }
}
