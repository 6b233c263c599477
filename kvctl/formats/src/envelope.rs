//! Compression and encryption around a backup or an import.
//!
//! [`Packer`] writes zstd inside age, so `age -d | zstd -d` reads a backup without kvctl. [`unpack`] recognises age,
//! zstd and gzip by content, in any order, and converts the text inside to UTF-8. Both stream in constant memory.

use std::cell::RefCell;
use std::io::{self, BufReader, Read, Write};
use std::rc::Rc;

use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, IdentityFile};

use crate::input::{ReadBudget, peek};

/// Base64 text gains almost nothing from higher levels, which take twice the time.
const ZSTD_LEVEL: i32 = 1;
/// Maximum number of layers to unpack. A gzip file can contain itself.
const MAX_LAYERS: usize = 4;
/// Maximum number of public keys per backup, so that their header fits in [`MAX_AGE_HEADER`].
const MAX_RECIPIENTS: usize = 32;
/// Longest age header that is read, in bytes. A post-quantum key takes 1.6 KiB of it.
const MAX_AGE_HEADER: u64 = 64 * 1024;

/// Formats that are recognised only to name them, with the command that unpacks each.
const UNSUPPORTED_FORMATS: [(&[u8], &str, &str); 5] = [
    (b"\xfd7zXZ\0", "compressed with xz", "xz -dc"),
    (b"BZh91AY&SY", "compressed with bzip2", "bzip2 -dc"),
    (b"\x04\x22\x4d\x18", "compressed with lz4", "lz4 -dc"),
    (b"PK\x03\x04", "a zip archive or a spreadsheet", "unzip -p"),
    (b"-----BEGIN AGE ENCRYPTED FILE", "encrypted with age --armor", "age -d -i KEYFILE"),
];

/// The public keys that a backup is encrypted to; none for a backup in clear text.
#[derive(Default)]
pub struct Recipients(Vec<Box<dyn age::Recipient>>);

impl Recipients {
    /// Adds the keys in a text, one per line. Blank lines and `#` comments are skipped.
    ///
    /// # Errors
    /// The reason, which never quotes the text: it may be a private key.
    #[expect(deprecated, reason = "X25519 is what the age-keygen of Linux distributions creates")]
    pub fn add(&mut self, text: &str) -> Result<(), String> {
        let count_before = self.0.len();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Ok(key) = line.parse::<age::x25519::Recipient>() {
                self.0.push(Box::new(key));
            } else if let Ok(key) = line.parse::<age::pq::Recipient>() {
                self.0.push(Box::new(key));
            } else if line.starts_with("AGE-SECRET-KEY-") {
                return Err("this is a private key; print its public key with: age-keygen -y KEYFILE".to_owned());
            } else {
                return Err("this is not a valid age public key (age1...); create one with age-keygen".to_owned());
            }
        }
        match self.0.len() {
            count if count == count_before => Err("it contains no public key".to_owned()),
            count if count > MAX_RECIPIENTS => Err(format!("a backup can have at most {MAX_RECIPIENTS} public keys")),
            // Building an encryptor checks that the keys can be used together.
            _ => self.encryptor().map(drop),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn encryptor(&self) -> Result<Encryptor, String> {
        Encryptor::with_recipients(self.0.iter().map(AsRef::as_ref)).map_err(|error| match error {
            age::EncryptError::IncompatibleRecipients { .. } => {
                "post-quantum keys and classic keys cannot be mixed".to_owned()
            }
            other => other.to_string(),
        })
    }
}

/// The private keys that may decrypt a backup.
#[derive(Default)]
pub struct Identities(Vec<Box<dyn age::Identity + Send + Sync>>);

impl Identities {
    /// Adds the keys in a file as `age-keygen` writes it.
    ///
    /// # Errors
    /// The reason, which never quotes the text.
    pub fn add(&mut self, text: &str) -> Result<(), String> {
        let trimmed: String = text.lines().flat_map(|line| [line.trim(), "\n"]).collect();
        let keys = IdentityFile::from_buffer(trimmed.as_bytes()).ok().and_then(|file| file.into_identities().ok());
        let keys = keys.filter(|keys| !keys.is_empty());
        self.0.extend(keys.ok_or("expected age private keys (AGE-SECRET-KEY-...), as age-keygen writes them")?);
        Ok(())
    }
}

/// Collects output where the packer can reach it, because age's writer does not lend out its sink.
#[derive(Clone, Default)]
struct SharedBuffer(Rc<RefCell<Vec<u8>>>);

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Compresses and encrypts text piece by piece. With neither, it returns the text as it is.
pub struct Packer {
    compressor: Option<zstd::Encoder<'static, Vec<u8>>>,
    encryptor: Option<StreamWriter<SharedBuffer>>,
    encrypted: SharedBuffer,
}

impl Packer {
    /// Starts a stream.
    ///
    /// # Errors
    /// A library cannot be initialised.
    pub fn new(compress: bool, recipients: &Recipients) -> io::Result<Self> {
        let mut packer = Self { compressor: None, encryptor: None, encrypted: SharedBuffer::default() };
        if compress {
            let mut compressor = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
            compressor.include_checksum(true)?;
            packer.compressor = Some(compressor);
        }
        if !recipients.is_empty() {
            let encryptor = recipients.encryptor().map_err(io::Error::other)?;
            packer.encryptor = Some(encryptor.wrap_output(packer.encrypted.clone())?);
        }
        Ok(packer)
    }

