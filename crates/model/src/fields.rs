//! The `Deserialize` implementation that `wire!` structs share.
//!
//! It fills a default value in place, to keep the binary small. A derived implementation keeps a temporary for each field and repeats its
//! logic for maps and sequences, in every crate and for every format, which would make it the largest part of the binary.

use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::{fmt, marker::PhantomData};

/// A struct whose fields can be read by position.
pub trait Fields: Default {
    /// The name of the struct.
    const NAME: &'static str;
    /// The serialized names of its fields.
    const FIELDS: &'static [&'static str];
    /// Reads one field.
    fn read_field<'de, D: Deserializer<'de>>(&mut self, position: usize, deserializer: D) -> Result<(), D::Error>;
}

/// Reads a struct. Missing fields keep their defaults, and unknown ones are skipped.
pub fn deserialize<'de, T: Fields, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    const { assert!(T::FIELDS.len() <= u128::BITS as usize) };
    deserializer.deserialize_struct(T::NAME, T::FIELDS, StructVisitor(PhantomData))
}

/// Overwrites a field. Not inlined, so that all fields of one type share the code.
#[inline(never)]
pub fn read_into<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: &mut T, deserializer: D) -> Result<(), D::Error> {
    *field = T::deserialize(deserializer)?;
    Ok(())
}

struct StructVisitor<T>(PhantomData<T>);

impl<'de, T: Fields> Visitor<'de> for StructVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "struct {}", T::NAME)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<T, A::Error> {
        let (mut value, mut keys) = (T::default(), Keys { names: T::FIELDS, expected: 0, seen: 0 });
        while let Some(position) = keys.next_known(&mut map)? {
            map.next_value_seed(Field(&mut value, position))?;
        }
        Ok(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<T, A::Error> {
        let (mut value, mut position) = (T::default(), 0);
        while position < T::FIELDS.len() && seq.next_element_seed(Field(&mut value, position))?.is_some() {
            position += 1;
        }
        Ok(value)
    }
}

struct Field<'a, T>(&'a mut T, usize);

impl<'de, T: Fields> DeserializeSeed<'de> for Field<'_, T> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.0.read_field(self.1, deserializer)
    }
}

/// Maps the keys of one struct to field positions.
struct Keys {
    names: &'static [&'static str],
    /// Keys usually come in declaration order, so the search starts here.
    expected: usize,
    seen: u128,
}

impl Keys {
    #[inline(never)]
    fn next_known<'de, A: MapAccess<'de>>(&mut self, map: &mut A) -> Result<Option<usize>, A::Error> {
        while let Some(key) = map.next_key_seed(&*self)? {
            let Some(position) = key else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if self.seen & (1 << position) != 0 {
                return Err(Error::duplicate_field(self.names.get(position).copied().unwrap_or_default()));
            }
            self.seen |= 1 << position;
            self.expected = position + 1;
            return Ok(Some(position));
        }
        Ok(None)
    }

    fn position(&self, key: &[u8]) -> Option<usize> {
        let (earlier, later) = self.names.split_at(self.expected);
        let find = |names: &[&str]| names.iter().position(|name| name.as_bytes() == key);
        find(later).map(|position| position + self.expected).or_else(|| find(earlier))
    }
}

impl<'de> DeserializeSeed<'de> for &Keys {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for &Keys {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("field identifier")
    }

    fn visit_str<E>(self, key: &str) -> Result<Self::Value, E> {
        Ok(self.position(key.as_bytes()))
    }

    fn visit_bytes<E>(self, key: &[u8]) -> Result<Self::Value, E> {
        Ok(self.position(key))
    }
}

#[cfg(test)]
mod tests {
    crate::wire! {
        /// Uses this module's `Deserialize` implementation.
        struct Shared { "A" a: u8, #[serde(skip_serializing_if = "String::is_empty")] "B" b: String }
        struct Derived { "A" a: u8, #[serde(alias = "Other")] "B" b: String }
    }

    #[test]
    fn results_and_errors_match_the_derive() {
        assert_eq!(<Shared as super::Fields>::FIELDS, ["A", "B"]);
        for json in ["{}", r#"{"B":"x","C":[{}],"A":1}"#, r#"{"A":1,"A":2}"#, r#"{"A":"x"}"#, "[1]", r#"[1,"x",2]"#, "null"] {
            let derived = format!("{:?}", serde_json::from_str::<Derived>(json));
            assert_eq!(format!("{:?}", serde_json::from_str::<Shared>(json)), derived.replace("Derived", "Shared"));
        }
        assert!(serde_json::from_str::<Derived>(r#"{"Other":"x"}"#).is_ok_and(|read| read.b == "x"));
    }
}
