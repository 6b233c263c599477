//! The two kinds of protobuf fields that etcd's messages consist of: integers and byte strings.
//!
//! Generated code would copy every key and value that it decodes, and so take CPU time from etcd.

const INTEGER: u8 = 0;
const BYTES: u8 = 2;

/// Encodes a field's tag, and then `value` as a varint: seven bits a byte, with the high bit set on all but the last.
fn encode_field_header(number: u8, kind: u8, mut value: u64) -> Vec<u8> {
    let mut head = vec![number << 3 | kind];
    while value >= 0x80 {
        head.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    head.push(value.to_le_bytes()[0]);
    head
}

pub(crate) fn encode_integer_field(number: u8, value: u64) -> Vec<u8> {
    encode_field_header(number, INTEGER, value)
}

pub(crate) fn encode_bytes_field(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&encode_field_header(number, BYTES, bytes.len() as u64), bytes].concat()
}

struct ProtobufField<'a> {
    number: u8,
    /// The integer, or the length of `bytes`.
    value: u64,
    bytes: &'a [u8],
}

/// Returns the fields of a message. Ends early at a malformed one.
fn parse(mut rest: &[u8]) -> impl Iterator<Item = ProtobufField<'_>> {
    std::iter::from_fn(move || {
        let tag = *rest.split_off_first()?;
        let number = tag >> 3;
        let wire_type = tag & 7;

        let varint_last = rest.iter().position(|byte| *byte < 0x80)?;
        let varint = rest.split_off(..=varint_last)?;
        let value = varint.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7F));

        let length = if wire_type == BYTES { usize::try_from(value).ok()? } else { 0 };
        Some(ProtobufField { number, value, bytes: rest.split_off(..length)? })
    })
}

pub(crate) fn bytes_fields(message: &[u8], number: u8) -> impl Iterator<Item = &[u8]> {
    parse(message).filter(move |field| field.number == number).map(|field| field.bytes)
}

pub(crate) fn first_bytes_field(message: &[u8], number: u8) -> Option<&[u8]> {
    bytes_fields(message, number).next()
}

/// Returns the integer field with this number, or zero if it is absent.
pub(crate) fn decode_integer_field(message: &[u8], number: u8) -> u64 {
    parse(message).find(|field| field.number == number).map_or(0, |field| field.value)
}
