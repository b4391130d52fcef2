//! What a command shows, as a value that holds the wording of every layout.
//!
//! A command returns its view. If it makes further requests, which may fail, warn or wait, it first prints the part that it has.

use super::{Layout, Text, ToText, bold, one_line, optional, template};
use serde::Serialize;
use std::process::{ExitCode, Termination};

/// Lines, key-value rows and tables in the order of printing, and the command's exit code.
#[must_use]
#[derive(Default)]
pub(crate) struct View {
    pub(super) blocks: Vec<Block>,
    code: ExitCode,
}

pub(super) enum Block {
    Text(Sink, Text),
    Pairs(Vec<(Text, Text)>),
    Table { header: Vec<Text>, rows: Vec<Vec<Text>> },
    Either { floe: View, nomad: View },
}

/// How a text is written.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Sink {
    /// Escaped, with a newline.
    Line,
    /// A stored value and a newline: escaped on a terminal, and unmodified otherwise.
    Value,
    /// Unmodified.
    Raw,
    /// Like a line, to standard error.
    Note,
    Warning,
}

/// The cells of a table row, from values of any types.
macro_rules! row {
    ($($cell:expr),* $(,)?) => { [$($crate::output::ToText::to_text(&$cell)),*] };
}

/// [`View::pairs`] for keys and values of any types.
macro_rules! pairs {
    ($(($key:expr, $value:expr $(,)?)),* $(,)?) => {
        $crate::output::View::pairs([$(($crate::output::ToText::to_text(&$key), $crate::output::ToText::to_text(&$value))),*])
    };
}

pub(crate) use {pairs, row};

/// A table with a row for each item.
pub(crate) fn table<T, const N: usize>(header: [impl ToText; N], items: impl IntoIterator<Item = T>, row: impl Fn(T) -> [Text; N]) -> View {
    View::grid(header.iter().map(ToText::to_text).collect(), items.into_iter().map(row))
}

impl View {
    fn of(block: Block) -> Self {
        Self { blocks: vec![block], code: ExitCode::SUCCESS }
    }

    pub(crate) fn text(sink: Sink, text: impl ToText) -> Self {
        Self::of(Block::Text(sink, text.to_text()))
    }

    pub(crate) fn line(text: impl ToText) -> Self {
        Self::text(Sink::Line, text)
    }

    /// A section's title, after an empty line.
    pub(crate) fn title(text: impl ToText) -> Self {
        Self::line(text.to_text().filter_map(|text| Some(format!("\n{}", bold(&one_line(text))))))
    }

    /// `key = value` rows.
    pub(crate) fn pairs(rows: impl IntoIterator<Item = (impl ToText, impl ToText)>) -> Self {
        Self::of(Block::Pairs(rows.into_iter().map(|(key, value)| (key.to_text(), value.to_text())).collect()))
    }

    /// A [`table`] whose header is empty or has a length that is known only at run time.
    pub(crate) fn grid(header: Vec<Text>, rows: impl IntoIterator<Item = impl Into<Vec<Text>>>) -> Self {
        Self::of(Block::Table { header, rows: rows.into_iter().map(Into::into).collect() })
    }

    pub(crate) fn either(floe: Self, nomad: Self) -> Self {
        Self::of(Block::Either { floe, nomad })
    }

    /// Data as JSON, or through the template of `-t`.
    pub(crate) fn json(data: &impl Serialize) -> anyhow::Result<Self> {
        Ok(match template::render(data)? {
            Some(text) => Self::text(Sink::Value, text),
            None => Self::line(serde_json::to_string_pretty(data)?),
        })
    }

    /// The data for `-json` and `-t`, and otherwise its view.
    pub(crate) fn json_or<T: Serialize>(is_json: bool, data: &T, view: impl FnOnce(&T) -> Self) -> anyhow::Result<Self> {
        if is_json { Self::json(data) } else { Ok(view(data)) }
    }

    /// Appends a view. A failing exit code of either is kept.
    pub(crate) fn then(mut self, next: Self) -> Self {
        self.blocks.extend(next.blocks);
        if next.code == ExitCode::SUCCESS { self } else { self.exit(next.code) }
    }

    pub(crate) fn note(self, text: impl ToText) -> Self {
        self.then(Self::text(Sink::Note, text))
    }

    pub(crate) fn warnings(self, all: impl IntoIterator<Item = impl ToText>) -> Self {
        self.then(all.into_iter().map(|text| Self::text(Sink::Warning, text)).collect())
    }

    pub(crate) fn exit(self, code: impl Into<ExitCode>) -> Self {
        Self { code: code.into(), ..self }
    }

    pub(crate) fn when(self, is_shown: bool) -> Self {
        if is_shown { self } else { Self::default() }
    }

    pub(crate) fn only(self, layout: Layout) -> Self {
        match layout {
            Layout::Floe => Self::either(self, Self::default()),
            Layout::Nomad => Self::either(Self::default(), self),
        }
    }

    pub(crate) fn titled(self, title: impl ToText) -> Self {
        Self::title(title).then(self)
    }

    /// Like [`Self::titled`], but shows nothing if there are no rows.
    pub(crate) fn titled_if_any(self, title: impl ToText) -> Self {
        if self.is_empty() { Self::default() } else { self.titled(title) }
    }

    /// Shows `message` instead if there are no rows.
    pub(crate) fn or(self, message: impl ToText) -> Self {
        if self.is_empty() { Self::line(message) } else { self }
    }

    /// Puts an empty line in front.
    pub(crate) fn spaced(self) -> Self {
        Self::line("").then(self)
    }

    /// Leaves out the key-value rows whose value is empty.
    pub(crate) fn without_empty_values(mut self) -> Self {
        for block in &mut self.blocks {
            if let Block::Pairs(rows) = block {
                rows.iter_mut().for_each(|(_, value)| *value = optional(value.clone()));
            }
        }
        self
    }

    fn is_empty(&self) -> bool {
        self.blocks.iter().all(|block| match block {
            Block::Pairs(rows) => rows.is_empty(),
            Block::Table { rows, .. } => rows.is_empty(),
            Block::Text(..) | Block::Either { .. } => false,
        })
    }

    /// Views with an empty line between each two.
    pub(crate) fn paragraphs(views: impl IntoIterator<Item = Self>) -> Self {
        views.into_iter().reduce(|all, next| all.then(next.spaced())).unwrap_or_default()
    }

    /// Prints a command's last view, and returns its exit code.
    pub(crate) fn finish(self) -> ExitCode {
        let code = self.code;
        self.print();
        code
    }

    /// Prints the view in the layout of this process.
    pub(crate) fn print(self) {
        for (sink, text) in Layout::current().render(&self) {
            match sink {
                Sink::Value if !super::is_terminal() => super::raw(format!("{text}\n").as_bytes()),
                Sink::Line | Sink::Value => super::line(text),
                Sink::Raw => super::raw(text.as_bytes()),
                Sink::Note => super::note(&text),
                Sink::Warning => super::warning(&text),
            }
        }
    }

    /// The texts in the layout of this process, for a caller that prints them itself and escapes them.
    pub(crate) fn into_lines(self) -> Vec<String> {
        Layout::current().render(&self).into_iter().map(|(_, text)| text).collect()
    }
}

impl FromIterator<Self> for View {
    fn from_iter<I: IntoIterator<Item = Self>>(views: I) -> Self {
        views.into_iter().fold(Self::default(), Self::then)
    }
}

impl Termination for View {
    fn report(self) -> ExitCode {
        self.finish()
    }
}
