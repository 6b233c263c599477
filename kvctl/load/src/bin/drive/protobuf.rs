//! The two kinds of protobuf fields that etcd's messages consist of: integers and byte strings.
//!
//! Generated code would copy every key and value that it decodes, and so take CPU time from etcd.

const INTEGER: u8 = 0;
const BYTES: u8 = 2;
/// A field's tag has the wire type in its low bits, and the field number above them.
const WIRE_TYPE_BITS: u8 = 3;
const WIRE_TYPE_MASK: u8 = 0b111;
/// Each byte of a varint holds seven bits of the value, and a flag that another byte follows.
const VARINT_DATA_BITS: u8 = 7;
const VARINT_DATA_MASK: u8 = 0x7F;
const VARINT_CONTINUES: u8 = 0x80;

/// Encodes a field's tag, and then `value` as a varint: seven bits a byte, with the high bit set on all but the last.
fn encode_field_header(number: u8, wire_type: u8, mut value: u64) -> Vec<u8> {
    let low_byte = |value: u64| value.to_le_bytes()[0];
    let tag = number << WIRE_TYPE_BITS | wire_type;
    let mut header = vec![tag];
    while value > u64::from(VARINT_DATA_MASK) {
        header.push(low_byte(value) | VARINT_CONTINUES);
        value >>= VARINT_DATA_BITS;
    }
    header.push(low_byte(value));
    header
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
        let number = tag >> WIRE_TYPE_BITS;
        let wire_type = tag & WIRE_TYPE_MASK;

        // A varint follows, with its lowest bits first. It is the integer itself, or the length of the byte string.
        let varint_last = rest.iter().position(|byte| byte & VARINT_CONTINUES == 0)?;
        let varint = rest.split_off(..=varint_last)?;
        let value =
            varint.iter().rev().fold(0, |value, byte| value << VARINT_DATA_BITS | u64::from(byte & VARINT_DATA_MASK));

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
