//! Decodes key arguments and encodes listed keys: as text, percent-encoded, or base64.
//!
//! Text is taken byte for byte from the shell. The server validates key lengths.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvnode_api::key_text;

use crate::error::CommandError;

/// How keys are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum KeyEncoding {
    /// Plain text.
    #[default]
    Text,
    /// Percent-encoded: %XX stands for any byte.
    Percent,
    /// Standard base64.
    Base64,
}

/// A key and its encoding.
#[derive(Debug, Clone, clap::Args)]
pub struct KeyArgument {
    /// The key
    pub key: std::ffi::OsString,
    /// Encoding of the key argument
    #[arg(long, value_enum, default_value_t)]
    pub key_encoding: KeyEncoding,
}

impl KeyArgument {
    /// The key's bytes.
    ///
    /// # Errors
    /// The text is not valid in its encoding.
    pub(crate) fn bytes(&self) -> Result<Vec<u8>, CommandError> {
        use std::os::unix::ffi::OsStrExt;
        decode(self.key.as_bytes(), self.key_encoding)
    }
}

/// `--prefix` for the commands whose argument is a prefix anyway, because `kv delete` and `kv watch` need that flag.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct PrefixFlag {
    /// Same as the argument
    #[arg(long = "prefix", value_name = "PREFIX", num_args = 0..=1, default_missing_value = "", hide = true)]
    prefix_flag: Option<std::ffi::OsString>,
}

impl PrefixFlag {
    /// Returns the prefix from the flag or from the argument. An empty one counts as not given.
    pub(super) fn or_positional<'a>(
        &'a self,
        argument: &'a std::ffi::OsString,
    ) -> Result<&'a std::ffi::OsString, CommandError> {
        match &self.prefix_flag {
            Some(flag) if argument.is_empty() => Ok(flag),
            Some(flag) if !flag.is_empty() => Err(CommandError::usage("two prefixes were given").hint("leave one out")),
            _ => Ok(argument),
        }
    }
}

/// Decodes a key.
///
/// # Errors
/// The text is not valid in its encoding.
pub(crate) fn decode(text: &[u8], encoding: KeyEncoding) -> Result<Vec<u8>, CommandError> {
    match encoding {
        KeyEncoding::Text => Ok(text.to_vec()),
        KeyEncoding::Percent => key_text::decode(text)
            .map(std::borrow::Cow::into_owned)
            .map_err(|error| CommandError::usage("the key is not percent-encoded").because(&error)),
        KeyEncoding::Base64 => {
            STANDARD.decode(text).map_err(|error| CommandError::usage("the key is not base64").because(&error))
        }
    }
}

/// Encodes a key. Returns `None` if plain text is requested and the key is not printable on one line.
#[must_use]
pub(crate) fn encode(bytes: &[u8], encoding: KeyEncoding) -> Option<String> {
    match encoding {
        KeyEncoding::Text => formats::printed::plain_key(bytes).map(str::to_owned),
        KeyEncoding::Percent => Some(key_text::encode(bytes)),
        KeyEncoding::Base64 => Some(STANDARD.encode(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_round_trip_in_every_encoding(bytes: Vec<u8>) {
            for encoding in [KeyEncoding::Text, KeyEncoding::Percent, KeyEncoding::Base64] {
                if let Some(text) = encode(&bytes, encoding) {
                    prop_assert_eq!(&decode(text.as_bytes(), encoding).expect("decodes"), &bytes);
                }
            }
        }
    }

    #[test]
    fn invalid_encodings_are_usage_errors() {
        for (text, encoding) in [("%z", KeyEncoding::Percent), ("a", KeyEncoding::Base64)] {
            let error = decode(text.as_bytes(), encoding).expect_err("bad");
            assert_eq!(error.exit(), crate::exit_code::Exit::Usage);
        }
        assert_eq!(encode(b"a\nb", KeyEncoding::Text), None);
    }
}
