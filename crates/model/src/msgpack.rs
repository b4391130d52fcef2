//! MessagePack, as rmp-serde writes it with field names: an encoder, and a compact deserializer.
//!
//! rmp-serde's own deserializer instantiates its whole parser for every visitor, and every struct a second time for byte strings. Here the
//! parser is not generic, and each type instantiates only the visitor methods that it needs.

mod pack;

pub use pack::{EncodeError, pack, pack_array_header, pack_compact, to_stored, to_vec};

use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, Expected, Unexpected, Visitor};

/// The nesting limit. JSON input is limited to 128 levels, so stored values stay well below it.
const MAX_DEPTH: u16 = 512;
const NIL: u8 = 0xc0;

/// The input is corrupt or of the wrong type.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(Box<str>);

impl de::Error for Error {
    #[cold]
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self(message.to_string().into())
    }
}

#[cold]
fn error(message: &str) -> Error {
    Error(message.into())
}

fn truncated() -> Error {
    error("unexpected end of input")
}

/// Reads the first value of `bytes`.
///
/// # Errors
/// When the input is truncated, damaged, too deeply nested or of another type.
pub fn from_slice<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    T::deserialize(&mut Reader::new(bytes))
}

/// Like [`from_slice`], for input that a server wrote; see [`Reader::stored`].
///
/// # Errors
/// As [`from_slice`].
pub fn from_stored<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    T::deserialize(&mut Reader::stored(bytes))
}

/// A scalar, or the header of a container.
#[derive(Clone, Copy)]
enum Token<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de [u8]),
    /// The header of a byte string with this length. Its bytes follow in the input.
    Binary(usize),
    Array(usize),
    Map(usize),
}

impl Token<'_> {
    #[cold]
    fn mismatch(self, expected: &dyn Expected) -> Error {
        let found = match self {
            Token::Nil => Unexpected::Unit,
            Token::Bool(value) => Unexpected::Bool(value),
            Token::Unsigned(value) => Unexpected::Unsigned(value),
            Token::Signed(value) => Unexpected::Signed(value),
            Token::Float(value) => Unexpected::Float(value),
            Token::Text(_) => Unexpected::Other("string"),
            Token::Binary(_) => Unexpected::Other("bytes"),
            Token::Array(_) => Unexpected::Seq,
            Token::Map(_) => Unexpected::Map,
        };
        de::Error::invalid_type(found, expected)
    }
}

/// A deserializer for consecutive values.
pub struct Reader<'de> {
    rest: &'de [u8],
    depth: u16,
    /// A byte string is being read as a sequence of numbers.
    in_binary: bool,
    accepts_packed: bool,
}

impl<'de> Reader<'de> {
    /// Starts at the beginning of `bytes`.
    pub fn new(bytes: &'de [u8]) -> Self {
        Self { rest: bytes, depth: 0, in_binary: false, accepts_packed: false }
    }

    /// A reader that takes the bytes of [`Packed`](crate::Packed) values unchecked. Only for Raft logs and snapshots, never for input from
    /// users or nodes.
    pub fn stored(bytes: &'de [u8]) -> Self {
        Self { accepts_packed: true, ..Self::new(bytes) }
    }

