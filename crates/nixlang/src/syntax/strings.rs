//! Processes string literals: escape sequences, and indentation stripping for `''` strings. Interpolations are treated as opaque.

/// A segment of a string literal. `T` represents an interpolation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Segment<T> {
    Text(String),
    Interpolation(T),
}

/// Unescapes the segments of a `"..."` string.
pub(super) fn plain<T>(segments: Vec<Segment<T>>) -> Vec<Segment<T>> {
    let unescape = |segment| match segment {
        Segment::Text(raw) => Segment::Text(unescape_plain(&raw)),
        interpolation => interpolation,
    };
    segments.into_iter().map(unescape).collect()
}

fn unescape_plain(raw: &str) -> String {
    let mut text = String::with_capacity(raw.len());
    let mut rest = raw.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\\' => text.extend(rest.next().map(escape)),
            // As in Nix, CR and CRLF line endings become LF.
            '\r' => {
                rest.next_if_eq(&'\n');
                text.push('\n');
            }
            other => text.push(other),
        }
    }
    text
}

fn escape(c: char) -> char {
    match c {
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        other => other,
    }
}

/// A fragment of a `''` string.
enum Fragment<T> {
    /// Literal text, whose spaces may be indentation.
    Raw(String),
    /// The result of an escape, which is never indentation even if it is a space.
    Escaped(String),
    Interpolation(T),
}

/// Processes the segments of a `''...''` string: unescapes them and removes a blank first line, the common indentation, and the spaces
/// before closing quotes that are on their own line.
pub(super) fn indented<T>(segments: Vec<Segment<T>>) -> Vec<Segment<T>> {
    let mut fragments = Vec::new();
    for (index, segment) in segments.into_iter().enumerate() {
        match segment {
            Segment::Text(raw) => split(if index == 0 { without_blank_first_line(&raw) } else { &raw }, &mut fragments),
            Segment::Interpolation(inner) => fragments.push(Fragment::Interpolation(inner)),
        }
    }
    let indentation = min_indentation(&fragments);
    strip(fragments, indentation)
}

fn without_blank_first_line(raw: &str) -> &str {
    raw.trim_start_matches(' ').strip_prefix('\n').unwrap_or(raw)
}

/// Splits out the escapes: `'''` is `''`, `''$` is `$`, and `''\c` is the escape `\c`.
fn split<T>(raw: &str, fragments: &mut Vec<Fragment<T>>) {
    let mut rest = raw;
    while let Some(at) = rest.find("''") {
        let (before, quotes) = rest.split_at(at);
        let after = quotes.get(2..).unwrap_or("");
        let mut chars = after.chars();
        let text = match chars.next() {
            Some('\'') => "''".to_owned(),
            Some('$') => "$".to_owned(),
            Some('\\') => chars.next().map(escape).map(String::from).unwrap_or_default(),
            // The tokenizer ends the string at any other pair of quotes.
            _ => break,
        };
        if !before.is_empty() {
            fragments.push(Fragment::Raw(before.to_owned()));
        }
        fragments.push(Fragment::Escaped(text));
        rest = chars.as_str();
    }
    if !rest.is_empty() {
        fragments.push(Fragment::Raw(rest.to_owned()));
    }
}

/// The minimum indentation of all non-blank lines.
fn min_indentation<T>(fragments: &[Fragment<T>]) -> usize {
    let mut min = usize::MAX;
    let mut spaces = Some(0);
    for fragment in fragments {
        let Fragment::Raw(raw) = fragment else {
            min = spaces.take().map_or(min, |spaces| min.min(spaces));
            continue;
        };
        for c in raw.chars() {
            spaces = match (c, spaces) {
                ('\n', _) => Some(0),
                (' ', Some(spaces)) => Some(spaces + 1),
                (_, Some(spaces)) => {
                    min = min.min(spaces);
                    None
                }
                (_, None) => None,
            };
        }
    }
    min
}

fn strip<T>(fragments: Vec<Fragment<T>>, indentation: usize) -> Vec<Segment<T>> {
    let mut segments = Vec::new();
    let last = fragments.len().saturating_sub(1);
    // The number of spaces that may still be dropped; zero in the middle of a line.
    let mut droppable = indentation;
    for (index, fragment) in fragments.into_iter().enumerate() {
        match fragment {
            Fragment::Raw(raw) => {
                let mut text = strip_lines(&raw, indentation, &mut droppable);
                if index == last {
                    drop_blank_last_line(&mut text);
                }
                segments.push(Segment::Text(text));
            }
            Fragment::Escaped(text) => {
                // As in Nix, an escaped newline starts a line whose indentation is stripped.
                droppable = if text == "\n" { indentation } else { 0 };
                segments.push(Segment::Text(text));
            }
            Fragment::Interpolation(inner) => {
                droppable = 0;
                segments.push(Segment::Interpolation(inner));
            }
        }
    }
    segments
}

fn strip_lines(raw: &str, indentation: usize, droppable: &mut usize) -> String {
    let mut text = String::with_capacity(raw.len());
    for c in raw.chars() {
        match c {
            ' ' if *droppable > 0 => *droppable -= 1,
            '\n' => {
                *droppable = indentation;
                text.push(c);
            }
            other => {
                *droppable = 0;
                text.push(other);
            }
        }
    }
    text
}

fn drop_blank_last_line(text: &mut String) {
    let line = text.rfind('\n').map(|at| at + 1);
    if let Some(line) = line
        && text.get(line..).is_some_and(|rest| rest.chars().all(|c| c == ' '))
    {
        text.truncate(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(segments: Vec<Segment<()>>) -> String {
        let show = |segment: &Segment<()>| match segment {
            Segment::Text(text) => text.clone(),
            Segment::Interpolation(()) => "@".into(),
        };
        segments.iter().map(show).collect()
    }

    fn dedent(raw: &str) -> String {
        render(indented(vec![Segment::Text(raw.into())]))
    }

    #[test]
    fn common_indentation_is_stripped() {
        assert_eq!(dedent("\n    a\n      b\n    c\n  "), "a\n  b\nc\n");
        assert_eq!(dedent("  \n  a\n\n   b"), "a\n\n b");
        assert_eq!(dedent("a\n  b"), "a\n  b");
        assert_eq!(dedent("\n  a\n      \n  b\n"), "a\n    \nb\n");
        assert_eq!(dedent("\n\ta\n"), "\ta\n");
        assert_eq!(dedent("   "), "");
    }

    #[test]
    fn escapes_are_not_indentation() {
        assert_eq!(dedent("\n  a ''$ ''' ''\\t ''\\x\n"), "a $ '' \t x\n");
        assert_eq!(dedent("\n  ''\\n  a ''\\n  b\n"), "\na \nb\n");
        assert_eq!(dedent("  ''\\ a"), " a");
    }

    #[test]
    fn interpolations_end_an_indentation() {
        let segments = vec![
            Segment::Text("\n    ".into()),
            Segment::Interpolation(()),
            Segment::Text(" x\n      ".into()),
            Segment::Interpolation(()),
            Segment::Text("\n  ".into()),
        ];
        assert_eq!(render(indented(segments)), "@ x\n  @\n");
    }

    #[test]
    fn plain_strings_are_unescaped() {
        let segments = vec![Segment::<()>::Text("a\\n\\\"\\$\\q\r\nb\rc\\\\".into())];
        assert_eq!(render(plain(segments)), "a\n\"$q\nb\nc\\");
    }
}
