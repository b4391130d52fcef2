//! The merged document as a tree whose values know their paths, and the scalar formats of Compose.

use crate::Error;
use floe_model::Nanos;
use std::str::FromStr;

/// A string, and whether it contains a secret.
#[derive(Clone, Default)]
pub(crate) struct Text {
    pub(crate) value: String,
    pub(crate) is_secret: bool,
}

impl Text {
    pub(crate) fn plain(value: &str) -> Self {
        Self { value: value.to_owned(), is_secret: false }
    }

    /// Another string that is as secret as this one.
    pub(crate) fn derive(&self, value: &str) -> Self {
        Self { value: value.to_owned(), is_secret: self.is_secret }
    }
}

#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) path: String,
    pub(crate) value: Value,
}

#[derive(Clone)]
pub(crate) enum Value {
    Null,
    Text(Text),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

/// The keys of a mapping that conversion has not taken yet.
#[derive(Clone, Default)]
pub(crate) struct Fields {
    pub(crate) path: String,
    entries: Vec<(String, Node)>,
}

pub(crate) fn child_path(parent: &str, key: &str) -> String {
    if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") }
}

impl Node {
    pub(crate) fn error(&self, reason: impl Into<String>) -> Error {
        Error::new(&self.path, reason)
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    pub(crate) fn text(&self) -> Result<&Text, Error> {
        match &self.value {
            Value::Text(text) => Ok(text),
            _ => Err(self.error("expected a string or a number")),
        }
    }

    pub(crate) fn str(&self) -> Result<&str, Error> {
        Ok(&self.text()?.value)
    }

    pub(crate) fn number<T: FromStr>(&self) -> Result<T, Error> {
        self.str()?.parse().map_err(|_| self.error("expected a number that is in range"))
    }

    pub(crate) fn bool(&self) -> Result<bool, Error> {
        match self.str()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Ok(true),
            "false" | "no" | "n" | "off" => Ok(false),
            _ => Err(self.error("expected true or false")),
        }
    }

    pub(crate) fn duration(&self) -> Result<Nanos, Error> {
        Nanos::parse(self.str()?).ok().filter(|nanos| nanos.0 >= 0).ok_or_else(|| self.error("expected a duration, such as 1m30s"))
    }

    /// A size such as `512m`, `1.5GB` or `1024`. All units are binary.
    pub(crate) fn bytes(&self) -> Result<u64, Error> {
        let text = self.str()?.to_ascii_lowercase();
        let text = text.trim_end_matches('b').trim_end_matches('i');
        let unit = [('k', 10), ('m', 20), ('g', 30), ('t', 40)].into_iter().find_map(|(unit, bits)| Some((text.strip_suffix(unit)?, bits)));
        let (number, bits) = unit.unwrap_or((text, 0));
        let bytes = thousandths(number.trim()).and_then(|number| number.checked_mul(1 << bits));
        bytes.map(|bytes| bytes / 1000).ok_or_else(|| self.error("expected a size, such as 512m"))
    }

    /// A file mode. YAML has already turned `0o440` into a decimal number.
    pub(crate) fn mode(&self) -> Result<u32, Error> {
        let text = self.str()?;
        let mode = u32::from_str_radix(text, if text.starts_with('0') { 8 } else { 10 });
        mode.ok().filter(|mode| *mode <= 0o7777).ok_or_else(|| self.error("expected an octal mode, such as 0440"))
    }

    /// The items of a list. Any other value is a list of itself.
    pub(crate) fn items(self) -> Vec<Node> {
        match self.value {
            Value::List(items) => items,
            _ => vec![self],
        }
    }

    pub(crate) fn fields(self) -> Result<Fields, Error> {
        match self.value {
            Value::Map(entries) => Ok(Fields { path: self.path, entries }),
            Value::Null => Ok(Fields { path: self.path, entries: Vec::new() }),
            _ => Err(self.error("expected a mapping")),
        }
    }

    /// The entries of a mapping, or of a list of `KEY=VALUE` and `KEY`.
    pub(crate) fn pairs(self) -> Result<Vec<(String, Node)>, Error> {
        let Value::List(items) = self.value else { return Ok(self.fields()?.entries) };
        let pair = |item: Node| {
            let text = item.text()?;
            let (key, value) = match text.value.split_once('=') {
                Some((key, value)) => (key.to_owned(), Value::Text(text.derive(value))),
                None => (text.value.clone(), Value::Null),
            };
            Ok((key, Node { path: item.path, value }))
        };
        items.into_iter().map(pair).collect()
    }
}

/// Parses a decimal number into thousandths, and drops further digits.
pub(crate) fn thousandths(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = text.contains(|c: char| c.is_ascii_digit()) && whole.chars().chain(fraction.chars()).all(|c| c.is_ascii_digit());
    format!("{whole}{fraction:0<3.3}").parse().ok().filter(|_| is_number)
}

impl Fields {
    /// Removes a key. One without a value counts as absent.
    pub(crate) fn take(&mut self, key: &str) -> Option<Node> {
        let index = self.entries.iter().position(|(name, _)| name == key)?;
        Some(self.entries.remove(index).1).filter(|node| !node.is_null())
    }

    /// Removes a key and parses its value.
    pub(crate) fn parse<T>(&mut self, key: &str, parse: impl FnOnce(&Node) -> Result<T, Error>) -> Result<Option<T>, Error> {
        self.take(key).as_ref().map(parse).transpose()
    }

    /// Removes a key. An empty string, such as an unset variable leaves, counts as absent.
    pub(crate) fn string(&mut self, key: &str) -> Result<Option<String>, Error> {
        Ok(self.parse(key, |node| node.str().map(str::to_owned))?.filter(|text| !text.is_empty()))
    }

    pub(crate) fn required(&mut self, key: &str) -> Result<String, Error> {
        self.string(key)?.ok_or_else(|| Error::new(&self.path, format!("{key} is missing")))
    }

    pub(crate) fn flag(&mut self, key: &str) -> Result<bool, Error> {
        Ok(self.parse(key, Node::bool)?.unwrap_or(false))
    }

    pub(crate) fn list(&mut self, key: &str) -> Vec<Node> {
        self.take(key).map(Node::items).unwrap_or_default()
    }

    pub(crate) fn strings(&mut self, key: &str) -> Result<Vec<String>, Error> {
        self.list(key).iter().map(|node| node.str().map(str::to_owned)).collect()
    }

    pub(crate) fn map(&mut self, key: &str) -> Result<Fields, Error> {
        self.take(key).map_or_else(|| Ok(Fields::default()), Node::fields)
    }

    pub(crate) fn pairs(&mut self, key: &str) -> Result<Vec<(String, Node)>, Error> {
        self.take(key).map_or_else(|| Ok(Vec::new()), Node::pairs)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.entries.iter().any(|(name, node)| name == key && !node.is_null())
    }

    /// Fails if a key is left. `known` lists those that are allowed.
    pub(crate) fn finish(self, known: &str) -> Result<(), Error> {
        self.entries.first().map_or(Ok(()), |(_, node)| Err(node.error(format!("unknown key; use {known}"))))
    }

    pub(crate) fn into_entries(self) -> impl Iterator<Item = (String, Node)> {
        self.entries.into_iter()
    }
}
