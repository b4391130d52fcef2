//! A label, cell or line, with its wording in each layout.

use super::Layout;
use std::fmt::Display;

/// Text that a layout may word differently, or leave out. A layout that lacks a column's title or either half of a key-value row leaves out
/// that column or row.
#[derive(Clone)]
pub(crate) enum Text {
    Same(String),
    Each { floe: Option<String>, nomad: Option<String> },
}

impl Text {
    /// Left out by every layout.
    pub(crate) const NONE: Self = Self::Each { floe: None, nomad: None };

    pub(super) fn get(&self, layout: Layout) -> Option<&str> {
        match self {
            Self::Same(text) => Some(text),
            Self::Each { floe, nomad } => layout.pick(floe, nomad).as_deref(),
        }
    }

    pub(super) fn filter_map(&self, change: impl Fn(&str) -> Option<String>) -> Self {
        Self::Each { floe: self.get(Layout::Floe).and_then(&change), nomad: self.get(Layout::Nomad).and_then(&change) }
    }
}

/// A [`Text`], or a value that reads the same in each layout.
pub(crate) trait ToText {
    fn to_text(&self) -> Text;
}

impl<T: Display + ?Sized> ToText for T {
    fn to_text(&self) -> Text {
        Text::Same(self.to_string())
    }
}

impl ToText for Text {
    fn to_text(&self) -> Text {
        self.clone()
    }
}

pub(crate) fn either(floe: impl ToText, nomad: impl ToText) -> Text {
    Text::Each { floe: floe.to_text().get(Layout::Floe).map(str::to_owned), nomad: nomad.to_text().get(Layout::Nomad).map(str::to_owned) }
}

pub(crate) fn floe_only(text: impl ToText) -> Text {
    either(text, Text::NONE)
}

pub(crate) fn nomad_only(text: impl ToText) -> Text {
    either(Text::NONE, text)
}

pub(crate) fn when(is_shown: bool, text: impl ToText) -> Text {
    maybe(is_shown.then_some(text))
}

pub(crate) fn maybe(text: Option<impl ToText>) -> Text {
    text.map_or(Text::NONE, |text| text.to_text())
}

/// Leaves out an empty text.
pub(crate) fn optional(text: impl ToText) -> Text {
    text.to_text().filter_map(|text| (!text.is_empty()).then(|| text.to_owned()))
}

/// Replaces an empty text with a dash.
pub(crate) fn or_dash(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}
