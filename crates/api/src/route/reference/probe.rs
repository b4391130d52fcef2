//! A deserializer that discovers a type's structure. It follows a path of fields and elements into the type, then returns the expected
//! shape at that position as its error.

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor, value::StrDeserializer};
use std::any::type_name;

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// A struct's field or a map's value.
    Key(&'static str),
    Element,
    Present,
}

#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
pub(super) enum Shape {
    Scalar(&'static str),
    Enum(Vec<String>),
    Optional,
    List,
    /// `Map`, `Struct` and `Any` carry the Rust type's name.
    Map(&'static str),
    Struct(&'static str, &'static [&'static str]),
    Any(&'static str),
    Rejected(String),
}

impl de::Error for Shape {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Shape::Rejected(message.to_string())
    }
}

#[derive(Clone, Copy)]
pub(super) struct Probe<'p>(pub(super) &'p [Step]);

macro_rules! scalars {
    ($kind:literal: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Shape> {
            Err(Shape::Scalar($kind))
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Shape;

    scalars!("integer": deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    scalars!("integer": deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    scalars!("number": deserialize_f32 deserialize_f64);
    scalars!("boolean": deserialize_bool);
    scalars!("string": deserialize_string deserialize_char);
    scalars!("null": deserialize_unit);
    serde::forward_to_deserialize_any!(bytes byte_buf unit_struct tuple tuple_struct identifier ignored_any);

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Shape> {
        Err(Shape::Any(type_name::<V::Value>()))
    }
    /// Detects string enums by passing an invalid value and parsing the valid values from the error message.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        if let Err(Shape::Rejected(message)) = visitor.visit_str::<Shape>("?")
            && let Some((_, values)) = message.split_once("expected one of: ")
        {
            return Err(Shape::Enum(values.split(", ").map(str::to_owned).collect()));
        }
        Err(Shape::Scalar("string"))
    }
    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, variants: &'static [&'static str], _: V) -> Result<V::Value, Shape> {
        Err(Shape::Enum(variants.iter().map(ToString::to_string).collect()))
    }
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Shape> {
        visitor.visit_newtype_struct(self)
    }
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        if self.0.is_empty() { Err(Shape::Optional) } else { visitor.visit_some(Probe(&self.0[1..])) }
    }
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        if self.0.is_empty() { Err(Shape::List) } else { visitor.visit_seq(self) }
    }
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        if self.0.is_empty() { Err(Shape::Map(type_name::<V::Value>())) } else { visitor.visit_map(self) }
    }
    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Shape> {
        if self.0.is_empty() { Err(Shape::Struct(type_name::<V::Value>(), fields)) } else { visitor.visit_map(self) }
    }
}

impl<'de> SeqAccess<'de> for Probe<'_> {
    type Error = Shape;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Shape> {
        seed.deserialize(Probe(&self.0[1..])).map(Some)
    }
}

impl<'de> MapAccess<'de> for Probe<'_> {
    type Error = Shape;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Shape> {
        let Step::Key(key) = self.0[0] else { return Ok(None) };
        seed.deserialize(StrDeserializer::new(key)).map(Some)
    }
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Shape> {
        seed.deserialize(Probe(&self.0[1..]))
    }
}
