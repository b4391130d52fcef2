//! Whitespace handling in heredocs: `~` strip markers and the indentation that `<<-` removes.
//!
//! The literals are read again from the source, because hcl-edit's own dedent cuts text from lines that are not indented.

use std::collections::BTreeMap;

use hcl_edit::{
    Span as _,
    template::{Directive, Element, HeredocTemplate, Strip, Template},
};

enum Segment {
    /// One line, or part of a line, of a literal, with the literal's start offset in the source.
    Text(usize, String),
    /// `${...}` or `%{...}`.
    Marker(Strip),
}

/// Returns each literal's text after stripping and dedenting, keyed by its offset in `source`.
pub(super) fn literals(heredoc: &HeredocTemplate, source: &str) -> BTreeMap<usize, String> {
    let mut segments = Vec::new();
    flatten(&heredoc.template, source, &mut segments);
    // Apply `~` markers. A marker strips only the adjacent line, so the next line keeps its indentation.
    for at in 1..segments.len() {
        match segments.get_mut(at - 1..=at) {
            Some([Segment::Text(_, text), Segment::Marker(strip)]) if strip.strip_start() => text.truncate(text.trim_end().len()),
            Some([Segment::Marker(strip), Segment::Text(_, text)]) if strip.strip_end() => *text = text.trim_start().to_owned(),
            _ => {}
        }
    }
    // Dedent if the heredoc opens with `<<-DELIMITER`, which is the last text before the first element.
    let before = heredoc.template.get(0).and_then(|first| source.get(..first.span()?.start)).unwrap_or_default();
    if before.trim_end().strip_suffix(heredoc.delimiter.as_str()).is_some_and(|opener| opener.ends_with("<<-")) {
        dedent(&mut segments);
    }
    let mut literals = BTreeMap::<usize, String>::new();
    for segment in segments {
        if let Segment::Text(offset, text) = segment {
            literals.entry(offset).or_default().push_str(&text);
        }
    }
    literals
}

fn flatten(template: &Template, source: &str, segments: &mut Vec<Segment>) {
    for element in template.iter() {
        match element {
            Element::Literal(literal) => {
                let span = literal.span().unwrap_or_default();
                let text = source.get(span.clone()).unwrap_or_default().replace("$${", "${").replace("%%{", "%{");
                segments.extend(text.split_inclusive('\n').map(|line| Segment::Text(span.start, line.to_owned())));
            }
            Element::Interpolation(interpolation) => segments.push(Segment::Marker(interpolation.strip)),
            Element::Directive(directive) => {
                let (first, second, end) = match &**directive {
                    Directive::If(d) => {
                        ((d.if_expr.strip, &d.if_expr.template), d.else_expr.as_ref().map(|e| (e.strip, &e.template)), d.endif_expr.strip)
                    }
                    Directive::For(d) => ((d.for_expr.strip, &d.for_expr.template), None, d.endfor_expr.strip),
                };
                for (strip, body) in std::iter::once(first).chain(second) {
                    segments.push(Segment::Marker(strip));
                    flatten(body, source, segments);
                }
                segments.push(Segment::Marker(end));
            }
        }
    }
}

/// Removes the indentation that all lines share. Blank lines are left alone.
fn dedent(segments: &mut [Segment]) {
    let (mut lines, mut starts_line) = (Vec::new(), true);
    for segment in segments {
        match segment {
            Segment::Marker(_) if starts_line => return,
            Segment::Marker(_) => {}
            Segment::Text(_, text) => {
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
