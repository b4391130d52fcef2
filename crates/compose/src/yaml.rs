//! Rewrites a YAML document in its plainest form: block style and double quotes, without anchors or merge keys.
//!
//! compose-lens reads only that form as Docker Compose does. For example, it does not interpolate single-quoted or block scalars.

use crate::{Error, Source};
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Tagged;
use std::fmt;

/// The plain form of a document.
#[derive(Default)]
pub(crate) struct Plain {
    pub(crate) text: String,
    /// The offset of each line, and the path of its key.
    lines: Vec<(usize, String)>,
}

pub(crate) type Entries = Vec<(String, Tagged<Value>)>;

#[derive(Clone)]
pub(crate) enum Value {
    Null,
    Scalar(String),
    List(Vec<Tagged<Value>>),
    Map(Entries),
}

/// Parses the documents of a file, of which there is normally one.
pub(crate) fn parse(source: &Source) -> Result<Vec<Entries>, Error> {
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        underscored_numbers_as_strings: true,
        non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::AsString,
        // One anchor with the defaults of many services is normal here.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    };
    let invalid = |error: serde_saphyr::Error| Error::new(&source.name, format!("invalid YAML: {}", error.without_snippet()));
    let documents: Vec<Value> = serde_saphyr::from_str_multiple_with_options(&source.text, options).map_err(invalid)?;
    let mut all = Vec::new();
    for document in documents.into_iter().filter(|document| !matches!(document, Value::Null)) {
        let Value::Map(mut entries) = document else {
            return Err(Error::new(&source.name, "it is not a Compose file: expected a mapping with the key services"));
        };
        entries.retain(|(key, _)| !key.starts_with("x-") || key == crate::extension::KEY);
        all.push(entries);
    }
    Ok(all)
}

impl Plain {
    pub(crate) fn of(document: &Entries) -> Self {
        let mut plain = Self::default();
        plain.write_map(document, "", 0, "");
        plain
    }

    /// The path of the key at a byte offset.
    pub(crate) fn path_at(&self, offset: usize) -> &str {
        self.lines.iter().rfind(|(start, _)| *start <= offset).map_or("", |(_, path)| path)
    }

    /// `first` replaces the indentation of the first entry, which in a list shares its line with the dash.
    fn write_map(&mut self, entries: &[(String, Tagged<Value>)], path: &str, depth: usize, first: &str) {
        let indent = "  ".repeat(depth);
        for (index, (key, value)) in entries.iter().enumerate() {
            let is_word = key.starts_with(|c: char| c.is_ascii_alphabetic()) && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            let start = format!("{}{}:", if index == 0 { first } else { &indent }, if is_word { key.clone() } else { quote(key) });
            self.write_value(&start, value, &crate::node::child_path(path, key), depth + 1);
        }
    }

    fn write_value(&mut self, start: &str, Tagged(value, tag): &Tagged<Value>, path: &str, depth: usize) {
        let tag = tag.as_deref().filter(|tag| ["!reset", "!override"].contains(tag)).map_or_else(String::new, |tag| format!(" {tag}"));
        let inline = match value {
            Value::Null => " null".to_owned(),
            Value::Scalar(text) => format!(" {}", quote(text)),
            Value::List(items) if items.is_empty() => " []".to_owned(),
            Value::Map(entries) if entries.is_empty() => " {}".to_owned(),
            Value::Map(entries) if start.ends_with('-') => return self.write_map(entries, path, depth, &format!("{start} ")),
            Value::List(_) | Value::Map(_) => String::new(),
        };
        self.lines.push((self.text.len(), path.to_owned()));
        self.text.push_str(&format!("{start}{tag}{inline}\n"));
        let indent = "  ".repeat(depth);
        match value {
            Value::Map(entries) => self.write_map(entries, path, depth, &indent),
            Value::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.write_value(&format!("{indent}-"), item, &format!("{path}[{index}]"), depth + 1);
                }
            }
            Value::Null | Value::Scalar(_) => {}
        }
    }
}

fn quote(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' | '\u{2028}' | '\u{2029}' | '\u{feff}' => format!("\\u{:04x}", u32::from(c)),
        c if c.is_control() => format!("\\u{:04x}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

macro_rules! visit_scalars {
    ($($method:ident: $kind:ty),*) => {$(
        fn $method<E: de::Error>(self, value: $kind) -> Result<Value, E> {
            Ok(Value::Scalar(value.to_string()))
        }
    )*};
}

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a YAML value")
    }

    visit_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128, visit_f64: f64, visit_str: &str);

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| access.next_element().transpose()).collect::<Result<_, _>>().map(Value::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| access.next_entry().transpose()).collect::<Result<_, _>>().map(Value::Map)
    }
}
