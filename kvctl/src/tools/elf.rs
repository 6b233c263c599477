//! Reads a binary's requirements: its CPU architecture and the newest glibc version that it references.
//!
//! The input is untrusted: a truncated or corrupt file is an error, never a panic. Like the loader, the parser reads
//! segments, because sections may be stripped. `binary_check` checks the requirements against machines.

use std::fmt;

use object::elf::{self, FileHeader64, ProgramHeader64, Vernaux, Verneed};
use object::read::elf::{Dyn, FileHeader, ProgramHeader};
use object::{LittleEndian as LE, ReadRef};

/// Maximum length of a symbol version name.
const MAX_VERSION_NAME_BYTES: u64 = 64;
/// The bytes of an ELF header that give its word size and its byte order (`EI_CLASS` and `EI_DATA`).
const CLASS_AND_BYTE_ORDER: std::ops::Range<usize> = 4..6;
const LITTLE_ENDIAN_64_BIT: [u8; 2] = [2, 1];

/// The platform requirements of an executable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BinaryRequirements {
    /// A script, which runs wherever its interpreter is installed.
    Script,
    /// A native binary.
    Binary {
        processor: Architecture,
        /// The minimum glibc version; `None` if the binary does not link glibc dynamically.
        glibc: Option<Glibc>,
    },
}

/// A CPU architecture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Architecture {
    X86_64,
    Aarch64,
    Other,
}

impl Architecture {
    /// Parses the output of `uname -m`.
    #[must_use]
    pub(crate) fn named(name: &str) -> Self {
        match name {
            "x86_64" => Self::X86_64,
            "aarch64" => Self::Aarch64,
            _ => Self::Other,
        }
    }
}

impl fmt::Display for Architecture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
            Self::Other => "another architecture",
        })
    }
}

/// A release of glibc.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Glibc(pub u32, pub u32);

impl Glibc {
    /// Parses a version such as `2.34`. `2.2.5` becomes 2.2.
    #[must_use]
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map(|number| number.parse().ok());
        Some(Self(numbers.next()??, numbers.next()??))
    }

    /// Returns the glibc release that introduced a symbol version.
    fn from_symbol_version(version: &str) -> Option<Self> {
        match version.strip_prefix("GLIBC_")? {
            // Relocations in a form that older loaders do not know.
            "ABI_DT_RELR" => Some(Self(2, 36)),
            release => Self::parse(release),
        }
    }
}

impl fmt::Display for Glibc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// A file cannot be parsed as an executable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ElfError {
    /// The file is neither ELF nor a script.
    #[error("it is neither a Linux executable nor a script")]
    Unknown,
    #[error("it is an object file or a core dump, not an executable")]
    NoProgram,
    /// The file is truncated, or has an offset that is out of bounds.
    #[error("it is truncated or corrupt")]
    Damaged,
}

/// Parses the requirements of an executable.
///
/// # Errors
/// See [`ElfError`].
pub(crate) fn read(bytes: &[u8]) -> Result<BinaryRequirements, ElfError> {
    if bytes.starts_with(b"#!") {
        return Ok(BinaryRequirements::Script);
    }
    if !bytes.starts_with(b"\x7fELF") {
        return Err(ElfError::Unknown);
    }
    // All supported architectures are 64-bit and little-endian.
    if bytes.get(CLASS_AND_BYTE_ORDER).ok_or(ElfError::Damaged)? != LITTLE_ENDIAN_64_BIT {
        return Ok(BinaryRequirements::Binary { processor: Architecture::Other, glibc: None });
    }
    let header = FileHeader64::<LE>::parse(bytes).map_err(corruption_error)?;
    if !matches!(header.e_type(LE), elf::ET_EXEC | elf::ET_DYN) {
        return Err(ElfError::NoProgram);
    }
    let processor = match header.e_machine(LE) {
        elf::EM_X86_64 => Architecture::X86_64,
        elf::EM_AARCH64 => Architecture::Aarch64,
        _ => Architecture::Other,
    };
    let segments = header.program_headers(LE, bytes).map_err(corruption_error)?;
    Ok(BinaryRequirements::Binary { processor, glibc: required_glibc(bytes, segments)? })
}