    fn take(&mut self, count: usize) -> Result<&'de [u8], Error> {
        self.rest.split_off(..count).ok_or_else(truncated)
    }

    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a length prefix of `width` bytes. Rejects a length beyond the remaining input, since each element takes at least one byte.
    /// This bounds what callers allocate.
    fn length(&mut self, width: usize) -> Result<usize, Error> {
        let length = self.take(width)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        if length > self.rest.len() { Err(truncated()) } else { Ok(length) }
    }

    fn token(&mut self) -> Result<Token<'de>, Error> {
        let [marker] = self.take_array()?;
        Ok(match marker {
            _ if self.in_binary => Token::Unsigned(marker.into()),
            0x00..=0x7f => Token::Unsigned(marker.into()),
            0x80..=0x8f => Token::Map((marker & 0x0f).into()),
            0x90..=0x9f => Token::Array((marker & 0x0f).into()),
            0xa0..=0xbf => Token::Text(self.take((marker & 0x1f).into())?),
            NIL => Token::Nil,
            0xc2 | 0xc3 => Token::Bool(marker == 0xc3),
            0xc4..=0xc6 => Token::Binary(self.length(1 << (marker - 0xc4))?),
            0xca => Token::Float(f32::from_be_bytes(self.take_array()?).into()),
            0xcb => Token::Float(f64::from_be_bytes(self.take_array()?)),
            0xcc => Token::Unsigned(u8::from_be_bytes(self.take_array()?).into()),
            0xcd => Token::Unsigned(u16::from_be_bytes(self.take_array()?).into()),
            0xce => Token::Unsigned(u32::from_be_bytes(self.take_array()?).into()),
            0xcf => Token::Unsigned(u64::from_be_bytes(self.take_array()?)),
            0xd0 => Token::Signed(i8::from_be_bytes(self.take_array()?).into()),
            0xd1 => Token::Signed(i16::from_be_bytes(self.take_array()?).into()),
            0xd2 => Token::Signed(i32::from_be_bytes(self.take_array()?).into()),
            0xd3 => Token::Signed(i64::from_be_bytes(self.take_array()?)),
            0xd9..=0xdb => Token::Text(self.length(1 << (marker - 0xd9)).and_then(|length| self.take(length))?),
            0xdc | 0xdd => Token::Array(self.length(2 << (marker - 0xdc))?),
            0xde | 0xdf => Token::Map(self.length(2 << (marker - 0xde))?),
            0xe0..=0xff => Token::Signed(marker.cast_signed().into()),
            0xc1 | 0xc7..=0xc9 | 0xd4..=0xd8 => return Err(error("unsupported MessagePack marker")),
        })
    }

    fn bytes(&mut self, expected: &dyn Expected) -> Result<&'de [u8], Error> {
        match self.token()? {
            Token::Text(bytes) => Ok(bytes),
            Token::Binary(length) => self.take(length),
            other => Err(other.mismatch(expected)),
        }
    }

    fn text(&mut self, expected: &dyn Expected) -> Result<&'de str, Error> {
        utf8(self.bytes(expected)?)
    }

    /// The name of a field or variant. Names are most of the input, and are much quicker to check as ASCII than as UTF-8.
    fn name(&mut self, expected: &dyn Expected) -> Result<&'de [u8], Error> {
        let name = self.bytes(expected)?;
        if name.is_ascii() { Ok(name) } else { utf8(name).map(str::as_bytes) }
    }

    fn int128_bytes(&mut self) -> Result<[u8; 16], Error> {
        self.bytes(&"a 128-bit integer")?.try_into().map_err(|_| error("expected 16 bytes"))
    }

    fn skip(&mut self) -> Result<(), Error> {
        let mut remaining: usize = 1;
        while remaining > 0 {
            remaining = (remaining - 1).saturating_add(match self.token()? {
                Token::Array(length) => length,
                Token::Map(length) => 2 * length,
                Token::Binary(length) => self.take(length).map(|_| 0)?,
                _ => 0,
            });
        }
        Ok(())
    }

    fn is_at_map(&self) -> bool {
        matches!(self.rest, [0x80..=0x8f | 0xde | 0xdf, ..])
    }

    fn enter(&mut self, remaining: usize) -> Result<Items<'_, 'de>, Error> {
        if self.depth == MAX_DEPTH {
            return Err(error("depth limit exceeded"));
        }
        self.depth += 1;
        Ok(Items { reader: self, remaining })
    }

    fn sequence(&mut self, expected: &dyn Expected) -> Result<Items<'_, 'de>, Error> {
        let token = self.token()?;
        let (Token::Array(length) | Token::Binary(length)) = token else { return Err(token.mismatch(expected)) };
        self.in_binary = matches!(token, Token::Binary(_));
        self.enter(length)
    }

    fn map(&mut self, expected: &dyn Expected) -> Result<Items<'_, 'de>, Error> {
        match self.token()? {
            Token::Map(length) => self.enter(length),
            other => Err(other.mismatch(expected)),
        }
    }

    /// Starts reading an enum variant, which is encoded as its name, or as a map from its name to its content.
    fn variant(&mut self) -> Result<Items<'_, 'de>, Error> {
        if self.is_at_map() { self.map(&"an enum").and_then(Items::single) } else { self.enter(0) }
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, Error> {
    str::from_utf8(bytes).map_err(|_| error("a string is not UTF-8"))
}

/// Defines `Deserializer` methods that delegate to another method.
macro_rules! forward {
    ($($method:ident($($argument:ty),*) => $target:ident,)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value, Error> {
            self.$target(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.token()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(value) => visitor.visit_u64(value),
            Token::Signed(value) => visitor.visit_i64(value),
            Token::Float(value) => visitor.visit_f64(value),
            Token::Text(bytes) => visitor.visit_borrowed_str(utf8(bytes)?),
            Token::Binary(length) => visitor.visit_borrowed_bytes(self.take(length)?),
            Token::Array(length) => self.enter(length)?.read(|items| visitor.visit_seq(items)),
            Token::Map(length) => self.enter(length)?.read(|items| visitor.visit_map(items)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let text = self.text(&visitor)?;
        visitor.visit_borrowed_str(text)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let name = self.name(&visitor)?;
        visitor.visit_borrowed_bytes(name)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let [NIL, rest @ ..] = self.rest else { return visitor.visit_some(self) };
        self.rest = rest;
        visitor.visit_none()
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.sequence(&visitor)?.read(|items| visitor.visit_seq(items))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.map(&visitor)?.read(|items| visitor.visit_map(items))
    }

    /// Not inlined, so that crates share its instantiations.
    #[inline(never)]
    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        let is_map = self.is_at_map();
        let items = if is_map { self.map(&visitor) } else { self.sequence(&visitor) };
        items?.read(|items| if is_map { visitor.visit_map(items) } else { visitor.visit_seq(items) })
    }

    #[inline(never)]
    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.variant()?.read(|items| visitor.visit_enum(items))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &str, visitor: V) -> Result<V::Value, Error> {
        if name == crate::packed::NAME && self.accepts_packed && matches!(self.rest, [0xc4..=0xc6, ..]) {
            let bytes = self.bytes(&visitor)?;
            return visitor.visit_bytes(bytes);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        match self.token()? {
            Token::Nil | Token::Array(0) => visitor.visit_unit(),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.skip()?;
        visitor.visit_unit()
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u128(u128::from_be_bytes(self.int128_bytes()?))
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i128(i128::from_be_bytes(self.int128_bytes()?))
    }

    forward! {
        deserialize_char() => deserialize_str,
        deserialize_string() => deserialize_str,
        deserialize_tuple(usize) => deserialize_seq,
        deserialize_tuple_struct(&str, usize) => deserialize_seq,
    }

    serde::forward_to_deserialize_any! { bool u8 u16 u32 u64 i8 i16 i32 i64 f32 f64 bytes byte_buf unit }
}

/// The unread elements of a sequence, entries of a map, or content of a variant.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    remaining: usize,
}

impl<'de> Items<'_, 'de> {
    fn read<T>(mut self, visit: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let mut result = visit(&mut self);
        self.reader.depth -= 1;
        self.reader.in_binary = false;
        if self.remaining > 0 && result.is_ok() {
            result = Err(error("more elements than expected"));
        }
        result
    }

    fn single(self) -> Result<Self, Error> {
        if self.remaining == 1 { Ok(self) } else { Err(error("expected a map with one variant")) }
    }

    fn content(&mut self) -> Result<&mut Reader<'de>, Error> {
        self.remaining = self.remaining.checked_sub(1).ok_or_else(|| error("a variant lacks its content"))?;
        Ok(self.reader)
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.remaining == 0 {
            return Ok(None);
        }
        self.remaining -= 1;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.remaining)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }
}

