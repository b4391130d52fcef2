//! User-facing evaluation errors, with message, position, source line and caret. Internally an error is a lightweight [`Failure`] with
//! spans.

use std::fmt;
use std::ops::Deref;

use crate::limits::MAX_TRACE;
use crate::syntax::Span;

/// The longest source line that an error shows, in characters.
const MAX_LINE_CHARS: usize = 120;
/// The longest message, in characters.
const MAX_MESSAGE_CHARS: usize = 2_000;
/// The number of characters shown before the error column when a line is truncated.
const CONTEXT_CHARS: usize = 40;

/// The kinds of error that a caller may want to distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The source is not valid Nix.
    Syntax,
    /// A run-time error, such as a type mismatch, a missing attribute or a division by zero.
    Evaluation,
    /// The program called `throw`.
    Thrown,
    /// An `assert` failed.
    Assertion,
    /// The program called `abort`.
    Aborted,
    /// One of the [`Limits`](crate::Limits) was exceeded.
    Limit,
    /// Nix that this evaluator does not support, or an attribute that its `lib` lacks. Real Nix may succeed.
    Unsupported,
    /// A file could not be read, or a path is not allowed.
    File,
    /// A bug in the evaluator.
    Internal,
}

/// One frame of an error's stack trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceEntry {
    /// The operation in progress, such as `while calling the function 'mkGroup'`.
    pub message: String,
    /// The file name.
    pub file: String,
    /// 1-based line number.
    pub line: usize,
    /// 1-based column, in characters.
    pub column: usize,
}

/// An evaluation error: a [`Report`], boxed to keep results small. `Display` prints `file:line:column: message`, the source line, a caret
/// and the trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvalError {
    report: Box<Report>,
}

impl Deref for EvalError {
    type Target = Report;

    fn deref(&self) -> &Report {
        &self.report
    }
}

/// The details of an evaluation error, accessed through [`EvalError`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The kind of error.
    pub kind: ErrorKind,
    /// The problem and, where helpful, how to fix it.
    pub message: String,
    /// The file name, relative to the job's directory.
    pub file: String,
    /// 1-based line number.
    pub line: usize,
    /// 1-based column, in characters.
    pub column: usize,
    /// The source line, truncated around the column if it is very long.
    pub line_text: String,
    /// The stack trace, innermost frame first.
    pub trace: Vec<TraceEntry>,
    /// The number of outer frames omitted from `trace`.
    pub trace_omitted: usize,
    caret_start: usize,
    caret_len: usize,
}

impl EvalError {
    pub(crate) fn locate(failure: Failure, sources: &[Source]) -> Self {
        let fallback = Source { name: String::new(), text: "".into() };
        let source = sources.get(failure.span.file as usize).unwrap_or(&fallback);
        let position = source.position(failure.span.start);
        let snippet = Snippet::new(&position, failure.span);
        let report = Report {
            kind: failure.kind,
            message: printable(&failure.message),
            file: source.name.clone(),
            line: position.line,
            column: position.column,
            line_text: snippet.text,
            trace: failure.trace.iter().map(|frame| frame.locate(sources)).collect(),
            trace_omitted: failure.trace_omitted,
            caret_start: snippet.caret_start,
            caret_len: snippet.caret_len,
        };
        Self { report: Box::new(report) }
    }

    /// An error that applies to the whole file rather than a position in it.
    pub(crate) fn whole_file(kind: ErrorKind, file: &str, message: String) -> Self {
        let report = Report {
            kind,
            message: printable(&message),
            file: printable(file),
            line: 1,
            column: 1,
            line_text: String::new(),
            trace: Vec::new(),
            trace_omitted: 0,
            caret_start: 0,
            caret_len: 0,
        };
        Self { report: Box::new(report) }
    }
}

impl fmt::Display for EvalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}: {}", self.file, self.line, self.column, self.message)?;
        if self.caret_len > 0 {
            // Preserve tabs so that the caret lines up with its character.
            let indent: String = self.line_text.chars().take(self.caret_start).map(|c| if c == '\t' { '\t' } else { ' ' }).collect();
            write!(f, "\n    {}\n    {indent}{}", self.line_text, "^".repeat(self.caret_len))?;
        }
        for frame in &self.trace {
            write!(f, "\n  {} ({}:{}:{})", frame.message, frame.file, frame.line, frame.column)?;
        }
        if self.trace_omitted > 0 {
            write!(f, "\n  and {} more calls outside these", self.trace_omitted)?;
        }
        Ok(())
    }
}

