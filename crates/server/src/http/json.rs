//! Writes the JSON of responses: the same bytes as `serde_json::to_vec`, in less time and with less code per type.
//!
//! Most of a response is field names, which `serde_json` searches for characters to escape. Numbers and the rare strings that need escapes
//! are left to it. Every element is followed by a comma, which the closing bracket replaces.
//!
//! This crate has several codegen units and no LTO, so only functions marked `#[inline]` are inlined into a type's serializer.

use floe_api::Filter;
use serde::{
    Serialize, Serializer,
    ser::{self, Error as _},
};
use serde_json::{Error, Result};
use std::io::Write;

pub(super) struct Writer<'f> {
    out: Vec<u8>,
    depth: usize,
    /// If set, the outermost struct has only the fields that this filter selects.
    filter: Option<&'f Filter>,
}

impl<'f> Writer<'f> {
    pub(super) fn new(capacity: usize, filter: Option<&'f Filter>) -> Self {
        Self { out: Vec::with_capacity(capacity), depth: 0, filter }
    }

    pub(super) fn len(&self) -> usize {
        self.out.len()
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.out
    }

    #[inline(never)]
    pub(super) fn open(&mut self, bracket: u8) {
        self.depth += 1;
        self.out.push(bracket);
    }

    #[inline]
    pub(super) fn end_element(&mut self) {
        self.out.push(b',');
    }

    #[inline(never)]
    pub(super) fn close(&mut self, bracket: u8) {
        self.depth -= 1;
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    /// Writes the name of a field, unless the field is left out.
    #[inline(never)]
    fn begin_field(&mut self, name: &'static str) -> bool {
        debug_assert!(!needs_escapes(name.as_bytes()));
        if self.filter.is_some_and(|filter| self.depth == 1 && !filter.selects(name)) {
            return false;
        }
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        true
    }

    fn begin_variant(&mut self, name: &str) -> Result<()> {
        self.open(b'{');
        self.serialize_str(name)?;
        self.end_key(0)
    }

    /// Ends a map key of `len` bytes. Puts a number or a boolean in quotes.
    #[inline(never)]
    fn end_key(&mut self, len: usize) -> Result<()> {
        let start = self.out.len() - len;
        match self.out.get(start) {
            None | Some(b'"') => {}
            Some(b'{' | b'[' | b'n') => return Err(Error::custom("key must be a string")),
            Some(_) => {
                self.out.insert(start, b'"');
                self.out.push(b'"');
            }
        }
        self.out.push(b':');
        Ok(())
    }

    #[inline]
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        value.serialize(&mut *self)?;
        self.end_element();
        Ok(())
    }

    #[inline(never)]
    fn delegate<T: Serialize>(&mut self, value: T) -> Result<()> {
        serde_json::to_writer(&mut self.out, &value)
    }
}

/// Has no early exit, so that it compiles to vector instructions.
#[inline]
fn needs_escapes(text: &[u8]) -> bool {
    text.iter().fold(false, |found, byte| found | (*byte < b' ') | (*byte == b'"') | (*byte == b'\\'))
}

macro_rules! scalars {
    ($($method:ident($from:ty => $to:ty))*) => {$(
        #[inline]
        fn $method(self, value: $from) -> Result<()> {
            self.delegate(<$to>::from(value))
        }
    )*};
}

