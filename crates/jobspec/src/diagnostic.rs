//! Errors and warnings for job files, with file name, line, column, source line and caret.

use std::{fmt, rc::Rc};

use crate::{limits::MAX_ERRORS, nix_source_map::SourceMap};

/// The longest source line that an error shows, in characters.
const MAX_LINE_CHARS: usize = 120;
/// The number of characters shown before the error column when a line is truncated.
const CONTEXT_CHARS: usize = 40;

/// A position in a job file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// 1-based line number.
    pub line: usize,
    /// 1-based column, in characters.
    pub column: usize,
    /// The source line, truncated around the column if it is very long.
    pub line_text: String,
    /// The 0-based offset of the caret below `line_text`, in characters.
    pub caret: usize,
    /// The number of carets.
    pub caret_len: usize,
}

/// An error or warning.
///
/// `Display` prints `file:line:column: message`, the source line and a caret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The file name as given by the caller.
    pub file: String,
    /// `None` if the diagnostic applies to the whole file or to a computed Nix value.
    pub position: Option<Position>,
    /// The problem and how to fix it, without a trailing period.
    pub message: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(position) = &self.position else { return write!(f, "{}: {}", self.file, self.message) };
        write!(f, "{}:{}:{}: {}", self.file, position.line, position.column, self.message)?;
        // Preserve tabs so that the caret lines up with its character.
        let indent: String = position.line_text.chars().take(position.caret).map(|c| if c == '\t' { '\t' } else { ' ' }).collect();
        write!(f, "\n    {}\n    {indent}{}", position.line_text, "^".repeat(position.caret_len.max(1)))
    }
}

/// The errors of a failed parse: at least one, in source order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseErrors {
    /// At most [`MAX_ERRORS`] errors.
    pub errors: Vec<Diagnostic>,
    /// Whether parsing stopped at the error limit.
    pub truncated: bool,
}

impl fmt::Display for ParseErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, error) in self.errors.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{error}")?;
        }
        if self.truncated {
            write!(f, "\nstopped after {MAX_ERRORS} errors")?;
        }
        Ok(())
    }
}

impl std::error::Error for ParseErrors {}

/// A byte range in one of the [`Sources`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub(crate) source: u32,
    pub(crate) start: u32,
    pub(crate) end: u32,
}

impl Span {
    pub(crate) fn new(source: u32, range: std::ops::Range<usize>) -> Self {
        let clamp = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Self { source, start: clamp(range.start), end: clamp(range.end) }
    }
}

/// A source location: a span of text, or a path into computed data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Text(Span),
    Path(Rc<str>),
    /// The whole source file with this index.
    File(u32),
}

/// An error whose location has not been resolved to a line and column yet.
#[derive(Clone, Debug)]
pub(crate) struct Error {
    pub(crate) at: Location,
    pub(crate) message: String,
    /// A limit was exceeded: the error cannot be caught and parsing stops.
    pub(crate) fatal: bool,
}

pub(crate) type Fallible<T> = Result<T, Box<Error>>;

impl Error {
    pub(crate) fn new(at: &Location, message: impl Into<String>) -> Box<Self> {
        Box::new(Self { at: at.clone(), message: message.into(), fatal: false })
    }
    /// An error caused by an earlier one that was already reported. It is not shown.
    pub(crate) fn already_reported(at: &Location) -> Box<Self> {
        Self::new(at, "")
    }
    pub(crate) fn fatal(at: &Location, message: impl Into<String>) -> Box<Self> {
        Box::new(Self { at: at.clone(), message: message.into(), fatal: true })
    }
}

/// The source texts by index. The job file is 0.
#[derive(Debug, Default)]
pub(crate) struct Sources<'a> {
    texts: Vec<(String, std::borrow::Cow<'a, str>)>,
    /// Maps Nix attribute paths to their spans in the job file (source 0).
    source_map: SourceMap,
}

impl<'a> Sources<'a> {
    /// Adds a source text and returns its index.
    pub(crate) fn add(&mut self, name: &str, text: impl Into<std::borrow::Cow<'a, str>>) -> u32 {
        self.texts.push((printable(name), text.into()));
        u32::try_from(self.texts.len() - 1).unwrap_or(u32::MAX)
    }

    /// Sets the map from Nix attribute paths to their spans in the job file (source 0).
    pub(crate) fn set_source_map(&mut self, source_map: SourceMap) {
        self.source_map = source_map;
    }

    pub(crate) fn locate(&self, error: Error) -> Diagnostic {
        let message = printable(&error.message);
        let (source, span, path) = match &error.at {
            Location::Text(span) => (span.source, Some(*span), None),
            Location::Path(path) => (0, self.source_map.find(path).map(|range| Span::new(0, range)), Some(path)),
            Location::File(source) => (*source, None, None),
        };
        let (file, text) = self.texts.get(source as usize).map(|(n, t)| (n.clone(), &**t)).unwrap_or_default();
        let message = match path {
            // Do not repeat the attribute name if it both ends the path and starts the message.
            Some(path) if !path.is_empty() => {
                let name_prefix = path.rsplit('.').next().map(|name| format!("{name}: "));
                format!("{path}: {}", name_prefix.and_then(|name_prefix| message.strip_prefix(&*name_prefix)).unwrap_or(&message))
            }
            _ => message,
        };
        Diagnostic { file, position: span.map(|span| position(text, span)), message }
    }
}