impl std::error::Error for EvalError {}

/// Sanitises a message. It is truncated because it can quote names and strings from the program, and control characters are replaced
/// because they would let a file send escape sequences to the user's terminal.
fn printable(text: &str) -> String {
    let mut out: String = text.chars().take(MAX_MESSAGE_CHARS).map(replace_control).collect();
    if text.chars().nth(MAX_MESSAGE_CHARS).is_some() {
        out.push_str("...");
    }
    out
}

fn replace_control(c: char) -> char {
    if c.is_control() && c != '\n' && c != '\t' { '\u{fffd}' } else { c }
}

/// A source text and its name in error messages.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    pub(crate) name: String,
    pub(crate) text: std::rc::Rc<str>,
}

struct Position<'a> {
    line: usize,
    column: usize,
    line_start: usize,
    line_text: &'a str,
}

impl Source {
    fn position(&self, offset: u32) -> Position<'_> {
        let text: &str = &self.text;
        let offset = text.floor_char_boundary((offset as usize).min(text.len()));
        let (before, after) = text.split_at(offset);
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        let line_end = after.find('\n').map_or(text.len(), |at| offset + at);
        let line_text = text.get(line_start..line_end).unwrap_or("");
        Position {
            line: before.matches('\n').count() + 1,
            column: before.get(line_start..).unwrap_or("").chars().count() + 1,
            line_start,
            line_text: line_text.strip_suffix('\r').unwrap_or(line_text),
        }
    }
}

struct Snippet {
    text: String,
    caret_start: usize,
    caret_len: usize,
}

impl Snippet {
    fn new(position: &Position<'_>, span: Span) -> Self {
        let end = (span.end as usize).saturating_sub(position.line_start).min(position.line_text.len());
        let start = (span.start as usize).saturating_sub(position.line_start);
        let width = position.line_text.get(start..end).map_or(1, |text| text.chars().count().max(1));
        let line: String = position.line_text.chars().map(replace_control).collect();
        let first = position.column - 1;
        if line.chars().count() <= MAX_LINE_CHARS {
            return Self { text: line, caret_start: first, caret_len: width };
        }
        let skipped = first.saturating_sub(CONTEXT_CHARS);
        let body: String = line.chars().skip(skipped).take(MAX_LINE_CHARS).collect();
        let head = if skipped > 0 { "..." } else { "" };
        let caret_start = head.len() + first - skipped;
        let caret_len = width.min(body.chars().count().saturating_sub(first - skipped)).max(1);
        let tail = if line.chars().count() > skipped + MAX_LINE_CHARS { "..." } else { "" };
        Self { text: format!("{head}{body}{tail}"), caret_start, caret_len }
    }
}

/// A trace frame whose span has not been resolved to a position yet.
#[derive(Debug, Clone)]
pub(crate) struct Frame {
    message: String,
    span: Span,
}

impl Frame {
    fn locate(&self, sources: &[Source]) -> TraceEntry {
        let (file, line, column) = match sources.get(self.span.file as usize) {
            Some(source) => {
                let position = source.position(self.span.start);
                (source.name.clone(), position.line, position.column)
            }
            None => (String::new(), 0, 0),
        };
        TraceEntry { message: printable(&self.message), file, line, column }
    }
}

/// An error propagating through the evaluator, with unresolved spans.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) kind: ErrorKind,
    pub(crate) message: String,
    pub(crate) span: Span,
    trace: Vec<Frame>,
    trace_omitted: usize,
}

/// The evaluator's result type. The error is boxed to keep results small, because they pass through every frame of the recursion.
pub(crate) type Fallible<T> = Result<T, Box<Failure>>;

impl Failure {
    pub(crate) fn new(kind: ErrorKind, span: Span, message: impl Into<String>) -> Box<Self> {
        Box::new(Self { kind, message: message.into(), span, trace: Vec::new(), trace_omitted: 0 })
    }

    /// Whether `tryEval` catches this error. It catches only `throw` and failed assertions: not type errors, and never limit errors.
    pub(crate) fn is_catchable(&self) -> bool {
        matches!(self.kind, ErrorKind::Thrown | ErrorKind::Assertion)
    }

    /// Adds an outer frame to the trace.
    pub(crate) fn with_frame(mut self: Box<Self>, span: Span, message: impl FnOnce() -> String) -> Box<Self> {
        if self.trace.len() < MAX_TRACE {
            self.trace.push(Frame { message: message(), span });
        } else {
            self.trace_omitted += 1;
        }
        self
    }
}