    /// Takes text, and returns the bytes that are ready to be written.
    ///
    /// # Errors
    /// A library failed.
    pub fn pack(&mut self, text: Vec<u8>) -> io::Result<Vec<u8>> {
        let Some(compressor) = &mut self.compressor else { return self.encrypt(text) };
        compressor.write_all(&text)?;
        let compressed = std::mem::take(compressor.get_mut());
        self.encrypt(compressed)
    }

    /// Returns the last bytes.
    ///
    /// # Errors
    /// A library failed.
    pub fn finish(mut self) -> io::Result<Vec<u8>> {
        let rest = self.compressor.take().map(zstd::Encoder::finish).transpose()?.unwrap_or_default();
        let Some(mut encryptor) = self.encryptor else { return Ok(rest) };
        encryptor.write_all(&rest)?;
        encryptor.finish()?;
        Ok(self.encrypted.0.take())
    }

    fn encrypt(&mut self, bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        let Some(encryptor) = &mut self.encryptor else { return Ok(bytes) };
        encryptor.write_all(&bytes)?;
        Ok(self.encrypted.0.take())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The file is encrypted, but no private key was given.
    #[error("it is encrypted with age")]
    Encrypted,
    /// None of the private keys decrypts the file.
    #[error("it is encrypted with age, and none of the given private keys decrypts it")]
    WrongKey,
    /// The format needs an external tool.
    #[error("it is {kind}, which kvctl does not read; unpack it first: {command} FILE")]
    Foreign {
        /// A description of the format.
        kind: &'static str,
        /// The external command that unpacks the file to standard output.
        command: &'static str,
    },
    /// The file is the internal snapshot of another store.
    #[error("it is a snapshot of {store}; restore it there, and import the output of: {export}")]
    Snapshot { store: &'static str, export: &'static str },
    /// Reading the source failed, or its compression or encryption layer is corrupt.
    #[error(transparent)]
    Read(#[from] io::Error),
}

/// Removes every layer of compression and encryption, and returns the text inside as UTF-8.
///
/// # Errors
/// See [`UnpackError`]. Corruption further on is an error of the returned reader.
pub(crate) fn unpack<'a>(
    mut source: Box<dyn Read + 'a>,
    identities: &Identities,
) -> Result<Box<dyn Read + 'a>, UnpackError> {
    const MAX_MAGIC_BYTES: u64 = 32;

    for _ in 0..=MAX_LAYERS {
        let (start, layer) = peek(source, MAX_MAGIC_BYTES)?;
        if let Some((_, kind, command)) = UNSUPPORTED_FORMATS.iter().find(|(magic, ..)| start.starts_with(magic)) {
            return Err(UnpackError::Foreign { kind, command });
        }
        refuse_snapshot(&start)?;
        source = match start[..] {
            // These are the magic numbers of a zstd frame and of a skippable frame, with which pzstd starts.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Box::new(LayerReader { name: "zstd", reader: zstd::Decoder::new(layer)? })
            }
            [0x1f, 0x8b, ..] => {
                Box::new(LayerReader { name: "gzip", reader: flate2::read::MultiGzDecoder::new(layer) })
            }
            _ if start.starts_with(b"age-encryption.org/") => decrypt(layer, identities)?,
            _ => return Ok(Box::new(text_file::Decoder::new(layer)?)),
        };
    }
    Err(invalid_data_error(format!("it has more than {MAX_LAYERS} layers of compression and encryption")).into())
}

fn refuse_snapshot(start: &[u8]) -> Result<(), UnpackError> {
    /// The magic number of a bbolt database, which follows the header of its first page.
    const BBOLT_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();

    if start.get(16..20) == Some(&BBOLT_MAGIC) {
        return Err(UnpackError::Snapshot { store: "etcd", export: "etcdctl get --prefix '' -w json" });
    }
    // A tar archive starts with the name of its first file.
    if start.starts_with(b"meta.json\0") {
        return Err(UnpackError::Snapshot { store: "Consul", export: "consul kv export" });
    }
    Ok(())
}

