//! A MessagePack serializer with field names. It produces the same bytes as rmp-serde, but need not decode [`Packed`](crate::Packed)
//! values, which matters because every row is hashed in this form.
//!
//! Snapshot rows use a compact mode that omits empty fields, which most fields are. Every build can read such rows, because the model's
//! types have a default for each field.

use serde::ser::{
    Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple, SerializeTupleStruct,
    SerializeTupleVariant, Serializer,
};

/// A value refused to be serialized.
#[derive(Debug, thiserror::Error)]
#[error("a value cannot be encoded as MessagePack")]
pub struct EncodeError;

impl serde::ser::Error for EncodeError {
    fn custom<T: std::fmt::Display>(_: T) -> Self {
        Self
    }
}

type Error = EncodeError;

const INVARIANT: &str = "invariant: the model's types encode, and writing to memory does not fail";

/// Encodes the value with all its fields.
///
/// # Errors
/// If its `Serialize` implementation fails.
pub fn to_vec(value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::new();
    value.serialize(&mut Packer::new(&mut bytes)).map(|_| bytes)
}

/// Like [`to_vec`], but leaves [`Packed`](crate::Packed) values compressed. Only [`from_stored`](super::from_stored) reads the result.
///
/// # Errors
/// As [`to_vec`].
pub fn to_stored(value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::new();
    value.serialize(&mut Packer { keeps_packed: true, ..Packer::new(&mut bytes) }).map(|_| bytes)
}

/// Appends a value of the model with all its fields.
pub fn pack(value: &(impl Serialize + ?Sized), into: &mut Vec<u8>) {
    value.serialize(&mut Packer::new(into)).expect(INVARIANT);
}

/// Like [`to_stored`], but appends, and omits empty fields and fields named `skip_field`. Only for the model's `wire!` types, in which every
/// omitted value is the field's default.
pub fn pack_compact(value: &(impl Serialize + ?Sized), skip_field: &'static str, into: &mut Vec<u8>) {
    value.serialize(&mut Packer { is_compact: true, keeps_packed: true, skip_field, ..Packer::new(into) }).expect(INVARIANT);
}

/// Appends the header of an array with `count` elements.
pub fn pack_array_header(count: usize, into: &mut Vec<u8>) {
    put_count(into, ARRAY, count);
}

struct Packer<'a> {
    into: &'a mut Vec<u8>,
    is_compact: bool,
    keeps_packed: bool,
    /// The next byte string is a packed value, which is to be expanded.
    expands_next: bool,
    skip_field: &'static str,
}

/// Whether the value is nil, zero or empty, so that a compact row can omit it.
type IsEmpty = bool;

/// The markers of a container type: the fix form (count below 16), and the forms with a 16-bit and a 32-bit count.
type Container = (u8, u8, u8);
const MAP: Container = (0x80, 0xde, 0xdf);
const ARRAY: Container = (0x90, 0xdc, 0xdd);

fn put<const N: usize>(into: &mut Vec<u8>, marker: u8, number: [u8; N]) {
    into.push(marker);
    into.extend_from_slice(&number);
}

#[allow(clippy::cast_possible_truncation, reason = "each match arm's range guarantees that the value fits")]
fn put_count(into: &mut Vec<u8>, (fix, marker16, marker32): Container, count: usize) {
    match count {
        0..16 => into.push(fix | count as u8),
        16..0x1_0000 => put(into, marker16, (count as u16).to_be_bytes()),
        _ => put(into, marker32, (count as u32).to_be_bytes()),
    }
}

#[allow(clippy::cast_possible_truncation, reason = "each match arm's range guarantees that the value fits")]
fn put_unsigned(into: &mut Vec<u8>, n: u64) {
    match n {
        0..0x80 => into.push(n as u8),
        0x80..0x100 => put(into, 0xcc, [n as u8]),
        0x100..0x1_0000 => put(into, 0xcd, (n as u16).to_be_bytes()),
        0x1_0000..0x1_0000_0000 => put(into, 0xce, (n as u32).to_be_bytes()),
        _ => put(into, 0xcf, n.to_be_bytes()),
    }
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "each match arm's range guarantees that the value fits")]
fn put_signed(into: &mut Vec<u8>, n: i64) {
    match n {
        0.. => put_unsigned(into, n as u64),
        -0x20.. => into.push(n as u8),
        -0x80.. => put(into, 0xd0, [n as u8]),
        -0x8000.. => put(into, 0xd1, (n as i16).to_be_bytes()),
        -0x8000_0000.. => put(into, 0xd2, (n as i32).to_be_bytes()),
        _ => put(into, 0xd3, n.to_be_bytes()),
    }
}

