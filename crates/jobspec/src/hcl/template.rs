//! Templates: strings with `${ ... }` and `%{ ... }`. Run-time references such as `${node.datacenter}` are kept verbatim for the client
//! node to interpolate.

use std::{borrow::Cow, collections::BTreeMap};

use hcl_edit::{
    expr::{Expression, TraversalOperator},
    template::{Directive, Element, ForDirective, HeredocTemplate, Interpolation, StringTemplate, Template},
};

use super::{
    eval::{Context, Env, SourceUnit, check_limit, is_runtime_root, pairs, source_text},
    scope::Scope,
};
use crate::{
    diagnostic::{Error, Fallible, Location},
    value::Value,
};

/// Evaluates a quoted string. A string that is a single interpolation yields that value, whatever its type.
pub(crate) fn string(cx: &Context<'_>, template: &StringTemplate, unit: SourceUnit<'_>, env: &Env<'_>) -> Fallible<Value> {
    let at = template.get(0).map_or(Location::File(unit.source), |first| {
        let last = template.get(template.len().saturating_sub(1)).unwrap_or(first);
        unit.at(super::eval::merge_ranges(hcl_edit::Span::span(first), hcl_edit::Span::span(last)))
    });
    quoted(cx, template, unit, env, &at)
}

/// As [`string`], for a bare template.
pub(crate) fn quoted(cx: &Context<'_>, template: &Template, unit: SourceUnit<'_>, env: &Env<'_>, at: &Location) -> Fallible<Value> {
    match template.as_single_element() {
        Some(Element::Interpolation(i)) if !is_runtime_reference(&i.expr, env) => cx.eval(&i.expr, unit, env),
        _ => render(cx, template, unit, env, at),
    }
}

/// Renders a template to a string.
pub(crate) fn render(cx: &Context<'_>, template: &Template, unit: SourceUnit<'_>, env: &Env<'_>, at: &Location) -> Fallible<Value> {
    write(cx, template, None, unit, env, at)
}

/// Renders a heredoc to a string.
pub(crate) fn heredoc(cx: &Context<'_>, heredoc: &HeredocTemplate, unit: SourceUnit<'_>, env: &Env<'_>, at: &Location) -> Fallible<Value> {
    check_limit(at, cx.budget.charge(hcl_edit::Span::span(&heredoc.template).map_or(0, |span| span.len() / 8)))?;
    write(cx, &heredoc.template, Some(super::heredoc::literals(heredoc, unit.text)).as_ref(), unit, env, at)
}

fn write(
    cx: &Context<'_>,
    template: &Template,
    heredoc: Option<&BTreeMap<usize, String>>,
    unit: SourceUnit<'_>,
    env: &Env<'_>,
    at: &Location,
) -> Fallible<Value> {
    let mut out = Renderer { cx, text: String::new(), heredoc };
    out.elements(template, unit, env)?;
    cx.text(out.text, at)
}

/// Whether the expression is a reference whose root name the job file does not define, and so is meant for the client node or a shell.
fn is_runtime_reference(expression: &Expression, env: &Env<'_>) -> bool {
    let root = match expression {
        Expression::Variable(name) => name,
        Expression::Traversal(t) => {
            let splat = |op: &TraversalOperator| matches!(op, TraversalOperator::AttrSplat(_) | TraversalOperator::FullSplat(_));
            match &t.expr {
                Expression::Variable(name) if !t.operators.iter().any(|op| splat(op.value())) => name,
                _ => return false,
            }
        }
        _ => return false,
    };
    !Scope::is_root(root.as_str()) && env.get(root.as_str()).is_none()
}

struct Renderer<'c, 'a> {
    cx: &'c Context<'a>,
    text: String,
    /// In a heredoc, the literals by offset, already stripped and dedented.
    heredoc: Option<&'c BTreeMap<usize, String>>,
}

impl Renderer<'_, '_> {
    fn elements(&mut self, template: &Template, unit: SourceUnit<'_>, env: &Env<'_>) -> Fallible<()> {
        // This recurses for each template nested in a directive. Such a template is not an expression, so it does not add to the evaluation
        // depth.
        let elements: Vec<&Element> = template.iter().collect();
        for (i, element) in elements.iter().enumerate() {
            let before = i.checked_sub(1).and_then(|i| elements.get(i)).is_some_and(|e| strip_flags(e).1);
            let after = elements.get(i + 1).is_some_and(|e| strip_flags(e).0);
            self.element(element, (before, after), unit, env)?;
        }
        Ok(())
    }