impl<'de> de::EnumAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.remaining == 0 { Ok(()) } else { <()>::deserialize(self.content()?) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_seq(visitor)
    }

    #[inline(never)]
    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_struct("", fields, visitor)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::{MAX_DEPTH, NIL, from_slice};
    use proptest::prelude::*;
    use serde::{Deserialize, Serialize, de::IgnoredAny};
    use serde_json::{Value, json};
    use std::{collections::BTreeMap, net::SocketAddr};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Option<i64>),
        Tuple(u64, f32, char, i128, ()),
        Struct { map: BTreeMap<usize, bool>, any: Value, address: SocketAddr },
    }

    fn shapes(number: i64, length: usize) -> Vec<Shape> {
        let any = json!({"text": "é".repeat(length), "list": vec![number; length], "float": 0.1, "null": null});
        vec![
            Shape::Unit,
            Shape::Newtype(None),
            Shape::Newtype(Some(number)),
            Shape::Tuple(number.cast_unsigned(), 0.1, 'é', number.into(), ()),
            Shape::Struct { map: (0..length).map(|key| (key, key > 1)).collect(), any, address: "[::1]:80".parse().unwrap() },
        ]
    }

    #[test]
    fn reads_and_skips_all_integer_and_length_widths() {
        let numbers = (0..64).flat_map(|shift| [(i64::MAX >> shift, 1), (i64::MIN >> shift, 0)]);
        for (number, length) in numbers.chain([15, 16, 128, 65_536].map(|length| (0, length))) {
            let value = (shapes(number, length), 7);
            for bytes in [rmp_serde::to_vec_named(&value).unwrap(), rmp_serde::to_vec(&value).unwrap()] {
                assert_eq!(from_slice::<(Vec<Shape>, u8)>(&bytes).unwrap(), value);
                assert_eq!(from_slice::<(IgnoredAny, u8)>(&bytes).unwrap().1, 7);
            }
        }
        assert_eq!(from_slice::<(Vec<u8>, i8)>(&[0x92, 0xc4, 2, NIL, 0xff, 0xff]).unwrap(), (vec![NIL, 0xff], -1));
    }

    #[test]
    fn truncated_oversized_and_deep_input_is_refused() {
        let bytes = rmp_serde::to_vec_named(&shapes(-70_000, 20)).unwrap();
        assert!((0..bytes.len()).all(|end| from_slice::<Vec<Shape>>(&bytes[..end]).is_err()));
        assert!(from_slice::<Vec<u8>>(&[0xdd, 0xff, 0xff, 0xff, 0xff]).is_err());
        assert!(from_slice::<(u8,)>(&[0x92, 1, 2]).is_err());
        let nested = |depth: u16| from_slice::<Value>(&[vec![0x91; depth.into()], vec![NIL]].concat());
        assert!(nested(MAX_DEPTH).is_ok() && nested(MAX_DEPTH + 1).is_err());
    }

    proptest! {
        #[test]
        fn corrupt_input_is_rejected_or_decodes_like_rmp_serde(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let mut bytes = rmp_serde::to_vec_named(&shapes(300, 3)).unwrap();
            *at.get_mut(&mut bytes) = byte;
            if let Ok(read) = from_slice::<Vec<Shape>>(&bytes) {
                prop_assert_eq!(format!("{read:?}"), format!("{:?}", rmp_serde::from_slice::<Vec<Shape>>(&bytes).unwrap()));
            }
        }
    }
}
