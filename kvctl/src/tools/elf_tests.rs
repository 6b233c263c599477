//! Tests with synthetic ELF files, truncated and corrupted at any offset, and with one real binary.

use proptest::prelude::*;

use super::*;

/// The offset of the synthetic file's string table. Virtual addresses are one page above file offsets.
const NAMES_AT: u64 = 512;
const LOADED_AT: u64 = 0x1000;
/// ELF segment types.
const LOAD: u32 = 1;
const DYNAMIC: u32 = 2;
/// Dynamic section tags: the string table and the required library versions.
const NAMES: u64 = 5;
const VERSIONS: u64 = 0x6fff_fffe;
/// The flag of an optional version requirement.
const WEAK: u16 = 2;

/// Builds a minimal ELF file for an architecture, with the given `(name, flags)` version requirements.
pub(crate) fn synthetic_elf(processor: u16, versions: &[(&str, u16)]) -> Vec<u8> {
    let mut bytes = vec![0; 1024];
    let mut put = |at: u64, value: &[u8]| {
        let at = usize::try_from(at).expect("small");
        bytes[at..at + value.len()].copy_from_slice(value);
    };
    put(0, b"\x7fELF\x02\x01\x01");
    put(16, &3_u16.to_le_bytes());
    put(18, &processor.to_le_bytes());
    put(32, &64_u64.to_le_bytes());
    put(54, &56_u16.to_le_bytes());
    put(56, &2_u16.to_le_bytes());
    for (at, kind, offset, size) in [(64, LOAD, 0, 1024_u64), (120, DYNAMIC, 176, 48)] {
        put(at, &kind.to_le_bytes());
        put(at + 8, &u64::to_le_bytes(offset));
        put(at + 16, &u64::to_le_bytes(offset + LOADED_AT));
        put(at + 32, &size.to_le_bytes());
    }
    if !versions.is_empty() {
        for (at, value) in [(176, NAMES), (184, NAMES_AT + LOADED_AT), (192, VERSIONS), (200, 224 + LOADED_AT)] {
            put(at, &value.to_le_bytes());
        }
    }
    // One library, then its versions one after the other.
    put(226, &u16::try_from(versions.len()).expect("few").to_le_bytes());
    put(232, &16_u32.to_le_bytes());
    let mut name_at = 0;
    for (at, (name, flags)) in (240_u64..).step_by(16).zip(versions) {
        put(at + 4, &flags.to_le_bytes());
        put(at + 8, &u32::to_le_bytes(name_at));
        put(at + 12, &16_u32.to_le_bytes());
        put(NAMES_AT + u64::from(name_at), name.as_bytes());
        name_at += u32::try_from(name.len()).expect("short") + 1;
    }
    bytes
}

#[test]
fn reads_architecture_and_glibc() {
    let check =
        |bytes: &[u8], processor, glibc| assert_eq!(read(bytes), Ok(BinaryRequirements::Binary { processor, glibc }));
    let x86 = |versions: &[(&str, u16)]| synthetic_elf(62, versions);
    check(&x86(&[]), Architecture::X86_64, None);
    check(&x86(&[("GLIBC_2.2.5", 0)]), Architecture::X86_64, Some(Glibc(2, 2)));
    check(&x86(&[("GLIBC_2.34", 0), ("GLIBC_2.9", 0), ("GCC_3.0", 0)]), Architecture::X86_64, Some(Glibc(2, 34)));
    check(&x86(&[("GLIBC_2.34", 0), ("GLIBC_2.39", WEAK)]), Architecture::X86_64, Some(Glibc(2, 34)));
    check(&x86(&[("GLIBC_2.34", 0), ("GLIBC_ABI_DT_RELR", 0)]), Architecture::X86_64, Some(Glibc(2, 36)));
    check(&x86(&[("GCC_3.0", 0), ("GLIBC_PRIVATE", 0)]), Architecture::X86_64, None);
    check(&synthetic_elf(183, &[("GLIBC_2.17", 0)]), Architecture::Aarch64, Some(Glibc(2, 17)));
    check(&synthetic_elf(243, &[]), Architecture::Other, None);
    check(b"\x7fELF\x01\x01\x01 of 32 bits", Architecture::Other, None);
    assert_eq!(read(b"#!/bin/sh\nexit 0\n"), Ok(BinaryRequirements::Script));
}

#[test]
fn classifies_invalid_files() {
    let check = |bytes: &[u8], expected| assert_eq!(read(bytes), Err(expected));
    check(b"", ElfError::Unknown);
    check(b"\xcf\xfa\xed\xfe of another system", ElfError::Unknown);
    check(b"\x7fELF", ElfError::Damaged);
    let mut object = synthetic_elf(62, &[]);
    object[16] = 1;
    check(&object, ElfError::NoProgram);
}

#[test]
fn rejects_truncation_at_any_length() {
    let whole = synthetic_elf(62, &[("GLIBC_2.34", 0)]);
    for length in 4..whole.len() {
        assert_eq!(read(&whole[..length]), Err(ElfError::Damaged), "after {length} bytes");
    }
}

#[test]
fn test_binary_matches_host_architecture() {
    let own = std::fs::read(std::env::current_exe().expect("this test")).expect("it runs");
    let Ok(BinaryRequirements::Binary { processor, .. }) = read(&own) else { panic!("{:?}", read(&own)) };
    assert_eq!(processor, Architecture::named(std::env::consts::ARCH));
}

proptest! {
    #[test]
    fn corruption_never_panics(changes in prop::collection::vec((0_usize..1024, any::<u8>()), 1..8)) {
        let mut bytes = synthetic_elf(62, &[("GLIBC_2.34", 0), ("GLIBC_2.9", 0)]);
        for (at, byte) in changes {
            bytes[at] = byte;
        }
        // Any result is acceptable, as long as there is no panic.
        let _any = read(&bytes);
    }
}