#[allow(clippy::cast_possible_truncation, reason = "each match arm's range guarantees that the value fits")]
fn put_str(into: &mut Vec<u8>, text: &str) {
    match text.len() {
        length @ 0..32 => into.push(0xa0 | length as u8),
        length @ 32..0x100 => put(into, 0xd9, [length as u8]),
        length @ 0x100..0x1_0000 => put(into, 0xda, (length as u16).to_be_bytes()),
        length => put(into, 0xdb, (length as u32).to_be_bytes()),
    }
    into.extend_from_slice(text.as_bytes());
}

#[allow(clippy::cast_possible_truncation, reason = "each match arm's range guarantees that the value fits")]
fn put_bytes(into: &mut Vec<u8>, bytes: &[u8]) {
    match bytes.len() {
        length @ 0..0x100 => put(into, 0xc4, [length as u8]),
        length @ 0x100..0x1_0000 => put(into, 0xc5, (length as u16).to_be_bytes()),
        length => put(into, 0xc6, (length as u32).to_be_bytes()),
    }
    into.extend_from_slice(bytes);
}

/// Serializes the elements of an array, map or struct.
struct Compound<'a, 'b> {
    packer: &'a mut Packer<'b>,
    /// Where to insert the header, if the count is only known at the end.
    deferred_header: Option<(usize, Container)>,
    count: usize,
}

impl Compound<'_, '_> {
    fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        self.count += 1;
        value.serialize(&mut *self.packer).map(drop)
    }

    fn field(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let is_compact = self.packer.is_compact;
        if is_compact && name == self.packer.skip_field {
            return Ok(());
        }
        let before = self.packer.into.len();
        put_str(self.packer.into, name);
        if value.serialize(&mut *self.packer)? && is_compact {
            self.packer.into.truncate(before);
        } else {
            self.count += 1;
        }
        Ok(())
    }

    fn close(self) -> Result<IsEmpty, Error> {
        if let Some((at, container)) = self.deferred_header {
            let end = self.packer.into.len();
            put_count(self.packer.into, container, self.count);
            let header_len = self.packer.into.len() - end;
            self.packer.into.get_mut(at..).unwrap_or_default().rotate_right(header_len);
        }
        Ok(self.count == 0)
    }
}

/// Serializes the fields of a tuple or struct variant. None are omitted.
struct Variant<'a, 'b>(Compound<'a, 'b>);

macro_rules! impl_compound {
    ($($kind:ident for $of:ident: $method:ident($($name:ident)?) => $does:ident),*) => {$(
        impl $kind for $of<'_, '_> {
            type Ok = IsEmpty;
            type Error = Error;
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error> {
                self.$does($($name,)? value)
            }
            fn end(self) -> Result<IsEmpty, Error> {
                self.close()
            }
        }
    )*};
}

impl_compound!(
    SerializeSeq for Compound: serialize_element() => value,
    SerializeTuple for Compound: serialize_element() => value,
    SerializeTupleStruct for Compound: serialize_field() => value,
    SerializeStruct for Compound: serialize_field(name) => field,
    SerializeTupleVariant for Variant: serialize_field() => value,
    SerializeStructVariant for Variant: serialize_field(name) => field
);

impl SerializeMap for Compound<'_, '_> {
    type Ok = IsEmpty;
    type Error = Error;
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        key.serialize(&mut *self.packer).map(drop)
    }
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.value(value)
    }
    fn end(self) -> Result<IsEmpty, Error> {
        self.close()
    }
}

impl Variant<'_, '_> {
    fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        self.0.value(value)
    }
    fn field(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        put_str(self.0.packer.into, name);
        self.0.value(value)
    }
    fn close(self) -> Result<IsEmpty, Error> {
        self.0.close().map(|_| false)
    }
}

impl<'a, 'b> Packer<'b> {
    fn new(into: &'b mut Vec<u8>) -> Self {
        Self { into, is_compact: false, keeps_packed: false, expands_next: false, skip_field: "" }
    }

    /// Starts an array or map. `count` is its length, if known.
    fn open(&'a mut self, container: Container, count: Option<usize>) -> Compound<'a, 'b> {
        let deferred_header = count.is_none().then_some((self.into.len(), container));
        if let Some(count) = count {
            put_count(self.into, container, count);
        }
        Compound { packer: self, deferred_header, count: 0 }
    }

    /// Starts an enum variant, which is encoded as a map with one entry.
    fn variant(&mut self, variant: &str) {
        put_count(self.into, MAP, 1);
        put_str(self.into, variant);
    }
}