impl Serializer for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_i8(i8 => i64) serialize_i16(i16 => i64) serialize_i32(i32 => i64) serialize_i128(i128 => i128)
        serialize_u8(u8 => u64) serialize_u16(u16 => u64) serialize_u32(u32 => u64) serialize_u64(u64 => u64) serialize_u128(u128 => u128)
        serialize_f32(f32 => f32) serialize_f64(f64 => f64) serialize_bool(bool => bool) serialize_char(char => char)
    }

    /// Most counts are zero.
    #[inline]
    fn serialize_i64(self, number: i64) -> Result<()> {
        if number != 0 {
            return self.delegate(number);
        }
        self.out.push(b'0');
        Ok(())
    }
    #[inline(never)]
    fn serialize_str(self, text: &str) -> Result<()> {
        if needs_escapes(text.as_bytes()) {
            return self.delegate(text);
        }
        self.out.push(b'"');
        if !text.is_empty() {
            self.out.extend_from_slice(text.as_bytes());
        }
        self.out.push(b'"');
        Ok(())
    }
    fn collect_str<T: std::fmt::Display + ?Sized>(self, value: &T) -> Result<()> {
        let start = self.out.len();
        write!(self.out, "\"{value}").map_err(Error::io)?;
        if self.out.get(start + 1..).is_some_and(needs_escapes) {
            self.out.truncate(start);
            return self.serialize_str(&value.to_string());
        }
        self.out.push(b'"');
        Ok(())
    }
    fn serialize_bytes(self, bytes: &[u8]) -> Result<()> {
        self.collect_seq(bytes)
    }
    #[inline]
    fn serialize_unit(self) -> Result<()> {
        self.delegate(())
    }
    #[inline]
    fn serialize_none(self) -> Result<()> {
        self.serialize_unit()
    }
    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }
    fn serialize_unit_struct(self, _: &'static str) -> Result<()> {
        self.serialize_unit()
    }
    #[inline]
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<()> {
        self.serialize_str(variant)
    }
    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<()> {
        value.serialize(self)
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: &'static str, _: u32, variant: &'static str, value: &T) -> Result<()> {
        self.begin_variant(variant)?;
        value.serialize(&mut *self)?;
        self.close(b'}');
        Ok(())
    }
    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Result<Self> {
        self.open(b'[');
        Ok(self)
    }
    fn serialize_tuple(self, _: usize) -> Result<Self> {
        self.serialize_seq(None)
    }
    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self> {
        self.serialize_seq(None)
    }
    fn serialize_tuple_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Self> {
        self.begin_variant(variant)?;
        self.serialize_seq(None)
    }
    #[inline]
    fn serialize_map(self, _: Option<usize>) -> Result<Self> {
        self.open(b'{');
        Ok(self)
    }
    #[inline]
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self> {
        self.serialize_map(None)
    }
    fn serialize_struct_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Self> {
        self.begin_variant(variant)?;
        self.serialize_map(None)
    }
}

/// Implements the traits that differ only in their method's name, in whether elements have names, and in their closing brackets.
macro_rules! compounds {
    ($($kind:ident::$method:ident($($name:ident)?) $($bracket:literal)+;)*) => {$(
        impl ser::$kind for &mut Writer<'_> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<()> {
                $(if !self.begin_field($name) {
                    return Ok(());
                })?
                self.element(value)
            }
            #[inline]
            fn end(self) -> Result<()> {
                $(self.close($bracket);)+
                Ok(())
            }
        }
    )*};
}

compounds! {
    SerializeSeq::serialize_element() b']';
    SerializeTuple::serialize_element() b']';
    SerializeTupleStruct::serialize_field() b']';
    SerializeTupleVariant::serialize_field() b']' b'}';
    SerializeStruct::serialize_field(name) b'}';
    SerializeStructVariant::serialize_field(name) b'}' b'}';
}

impl ser::SerializeMap for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        let start = self.out.len();
        key.serialize(&mut **self)?;
        self.end_key(self.out.len() - start)
    }
    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.element(value)
    }
    #[inline]
    fn end(self) -> Result<()> {
        self.close(b'}');
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn write(value: &impl Serialize, filter: Option<&Filter>) -> Result<String> {
        let mut writer = Writer::new(0, filter);
        value.serialize(&mut writer).map(|()| String::from_utf8(writer.into_bytes()).unwrap())
    }

    #[derive(Serialize)]
    enum Shape {
        Unit,
        Newtype(Option<i8>),
        Tuple(f32, f64, char),
        Struct { flags: BTreeMap<i64, bool>, empty: [u8; 0] },
    }

    proptest! {
        #[test]
        fn output_equals_that_of_serde_json(text in "[\\x00-\\x7fé€]{0,40}", number: u64, float: f64, flags: BTreeMap<i64, bool>) {
            let shapes = [Shape::Unit, Shape::Newtype(None), Shape::Tuple(0.1, float, '"'), Shape::Struct { flags, empty: [] }];
            let job = floe_model::Job { name: text.clone(), meta: [(text.clone(), text.clone())].into(), ..Default::default() };
            let value = (shapes, job, number, floe_model::Timestamp(number.cast_signed()), f64::NAN, ());
            prop_assert_eq!(write(&value, None).unwrap(), serde_json::to_string(&value).unwrap());
            prop_assert_eq!(write(&format_args!("{text}"), None).unwrap(), serde_json::to_string(&text).unwrap());
        }
    }

    #[test]
    fn a_structured_key_is_an_error() {
        assert!(write(&BTreeMap::from([((1, 2), 3)]), None).is_err());
    }

    #[test]
    fn a_filter_selects_only_among_the_outermost_fields() {
        let summary = floe_model::job::JobSummary { children: Some(Default::default()), ..Default::default() };
        let filter = Filter::parse("Children.Dead == 0 and CreateIndex == 0").unwrap();
        assert_eq!(write(&summary, Some(&filter)).unwrap(), r#"{"Children":{"Pending":0,"Running":0,"Dead":0},"CreateIndex":0}"#);
    }
}