/// The errors of one parse, in the order they were found.
#[derive(Debug, Default)]
pub(crate) struct Errors {
    errors: Vec<Error>,
    truncated: bool,
    fatal: bool,
}

impl Errors {
    #[allow(clippy::boxed_local, reason = "callers hold errors boxed")]
    pub(crate) fn push(&mut self, error: Box<Error>) {
        if error.message.is_empty() && !self.errors.is_empty() {
            return;
        }
        self.fatal |= error.fatal;
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(*error);
        } else {
            // Stop parsing at the error limit; otherwise a file could make the parser format errors indefinitely.
            self.truncated = true;
            self.fatal = true;
        }
    }
    pub(crate) fn add(&mut self, at: &Location, message: impl Into<String>) {
        self.push(Error::new(at, message));
    }
    /// Returns the value, or records the error.
    pub(crate) fn take<T>(&mut self, result: Fallible<T>) -> Option<T> {
        result.map_err(|error| self.push(error)).ok()
    }
    /// Whether parsing should stop.
    pub(crate) fn is_fatal(&self) -> bool {
        self.fatal
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }
    /// Resolves the errors' positions and sorts them in source order. Errors without a position come last in their file.
    pub(crate) fn report(self, sources: &Sources<'_>) -> ParseErrors {
        let sort_key = |error: &Error| match &error.at {
            Location::Text(span) => (span.source, 0, *span),
            Location::File(source) => (*source, 1, Span { source: 0, start: 0, end: 0 }),
            Location::Path(path) => {
                let range = sources.source_map.find(path).map(|range| Span::new(0, range));
                range.map_or((0, 1, Span { source: 0, start: 0, end: 0 }), |span| (0, 0, span))
            }
        };
        let mut errors = self.errors;
        errors.sort_by_cached_key(sort_key);
        ParseErrors { errors: errors.into_iter().map(|error| sources.locate(error)).collect(), truncated: self.truncated }
    }
}

/// Replaces control characters, which would let a file send escape sequences to the user's terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() && c != '\n' && c != '\t' { '\u{fffd}' } else { c }).collect()
}

/// Quotes text for an error message, escaped and truncated.
pub(crate) fn quoted(text: &str) -> String {
    let mut chars = text.chars();
    let head: String = chars.by_ref().take(40).collect();
    if chars.next().is_some() { format!("{head:?}...") } else { format!("{head:?}") }
}

fn position(text: &str, span: Span) -> Position {
    let start = text.floor_char_boundary((span.start as usize).min(text.len()));
    let (before, after) = text.split_at(start);
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    let line_end = after.find('\n').map_or(text.len(), |at| start + at);
    let line = text.get(line_start..line_end).unwrap_or("");
    let line = line.strip_suffix('\r').unwrap_or(line);
    let column = before.get(line_start..).unwrap_or("").chars().count();
    let end = (span.end as usize).saturating_sub(line_start).min(line.len());
    let width = line.get(start - line_start..end).map_or(1, |marked| marked.chars().count().max(1));
    let skipped = if line.chars().count() <= MAX_LINE_CHARS { 0 } else { column.saturating_sub(CONTEXT_CHARS) };
    let head = if skipped > 0 { "..." } else { "" };
    let body: String = line.chars().skip(skipped).take(MAX_LINE_CHARS).collect();
    let tail = if line.chars().count() > skipped + MAX_LINE_CHARS { "..." } else { "" };
    let caret_len = width.min(body.chars().count().saturating_sub(column - skipped)).max(1);
    Position {
        line: before.matches('\n').count() + 1,
        column: column + 1,
        line_text: printable(&format!("{head}{body}{tail}")),
        caret: head.len() + column - skipped,
        caret_len,
    }
}

/// Builds the report for a single error in a single file.
pub(crate) fn report_file(error: Box<Error>, name: &str, text: &str) -> ParseErrors {
    let (mut sources, mut errors) = (Sources::default(), Errors::default());
    sources.add(name, text);
    errors.push(error);
    errors.report(&sources)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn render(text: &str, range: std::ops::Range<usize>) -> String {
        let mut sources = Sources::default();
        let source = sources.add("x.hcl", text.to_owned());
        sources.locate(*Error::new(&Location::Text(Span::new(source, range)), "it is wrong")).to_string()
    }

    #[test]
    fn caret_points_at_the_span() {
        assert_eq!(render("a = 1\n\tb = é2\r\n", 11..14), "x.hcl:2:6: it is wrong\n    \tb = é2\n    \t    ^^");
    }

    #[test]
    fn long_lines_are_truncated_and_invalid_ranges_do_not_panic() {
        let text = "x".repeat(1_000);
        let out = render(&text, 500..10_000);
        assert!(out.lines().all(|line| line.chars().count() < 140), "{out}");
        assert!(render("é", 1..99).contains(":1:1:"));
        assert!(render("", 7..9).contains(":1:1:"));
    }

    #[test]
    fn errors_beyond_the_limit_stop_the_parse() {
        let mut errors = Errors::default();
        for _ in 0..=MAX_ERRORS {
            errors.add(&Location::File(0), "no");
        }
        let report = errors.report(&Sources::default());
        assert_eq!((report.errors.len(), report.truncated), (MAX_ERRORS, true));
        assert!(report.to_string().ends_with("stopped after 20 errors"));
    }

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        assert!(!render("\u{1b}[31mred", 0..1).contains('\u{1b}'));
    }
}