    fn element(&mut self, element: &Element, strip: (bool, bool), unit: SourceUnit<'_>, env: &Env<'_>) -> Fallible<()> {
        match element {
            Element::Literal(literal) if self.heredoc.is_some() => {
                let text = self.heredoc.and_then(|literals| literals.get(&hcl_edit::Span::span(literal)?.start));
                self.push(Cow::Borrowed(text.map_or("", String::as_str)), &unit.at_node(element))
            }
            Element::Literal(text) => self.push(stripped(text.value(), strip), &unit.at_node(element)),
            Element::Interpolation(i) => self.interpolation(i, unit, env),
            Element::Directive(directive) => match &**directive {
                Directive::If(d) => {
                    let (inner, strip) = match &d.else_expr {
                        _ if self.cx.condition(&d.if_expr.cond_expr, unit, env)? => {
                            let end = d.else_expr.as_ref().map_or(d.endif_expr.strip, |e| e.strip);
                            (Some(&d.if_expr.template), (d.if_expr.strip.strip_end(), end.strip_start()))
                        }
                        Some(e) => (Some(&e.template), (e.strip.strip_end(), d.endif_expr.strip.strip_start())),
                        None => (None, (false, false)),
                    };
                    inner.map_or(Ok(()), |template| self.directive_body(template, strip, unit, env))
                }
                Directive::For(d) => self.for_directive(d, unit, env),
            },
        }
    }

    fn for_directive(&mut self, d: &ForDirective, unit: SourceUnit<'_>, env: &Env<'_>) -> Fallible<()> {
        let intro = &d.for_expr;
        let collection = self.cx.eval(&intro.collection_expr, unit, env)?;
        let strip = (intro.strip.strip_end(), d.endfor_expr.strip.strip_start());
        for (key, value) in pairs(&collection, &unit.at_node(&intro.collection_expr))? {
            check_limit(&unit.at_node(&intro.collection_expr), self.cx.budget.charge(1))?;
            match &intro.key_var {
                Some(key_var) => {
                    let names = [(intro.value_var.as_str(), value), (key_var.as_str(), key)];
                    self.directive_body(&intro.template, strip, unit, &env.with(&names))?;
                }
                None => self.directive_body(&intro.template, strip, unit, &env.with(&[(intro.value_var.as_str(), value)]))?,
            }
        }
        Ok(())
    }

    /// Renders the body of a directive, trimming its ends according to the directive's strip markers.
    fn directive_body(&mut self, template: &Template, strip: (bool, bool), unit: SourceUnit<'_>, env: &Env<'_>) -> Fallible<()> {
        let start = self.text.len();
        self.elements(template, unit, env)?;
        let written = self.text.get(start..).unwrap_or("");
        let kept = stripped(written, strip);
        if self.heredoc.is_none() && kept.len() < written.len() {
            let kept = kept.into_owned();
            self.text.truncate(start);
            self.text.push_str(&kept);
        }
        Ok(())
    }

    fn interpolation(&mut self, i: &Interpolation, unit: SourceUnit<'_>, env: &Env<'_>) -> Fallible<()> {
        let at = unit.at_node(i);
        if is_runtime_reference(&i.expr, env) {
            let verbatim = hcl_edit::Span::span(i).and_then(|range| unit.text.get(range)).filter(|_| strips_nothing(i));
            self.warn_if_typo(&i.expr, &at);
            let text = verbatim.map_or_else(|| format!("${{{}}}", source_text(&i.expr, unit)).into(), Cow::Borrowed);
            return self.push(text, &at);
        }
        let value = self.cx.eval(&i.expr, unit, env)?;
        match value.to_text() {
            Some(text) => self.push(Cow::Borrowed(&text), &at),
            None => Err(Error::new(&at, format!("only strings, numbers and booleans can be interpolated, found {}", value.describe()))),
        }
    }

    /// Warns about a likely typo such as `${vra.x}`, which is kept verbatim as in Nomad.
    fn warn_if_typo(&self, expression: &Expression, at: &Location) {
        if let Expression::Traversal(t) = expression
            && let Expression::Variable(root) = &t.expr
            && !is_runtime_root(root.as_str())
            && let Some(near) = self.cx.budget.nearest(root.as_str(), ["var", "local"].into_iter())
        {
            let message =
                format!("{0} is not defined in the job file, so ${{{0}...}} is left unchanged: did you mean {near}?", root.as_str());
            self.cx.warn(at, message);
        }
    }

    fn push(&mut self, text: Cow<'_, str>, at: &Location) -> Fallible<()> {
        if self.text.len() + text.len() > self.cx.budget.limits().value_bytes {
            let message = format!("a text has more than {} bytes, the limit", self.cx.budget.limits().value_bytes);
            return Err(Error::fatal(at, message));
        }
        check_limit(at, self.cx.budget.charge(1 + text.len() / 64))?;
        self.text.push_str(&text);
        Ok(())
    }
}

/// Whether the element's `~` markers strip whitespace from the literal before it, and from the literal after it.
fn strip_flags(element: &Element) -> (bool, bool) {
    match element {
        Element::Literal(_) => (false, false),
        Element::Interpolation(i) => (i.strip.strip_start(), i.strip.strip_end()),
        Element::Directive(d) => match &**d {
            Directive::If(d) => (d.if_expr.strip.strip_start(), d.endif_expr.strip.strip_end()),
            Directive::For(d) => (d.for_expr.strip.strip_start(), d.endfor_expr.strip.strip_end()),
        },
    }
}

fn strips_nothing(i: &Interpolation) -> bool {
    !i.strip.strip_start() && !i.strip.strip_end()
}

fn stripped(text: &str, (start, end): (bool, bool)) -> Cow<'_, str> {
    let text = if start { text.trim_start() } else { text };
    Cow::Borrowed(if end { text.trim_end() } else { text })
}
