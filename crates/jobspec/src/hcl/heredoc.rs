//! White space in heredocs: `~` markers and the indentation that `<<-` removes.
//!
//! The literals are read again from the source, because hcl-edit's own dedent cuts text from lines that are not indented.

use std::collections::BTreeMap;

use hcl_edit::{
    Span as _,
    template::{Directive, Element, HeredocTemplate, Strip, Template},
};

enum Piece {
    /// At most one line of the literal that starts at this offset.
    Text(usize, String),
    /// `${...}` or `%{...}`.
    Marker(Strip),
}

/// The final text of each literal, by its offset in `source`.
pub(super) fn literals(heredoc: &HeredocTemplate, source: &str) -> BTreeMap<usize, String> {
    let mut pieces = Vec::new();
    flatten(&heredoc.template, source, &mut pieces);
    // A marker strips only the adjacent line, so the next line keeps its indentation.
    for at in 1..pieces.len() {
        match pieces.get_mut(at - 1..=at) {
            Some([Piece::Text(_, text), Piece::Marker(strip)]) if strip.strip_start() => text.truncate(text.trim_end().len()),
            Some([Piece::Marker(strip), Piece::Text(_, text)]) if strip.strip_end() => *text = text.trim_start().to_owned(),
            _ => {}
        }
    }
    // The opener ends the line before the first element.
    let before = heredoc.template.get(0).and_then(|first| source.get(..first.span()?.start)).unwrap_or_default();
    if before.trim_end().strip_suffix(heredoc.delimiter.as_str()).is_some_and(|opener| opener.ends_with("<<-")) {
        dedent(&mut pieces);
    }
    let mut literals = BTreeMap::<usize, String>::new();
    for piece in pieces {
        if let Piece::Text(offset, text) = piece {
            literals.entry(offset).or_default().push_str(&text);
        }
    }
    literals
}

fn flatten(template: &Template, source: &str, pieces: &mut Vec<Piece>) {
    for element in template.iter() {
        match element {
            Element::Literal(literal) => {
                let span = literal.span().unwrap_or_default();
                let text = source.get(span.clone()).unwrap_or_default().replace("$${", "${").replace("%%{", "%{");
                pieces.extend(text.split_inclusive('\n').map(|line| Piece::Text(span.start, line.to_owned())));
            }
            Element::Interpolation(interpolation) => pieces.push(Piece::Marker(interpolation.strip)),
            Element::Directive(directive) => {
                let (first, second, end) = match &**directive {
                    Directive::If(d) => {
                        ((d.if_expr.strip, &d.if_expr.template), d.else_expr.as_ref().map(|e| (e.strip, &e.template)), d.endif_expr.strip)
                    }
                    Directive::For(d) => ((d.for_expr.strip, &d.for_expr.template), None, d.endfor_expr.strip),
                };
                for (strip, body) in std::iter::once(first).chain(second) {
                    pieces.push(Piece::Marker(strip));
                    flatten(body, source, pieces);
                }
                pieces.push(Piece::Marker(end));
            }
        }
    }
}

/// Removes the indentation that all lines share. Blank lines are left alone.
fn dedent(pieces: &mut [Piece]) {
    let (mut lines, mut starts_line) = (Vec::new(), true);
    for piece in pieces {
        match piece {
            Piece::Marker(_) if starts_line => return,
            Piece::Marker(_) => {}
            Piece::Text(_, text) => {
                let ends_line = text.ends_with('\n');
                if starts_line && !(ends_line && text.trim().is_empty()) {
                    lines.push(text);
                }
                starts_line = ends_line;
            }
        }
    }
    let indent = lines.iter().map(|line| line.chars().take_while(|c| c.is_whitespace()).count()).min().unwrap_or(0);
    for line in lines {
        *line = line.chars().skip(indent).collect();
    }
}