fn corruption_error<E>(_: E) -> ElfError {
    ElfError::Damaged
}

/// Returns the newest glibc version that the binary requires, and checks that every segment lies within the file.
fn required_glibc(bytes: &[u8], segments: &[ProgramHeader64<LE>]) -> Result<Option<Glibc>, ElfError> {
    let mut dynamic_section = None;
    for segment in segments {
        let _within_file = segment.data(LE, bytes).map_err(corruption_error)?;
        dynamic_section = dynamic_section.or(segment.dynamic(LE, bytes).map_err(corruption_error)?);
    }

    let address_of = |tag| {
        let mut entries = dynamic_section?.iter().take_while(|entry| entry.d_tag(LE) != elf::DT_NULL);
        Some(entries.find(|entry| entry.d_tag(LE) == tag)?.d_val(LE))
    };
    let data_at = |address| data_at_virtual_address(bytes, segments, address);

    // `DT_VERNEED` points to the required symbol versions, and `DT_STRTAB` to the string table with their names.
    let Some(versions_address) = address_of(elf::DT_VERNEED) else { return Ok(None) };
    let versions = data_at(versions_address).ok_or(ElfError::Damaged)?;
    let names = address_of(elf::DT_STRTAB).and_then(data_at).ok_or(ElfError::Damaged)?;
    newest_glibc(versions, names).map_err(corruption_error)
}

/// Returns the bytes of the file that are loaded at `address`, up to the end of their segment.
fn data_at_virtual_address<'a>(bytes: &'a [u8], segments: &[ProgramHeader64<LE>], address: u64) -> Option<&'a [u8]> {
    let mut loaded_segments = segments.iter().filter(|segment| segment.p_type(LE) == elf::PT_LOAD);
    loaded_segments.find_map(|segment| {
        let offset = usize::try_from(address.checked_sub(segment.p_vaddr(LE))?).ok()?;
        let segment_data = segment.data(LE, bytes).ok()?;
        segment_data.get(offset..).filter(|rest| !rest.is_empty())
    })
}

/// Reads the NUL-terminated name at offset `start` of a string table.
fn read_version_name(names: &[u8], start: u64) -> Result<&str, ()> {
    let end = (start + MAX_VERSION_NAME_BYTES).min(names.len() as u64);
    let name = names.read_bytes_at_until(start..end, b'\0')?;
    str::from_utf8(name).map_err(drop)
}

/// Returns the newest glibc among the required symbol versions, or an error if the tables are corrupt.
///
/// `versions` is a list of libraries (`Verneed`), each with a list of versions (`Vernaux`), linked by relative offsets.
/// The `object` crate has an iterator for them only if the file has sections.
fn newest_glibc(versions: &[u8], names: &[u8]) -> Result<Option<Glibc>, ()> {
    let mut newest = None;
    let mut library_offset = 0;
    // The loop terminates, because each step advances the offset.
    loop {
        let library: &Verneed<LE> = versions.read_at(library_offset)?;
        let mut version_offset = library_offset + u64::from(library.vn_aux.get(LE));
        for _ in 0..library.vn_cnt.get(LE) {
            let version: &Vernaux<LE> = versions.read_at(version_offset)?;
            // The loader runs the binary even if a weak version is missing.
            let is_weak = version.vna_flags.get(LE).0 & elf::VER_FLG_WEAK.0 != 0;
            if !is_weak {
                let name = read_version_name(names, u64::from(version.vna_name.get(LE)))?;
                newest = newest.max(Glibc::from_symbol_version(name));
            }
            version_offset += u64::from(version.vna_next.get(LE));
        }
        match library.vn_next.get(LE) {
            0 => return Ok(newest),
            next => library_offset += u64::from(next),
        }
    }
}

#[cfg(test)]
#[path = "elf_tests.rs"]
pub(crate) mod tests;
