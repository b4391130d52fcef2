//! Macros that define wire types concisely: structs with JSON names, string enums and IDs.

/// Defines a wire struct; each field names its JSON key. Absent and `null` fields take their default. The calling crate must depend on
/// `serde`.
#[macro_export]
macro_rules! wire {
    ($($(#[$($m:tt)*])* $vis:vis struct $name:ident { $($(#[$($fm:tt)*])* $json:literal $field:ident : $ty:ty),* $(,)? })*) => {$(
        $crate::wire_deserialize! {
            [$([$($m)*])* $($([$($fm)*])*)*] $name [$($json $field)*]
            #[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
            $(#[$($m)*])*
            #[serde(default)]
            #[allow(missing_docs, reason = "each field is described by its JSON name; units are documented where not obvious")]
            $vis struct $name { $($(#[$($fm)*])* #[serde(rename = $json)] pub $field: $ty),* }
        }
    )*};
}

/// Implements `Deserialize` through [`crate::fields`], or derives it if any attribute could affect deserialization.
#[doc(hidden)]
#[macro_export]
macro_rules! wire_deserialize {
    (
        [$([$(doc = $doc:tt)? $(derive $traits:tt)? $(serde($(default)? $(,)? $(skip_serializing_if = $skip:tt)?))?])*]
        $name:ident [$($json:literal $field:ident)+] $item:item
    ) => {
        $item
        impl $crate::fields::Fields for $name {
            const NAME: &'static str = stringify!($name);
            const FIELDS: &'static [&'static str] = &[$($json),*];
            fn read_field<'de, D: serde::Deserializer<'de>>(&mut self, position: usize, deserializer: D) -> ::core::result::Result<(), D::Error> {
                #[allow(non_camel_case_types, clippy::enum_variant_names, reason = "the variants are the field names")]
                enum Position { $($field),* }
                $(if position == Position::$field as usize {
                    return $crate::fields::read_into(&mut self.$field, deserializer);
                })*
                $crate::fields::read_into(&mut serde::de::IgnoredAny, deserializer)
            }
        }
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> ::core::result::Result<Self, D::Error> {
                $crate::fields::deserialize(deserializer)
            }
        }
    };
    ($attributes:tt $name:ident $fields:tt $item:item) => {
        #[derive(serde::Deserialize)]
        $item
    };
}

/// Defines an enum that is serialized as a string. The first variant is the default, and the empty string also parses to it.
macro_rules! string_enum {
    ($($(#[$m:meta])* pub enum $name:ident { $first:ident = $first_text:literal $(, $variant:ident = $text:literal)* $(,)? })*) => {$(
        $(#[$m])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "each variant is described by its wire string")]
        pub enum $name { #[default] $first $(, $variant)* }
        impl $name {
            /// All variants, in order.
            pub const ALL: &'static [$name] = &[$name::$first $(, $name::$variant)*];
            /// The wire strings of all variants, in the same order.
            pub const NAMES: &'static [&'static str] = &[$first_text $(, $text)*];
            /// The variant's wire string.
            pub const fn as_str(self) -> &'static str { match self { $name::$first => $first_text $(, $name::$variant => $text)* } }
        }
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result { f.write_str(self.as_str()) }
        }
        impl std::str::FromStr for $name {
            type Err = String;
            fn from_str(s: &str) -> Result<Self, String> {
                match s {
                    "" | $first_text => Ok($name::$first),
                    $($text => Ok($name::$variant),)*
                    other => Err(format!("unknown value {other:?}, expected one of: {}", Self::NAMES.join(", "))),
                }
            }
        }
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> { s.serialize_str(self.as_str()) }
        }
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                d.deserialize_str($crate::text::Text(|text| text.parse()))
            }
        }
    )*};
}

/// Defines an ID newtype: an immutable string that is cheap to clone.
macro_rules! id {
    ($($(#[$m:meta])* pub struct $name:ident;)*) => {$(
        $(#[$m])*
        #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name($crate::compact_str::CompactStr);
        impl $name {
            /// Wraps a string without validating it (see `validate`).
            pub fn new(s: impl AsRef<str>) -> Self { Self($crate::compact_str::CompactStr::new(s.as_ref())) }
            /// The text of the identifier.
            pub fn as_str(&self) -> &str { self.0.as_str() }
            /// True for the empty identifier, which means "none" on the wire.
            pub fn is_empty(&self) -> bool { self.0.as_bytes().is_empty() }
        }
        impl std::hash::Hash for $name {
            /// Hashes as the string, so that maps can be queried by `&str`.
            fn hash<H: std::hash::Hasher>(&self, state: &mut H) { self.as_str().hash(state); }
        }
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result { write!(f, "{:?}", self.as_str()) }
        }
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result { f.write_str(self.as_str()) }
        }
        impl From<&str> for $name { fn from(s: &str) -> Self { Self::new(s) } }
        impl From<String> for $name { fn from(s: String) -> Self { Self::new(s) } }
        impl AsRef<str> for $name { fn as_ref(&self) -> &str { self.as_str() } }
        impl std::borrow::Borrow<str> for $name { fn borrow(&self) -> &str { self.as_str() } }
        impl PartialEq<str> for $name { fn eq(&self, other: &str) -> bool { self.as_str() == other } }
        impl PartialEq<&str> for $name { fn eq(&self, other: &&str) -> bool { self.as_str() == *other } }
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> { s.serialize_str(self.as_str()) }
        }
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                d.deserialize_str($crate::text::Text(|s| Ok(Self::new(s))))
            }
        }
    )*};
}