macro_rules! numbers {
    ($($method:ident $from:ty => $put:ident),*) => {$(
        fn $method(self, n: $from) -> Result<IsEmpty, Error> {
            $put(self.into, n.into());
            Ok(n == 0)
        }
    )*};
}

impl<'a, 'b> Serializer for &'a mut Packer<'b> {
    type Ok = IsEmpty;
    type Error = Error;
    type SerializeSeq = Compound<'a, 'b>;
    type SerializeTuple = Compound<'a, 'b>;
    type SerializeTupleStruct = Compound<'a, 'b>;
    type SerializeTupleVariant = Variant<'a, 'b>;
    type SerializeMap = Compound<'a, 'b>;
    type SerializeStruct = Compound<'a, 'b>;
    type SerializeStructVariant = Variant<'a, 'b>;

    numbers!(
        serialize_u8 u8 => put_unsigned, serialize_u16 u16 => put_unsigned, serialize_u32 u32 => put_unsigned, serialize_u64 u64 => put_unsigned,
        serialize_i8 i8 => put_signed, serialize_i16 i16 => put_signed, serialize_i32 i32 => put_signed, serialize_i64 i64 => put_signed
    );

    fn is_human_readable(&self) -> bool {
        false
    }
    fn serialize_bool(self, v: bool) -> Result<IsEmpty, Error> {
        self.into.push(if v { 0xc3 } else { 0xc2 });
        Ok(!v)
    }
    fn serialize_i128(self, n: i128) -> Result<IsEmpty, Error> {
        self.serialize_bytes(&n.to_be_bytes())
    }
    fn serialize_u128(self, n: u128) -> Result<IsEmpty, Error> {
        self.serialize_bytes(&n.to_be_bytes())
    }
    fn serialize_f32(self, n: f32) -> Result<IsEmpty, Error> {
        put(self.into, 0xca, n.to_be_bytes());
        Ok(n.to_bits() == 0)
    }
    fn serialize_f64(self, n: f64) -> Result<IsEmpty, Error> {
        put(self.into, 0xcb, n.to_be_bytes());
        Ok(n.to_bits() == 0)
    }
    fn serialize_char(self, c: char) -> Result<IsEmpty, Error> {
        put_str(self.into, c.encode_utf8(&mut [0; 4]));
        Ok(false)
    }
    fn serialize_str(self, text: &str) -> Result<IsEmpty, Error> {
        put_str(self.into, text);
        Ok(text.is_empty())
    }
    fn serialize_bytes(self, bytes: &[u8]) -> Result<IsEmpty, Error> {
        if std::mem::take(&mut self.expands_next) {
            self.into.extend_from_slice(&crate::packed::expand(bytes));
        } else {
            put_bytes(self.into, bytes);
        }
        Ok(false)
    }
    fn serialize_none(self) -> Result<IsEmpty, Error> {
        self.serialize_unit()
    }
    /// Never empty: `Some(0)` differs from `None`.
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<IsEmpty, Error> {
        value.serialize(self).map(|_| false)
    }
    fn serialize_unit(self) -> Result<IsEmpty, Error> {
        self.into.push(0xc0);
        Ok(true)
    }
    fn serialize_unit_struct(self, _name: &'static str) -> Result<IsEmpty, Error> {
        put_count(self.into, ARRAY, 0);
        Ok(false)
    }
    /// A unit variant is encoded as its name. It is never omitted, because the default variant is not known here.
    fn serialize_unit_variant(self, _name: &'static str, _index: u32, variant: &'static str) -> Result<IsEmpty, Error> {
        put_str(self.into, variant);
        Ok(false)
    }
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<IsEmpty, Error> {
        self.expands_next = name == crate::packed::NAME && !self.keeps_packed;
        value.serialize(self)
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _name: &'static str,
        _index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<IsEmpty, Error> {
        self.variant(variant);
        value.serialize(self).map(|_| false)
    }
    fn serialize_seq(self, count: Option<usize>) -> Result<Compound<'a, 'b>, Error> {
        Ok(self.open(ARRAY, count))
    }
    fn serialize_tuple(self, count: usize) -> Result<Compound<'a, 'b>, Error> {
        Ok(self.open(ARRAY, Some(count)))
    }
    fn serialize_tuple_struct(self, _name: &'static str, count: usize) -> Result<Compound<'a, 'b>, Error> {
        Ok(self.open(ARRAY, Some(count)))
    }
    fn serialize_tuple_variant(
        self,
        _name: &'static str,
        _index: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<Variant<'a, 'b>, Error> {
        self.variant(variant);
        Ok(Variant(self.open(ARRAY, Some(count))))
    }
    fn serialize_map(self, count: Option<usize>) -> Result<Compound<'a, 'b>, Error> {
        Ok(self.open(MAP, count))
    }
    fn serialize_struct(self, _name: &'static str, count: usize) -> Result<Compound<'a, 'b>, Error> {
        let is_known = !self.is_compact;
        Ok(self.open(MAP, is_known.then_some(count)))
    }
    fn serialize_struct_variant(
        self,
        _name: &'static str,
        _index: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<Variant<'a, 'b>, Error> {
        self.variant(variant);
        Ok(Variant(self.open(MAP, Some(count))))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::cast_possible_truncation)]
    use super::*;
    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;

    /// Covers the types of serde's data model.
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct AllTypes {
        truth: bool,
        small: (i8, i16, i32, u8, u16, u32),
        signed: i64,
        unsigned: u64,
        huge: i128,
        fraction: f64,
        half: f32,
        letter: char,
        text: String,
        maybe: Option<u64>,
        unit: (),
        list: Vec<AllTypes>,
        map: BTreeMap<String, i64>,
        kinds: Vec<Kind>,
        inner: Option<Box<AllTypes>>,
        left: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Kind {
        Unit,
        New(u8),
        Pair(u8, String),
        Named { zero: u8, text: String },
    }

    fn packed(value: &impl Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        pack(value, &mut bytes);
        bytes
    }

    fn packed_by_rmp(value: &impl Serialize) -> Vec<u8> {
        rmp_serde::to_vec_named(value).unwrap()
    }

    fn sample(n: i64, text: &str, depth: u8) -> AllTypes {
        let kinds = || vec![Kind::Unit, Kind::New(0), Kind::Pair(0, text.to_owned()), Kind::Named { zero: 0, text: String::new() }];
        let times = usize::try_from(n.rem_euclid(20)).unwrap();
        AllTypes {
            truth: n % 2 == 0,
            small: (n.rem_euclid(127) as i8, 0, -1, 200, 300, 70_000),
            signed: n,
            unsigned: n.cast_unsigned(),
            huge: n.into(),
            fraction: n as f64,
            letter: 'ä',
            text: text.repeat(times),
            maybe: (n % 3 == 0).then_some(0),
            list: if depth > 0 { vec![sample(n / 2, text, depth - 1), AllTypes::default()] } else { Vec::new() },
            map: (0..n.rem_euclid(20)).map(|i| (format!("{text}{i}"), i)).collect(),
            kinds: kinds(),
            inner: (depth > 0).then(Box::default),
            ..AllTypes::default()
        }
    }

    proptest! {
        #[test]
        fn output_matches_rmp_serde(n in any::<i64>(), shift in 0..64u32, text in ".{0,20}") {
            let value = sample(n >> shift, &text, 2);
            prop_assert_eq!(packed(&value), packed_by_rmp(&value));
        }

        #[test]
        fn compact_value_round_trips(n in any::<i64>(), shift in 0..64u32, text in ".{0,20}") {
            let mut value = sample(n >> shift, &text, 2);
            let mut bytes = Vec::new();
            value.left = "behind".to_owned();
            pack_compact(&value, "left", &mut bytes);
            value.left.clear();
            prop_assert!(bytes.len() < packed(&value).len());
            prop_assert_eq!(rmp_serde::from_slice::<AllTypes>(&bytes).unwrap(), value);
        }
    }

    #[test]
    fn length_headers_match_rmp_serde() {
        for length in [0, 1, 15, 16, 31, 32, 255, 256, 65_535, 65_536] {
            let text = "x".repeat(length);
            assert_eq!(packed(&text), packed_by_rmp(&text));
            assert_eq!(packed(&vec![(); length]), packed_by_rmp(&vec![(); length]));
            let map: BTreeMap<usize, ()> = (0..length).map(|i| (i, ())).collect();
            assert_eq!(packed(&map), packed_by_rmp(&map));
            let bytes = crate::packed::Bytes(text.as_bytes());
            assert_eq!(packed(&bytes), packed_by_rmp(&bytes));
        }
    }
}
