//! Binary data in template strings.
//!
//! A Go string holds any bytes, but the engine's holds only UTF-8. Each invalid byte is therefore encoded as one of the last 128 code
//! points, which are reserved for private use. They are converted back only in a rendering that has read binary data.

use crate::lookup::{has_binary, mark_binary};

/// Byte `b` is encoded as the code point `BASE + b`.
const BASE: u32 = 0x10_FF00;

/// The raw byte that `c` encodes, if it is an escape character and this rendering has read binary data.
pub(crate) fn escaped_byte(c: char) -> Option<u8> {
    u8::try_from(u32::from(c).checked_sub(BASE)?).ok().filter(|byte| !byte.is_ascii() && has_binary())
}

pub(crate) fn to_text(bytes: &[u8]) -> String {
    let escape = |byte: u8| char::from_u32(BASE + u32::from(byte)).inspect(|_| mark_binary());
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if u32::from(c) < BASE { text.push(c) } else { text.extend(c.to_string().bytes().filter_map(escape)) }
        }
        text.extend(chunk.invalid().iter().copied().filter_map(escape));
    }
    text
}

pub(crate) fn from_text(text: &str) -> Vec<u8> {
    if !has_binary() {
        return text.into();
    }
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match escaped_byte(c) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}