fn decrypt<'a>(source: Box<dyn Read + 'a>, identities: &Identities) -> Result<Box<dyn Read + 'a>, UnpackError> {
    let to_unpack_error = |error| match error {
        DecryptError::NoMatchingKeys => UnpackError::WrongKey,
        // An error of the operating system is a failed read, which must not be reported as corruption.
        DecryptError::Io(error) if error.raw_os_error().is_some() => error.into(),
        _ => invalid_data_error("its age header is truncated or corrupt".to_owned()).into(),
    };

    // Only the header is limited in size.
    let budget = ReadBudget::new(MAX_AGE_HEADER);
    let decryptor =
        Decryptor::new_buffered(BufReader::new(budget.guard(source, "too long"))).map_err(to_unpack_error)?;
    budget.renew(u64::MAX);

    if decryptor.is_scrypt() {
        return Err(UnpackError::Foreign { kind: "encrypted with a passphrase", command: "age -d" });
    }
    if identities.0.is_empty() {
        return Err(UnpackError::Encrypted);
    }
    let keys = identities.0.iter().map(|key| -> &dyn age::Identity { key.as_ref() });
    Ok(Box::new(LayerReader { name: "age", reader: decryptor.decrypt(keys).map_err(to_unpack_error)? }))
}

fn invalid_data_error(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Names the layer in the errors of its decoder.
struct LayerReader<R> {
    name: &'static str,
    reader: R,
}

#[derive(Debug, thiserror::Error)]
#[error("its {0} data is truncated or corrupt ({1})")]
struct CorruptLayerError(&'static str, io::Error);

impl<R: Read> Read for LayerReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader.read(buffer).map_err(|error| {
            // An error of the OS, or of a layer that this one reads from, must not be blamed on this layer.
            let is_from_below = error.raw_os_error().is_some()
                || error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<CorruptLayerError>);
            if is_from_below {
                error
            } else {
                io::Error::new(io::ErrorKind::InvalidData, CorruptLayerError(self.name, error))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;

    fn key_pair() -> (Recipients, Identities) {
        let (key, mut recipients, mut identities) =
            (age::pq::Identity::generate(), Recipients::default(), Identities::default());
        recipients.add(&format!("# ours\n{}\n", key.to_public())).unwrap();
        identities.add(key.to_string().expose_secret()).unwrap();
        (recipients, identities)
    }

    fn packed(text: &[u8], compress: bool, recipients: &Recipients) -> Vec<u8> {
        let mut packer = Packer::new(compress, recipients).unwrap();
        let mut bytes: Vec<u8> = text.chunks(50_000).flat_map(|piece| packer.pack(piece.to_vec()).unwrap()).collect();
        bytes.extend(packer.finish().unwrap());
        bytes
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn unpacked(bytes: &[u8], identities: &Identities) -> Result<Vec<u8>, String> {
        let mut text = Vec::new();
        let mut reader = unpack(Box::new(bytes), identities).map_err(|error| error.to_string())?;
        reader.read_to_end(&mut text).map_err(|error| error.to_string())?;
        Ok(text)
    }

    #[test]
    fn every_combination_round_trips_and_truncation_is_noticed() {
        let text: Vec<u8> = (0..20_000).flat_map(|number| format!("line {number}\n").into_bytes()).collect();
        let ((recipients, identities), none) = (key_pair(), Recipients::default());
        assert!(packed(&text, false, &none) == text);
        let both = packed(&text, true, &recipients);
        for bytes in [packed(&text, true, &none), packed(&text, false, &recipients), gzip(&both), both, gzip(&text)] {
            assert!(unpacked(&bytes, &identities).as_ref() == Ok(&text));
            for length in [40, bytes.len() / 2, bytes.len() - 1] {
                let error = unpacked(&bytes[..length], &identities).map(drop).unwrap_err();
                assert!(error.contains("truncated or corrupt"), "{error}");
            }
        }
    }

    #[test]
    fn missing_keys_and_unknown_layers_are_named() {
        let ((recipients, _), (_, other)) = (key_pair(), key_pair());
        let encrypted = packed(b"secret", false, &recipients);
        let endless = [&b"age-encryption.org/v1\n-> "[..], &[b'a'; 100_000]].concat();
        let nested = (0..5).fold(b"text".to_vec(), |bytes, _| gzip(&bytes));
        assert_eq!(unpacked(&encrypted, &Identities::default()), Err("it is encrypted with age".to_owned()));
        for (bytes, expected) in [
            (&encrypted[..], "none of the given private keys"),
            (&endless, "age header"),
            (&nested, "more than 4 layers"),
            (b"\xfd7zXZ\0rest", "xz -dc"),
        ] {
            assert!(unpacked(bytes, &other).unwrap_err().contains(expected), "{expected}");
        }
    }

    #[test]
    fn a_private_key_is_refused_as_a_recipient_and_never_quoted() {
        let secret = age::pq::Identity::generate().to_string();
        let error = Recipients::default().add(secret.expose_secret()).unwrap_err();
        assert!(error.contains("private key") && !error.contains("AGE-SECRET"), "{error}");
        assert!(Recipients::default().add("# nothing\n").is_err());
        assert!(Identities::default().add("age1abc").is_err());
    }
}
