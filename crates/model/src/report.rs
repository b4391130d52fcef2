//! Collects errors and warnings with their location in a job: `group "web" -> task "server" -> resources: memory must be ...`.

/// Maximum number of lines in a report. Further lines are only counted, so that a malicious job cannot cause an unbounded response.
pub(crate) const MAX_LINES: usize = 100;
/// Maximum number of characters of user text that a message quotes.
const MAX_QUOTED: usize = 64;

/// Errors and warnings, each with its location, in the order found.
#[derive(Debug, Default)]
pub struct Report {
    path: Vec<String>,
    lines: Vec<String>,
    omitted: usize,
    warnings: Vec<String>,
}

impl Report {
    /// Runs `f` with `segment` appended to the current location.
    pub fn within(&mut self, segment: impl Into<String>, f: impl FnOnce(&mut Self)) {
        self.path.push(segment.into());
        f(self);
        self.path.pop();
    }

    /// The current location as text; `job` at the top level.
    pub fn location(&self) -> String {
        if self.path.is_empty() { "job".to_owned() } else { self.path.join(" -> ") }
    }

    /// Whether the current location is the job itself.
    pub fn at_top(&self) -> bool {
        self.path.is_empty()
    }

    /// Adds an error line without a location prefix.
    pub fn push_line(&mut self, text: String) {
        if self.lines.len() < MAX_LINES {
            self.lines.push(text);
        } else {
            self.omitted += 1;
        }
    }

    /// Adds an error at the current location.
    pub fn error(&mut self, message: impl std::fmt::Display) {
        let line = format!("{}: {message}", self.location());
        self.push_line(line);
    }

    /// Adds a warning at the current location, for something that is allowed but probably unintended.
    pub fn warn(&mut self, message: impl std::fmt::Display) {
        let line = format!("{}: {message}", self.location());
        if self.warnings.len() < MAX_LINES {
            self.warnings.push(line);
        }
    }

    /// Removes and returns the warnings.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// The error lines, followed by a count of any omitted ones.
    pub fn into_lines(mut self) -> Vec<String> {
        if self.omitted > 0 {
            self.lines.push(format!("and {} more", self.omitted));
        }
        self.lines
    }
}

/// Quotes user text for a message, escaping control characters and truncating it.
pub fn quoted(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED) {
        Some((end, _)) => format!("{:?}...", text.get(..end).unwrap_or_default()),
        None => format!("{text:?}"),
    }
}

/// The location segment of a labelled block: `task "server"`. An unnamed block is identified by its position.
pub fn labelled(block: &str, label: &str, index: usize) -> String {
    if label.is_empty() { format!("{block} {}", index + 1) } else { format!("{block} {}", quoted(label)) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn lines_are_bounded_and_the_rest_is_counted() {
        let fill = |n: usize| {
            let mut r = Report::default();
            (0..n).for_each(|i| r.error(i));
            r.into_lines()
        };
        assert_eq!(fill(MAX_LINES).len(), MAX_LINES);
        let overflowed = fill(MAX_LINES + 1);
        assert_eq!(overflowed.len(), MAX_LINES + 1);
        assert_eq!(overflowed[MAX_LINES], "and 1 more");
    }

    #[test]
    fn quotes_are_cut_and_escaped() {
        assert_eq!(quoted(&"é".repeat(MAX_QUOTED)), format!("{:?}", "é".repeat(MAX_QUOTED)));
        assert_eq!(quoted(&"é".repeat(MAX_QUOTED + 1)), format!("{:?}...", "é".repeat(MAX_QUOTED)));
        assert_eq!(quoted("a\u{1b}[2J"), "\"a\\u{1b}[2J\"");
    }
}
