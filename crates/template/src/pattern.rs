//! Translates Go's regular expressions to those of the `regex` crate.
//!
//! In Go, `\d`, `\s`, `\w` and `\b` are ASCII, a brace that is not a repetition is a literal, and classes have no nesting or set operations.

/// Translates a Go pattern. Invalid syntax is left unchanged for `regex` to report.
pub(crate) fn translate(mut rest: &str) -> String {
    let mut out = String::new();
    while let Some(c) = next(&mut rest) {
        match c {
            '\\' if take(&mut rest, "Q") => {
                let (quoted, tail) = rest.split_once("\\E").unwrap_or((rest, ""));
                out += &regex::escape(quoted);
                rest = tail;
            }
            '\\' => out += &escape(&mut rest),
            '[' => class(&mut rest, &mut out),
            '{' if !is_repetition(rest) => out += "\\{",
            _ => out.push(c),
        }
    }
    out
}

fn next(rest: &mut &str) -> Option<char> {
    let mut chars = rest.chars();
    let first = chars.next();
    *rest = chars.as_str();
    first
}

fn take(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).map(|tail| *rest = tail).is_some()
}

fn take_while(rest: &mut &str, max: usize, predicate: impl Fn(&char) -> bool) -> String {
    let taken: String = rest.chars().take(max).take_while(predicate).collect();
    take(rest, &taken);
    taken
}

/// Whether `rest` starts with the remainder of a repetition: `n}`, `n,}` or `n,m}`.
fn is_repetition(mut rest: &str) -> bool {
    let min = take_while(&mut rest, usize::MAX, char::is_ascii_digit);
    take(&mut rest, ",");
    take_while(&mut rest, usize::MAX, char::is_ascii_digit);
    !min.is_empty() && rest.starts_with('}')
}

fn literal(c: char) -> String {
    regex::escape(c.encode_utf8(&mut [0; 4]))
}

/// Translates the escape sequence after a backslash. A character class is returned in brackets.
fn escape(rest: &mut &str) -> String {
    let Some(c) = next(rest) else { return "\\".to_owned() };
    let set = |members: &str| format!("[{}{members}]", if c.is_ascii_uppercase() { "^" } else { "" });
    let is_octal = |c: &char| c.is_digit(8);
    match c {
        'd' | 'D' => set("0-9"),
        's' | 'S' => set(r"\t\n\f\r\x20"),
        'w' | 'W' => set("0-9A-Za-z_"),
        'b' | 'B' => format!("(?-u:\\{c})"),
        'p' | 'P' if take(rest, "{^") => set(&format!("\\P{{{}", take_through_brace(rest))),
        'p' | 'P' if rest.starts_with('{') => set(&format!("\\p{}", take_through_brace(rest))),
        'p' | 'P' => set(&format!("\\p{}", take_while(rest, 1, |_| true))),
        'x' | 'u' if rest.starts_with('{') => format!("\\{c}{}", take_through_brace(rest)),
        'x' => format!("\\x{}", take_while(rest, 2, |_| true)),
        '0'..='7' if c == '0' || rest.starts_with(|c| is_octal(&c)) => {
            let digits = format!("{c}{}", take_while(rest, 2, is_octal));
            format!("\\x{{{:x}}}", u32::from_str_radix(&digits, 8).unwrap_or_default())
        }
        _ if c.is_ascii_punctuation() => literal(c),
        _ => format!("\\{c}"),
    }
}

fn take_through_brace(rest: &mut &str) -> String {
    let mut text = take_while(rest, usize::MAX, |c| *c != '}');
    text.extend(next(rest));
    text
}

/// Translates the character class after an opening bracket.
fn class(rest: &mut &str, out: &mut String) {
    out.push_str(if take(rest, "^") { "[^" } else { "[" });
    while let Some(low) = class_member(rest) {
        out.push_str(&low);
        if !low.starts_with('[') && !rest.starts_with("-]") && take(rest, "-") {
            out.push('-');
            out.extend(class_member(rest));
        }
        if take(rest, "]") {
            return out.push(']');
        }
    }
}

fn class_member(rest: &mut &str) -> Option<String> {
    let mut ahead = *rest;
    if take(&mut ahead, "[:") {
        let name = take_while(&mut ahead, usize::MAX, |c| c.is_ascii_lowercase() || *c == '^');
        if take(&mut ahead, ":]") {
            *rest = ahead;
            return Some(format!("[:{name}:]"));
        }
    }
    next(rest).map(|c| if c == '\\' { escape(rest) } else { literal(c) })
}
