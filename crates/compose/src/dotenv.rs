//! Reads `.env` and `env_file` files in Compose's dialect, which has interpolation and quoted values of several lines.

use crate::{
    Conversion, Error, Source,
    budget::{Budget, ENTRY_BYTES},
    node::Text,
    secret,
    stages::Assignment,
};
use compose_lens::{
    diagnostic::Severity,
    interpolation::{EnvironmentProvider, EnvironmentValue, InterpolationInput, interpolate},
    source::{SourceId, SourceSpan},
};
use std::collections::BTreeMap;

/// Variables by name. Each is marked as secret if its name or value looks like one.
#[derive(Clone, Default)]
pub(crate) struct Environment(pub(crate) BTreeMap<String, Text>);

/// Looks in one environment, then in another, and counts each value that it hands out.
pub(crate) struct Layers<'a> {
    pub(crate) first: &'a Environment,
    pub(crate) second: &'a Environment,
    pub(crate) budget: &'a Budget,
}

impl EnvironmentProvider for Layers<'_> {
    fn get(&self, name: &str) -> Option<EnvironmentValue> {
        let text = self.first.0.get(name).or_else(|| self.second.0.get(name))?;
        // A lookup cannot fail, so the caller checks the budget before it uses the result.
        let value = if self.budget.take(text.value.len()) { text.value.as_str() } else { "" };
        Some(if text.is_secret { EnvironmentValue::sensitive(value) } else { EnvironmentValue::plain(value) })
    }
}

impl Layers<'_> {
    /// Interpolates a value whose errors are reported elsewhere.
    pub(crate) fn preview(&self, template: &str) -> String {
        expand(template, self, "").map_or_else(|_| template.to_owned(), |(text, _)| text.value)
    }
}

impl Environment {
    pub(crate) fn set(&mut self, name: &str, mut text: Text) {
        text.is_secret |= secret::is_secret(name, &text.value);
        self.0.insert(name.to_owned(), text);
    }

    /// Sets a variable to its value in `outer`, if it has one.
    pub(crate) fn inherit(&mut self, name: &str, outer: &Environment, budget: &Budget, place: &str) -> Result<(), Error> {
        if let Some(text) = outer.0.get(name) {
            budget.spend(text.value.len(), place)?;
            self.set(name, text.clone());
        }
        Ok(())
    }

    /// What a copy costs of the [`Budget`].
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, text)| ENTRY_BYTES + name.len() + text.value.len()).sum()
    }

    /// Adds the variables of a file. References are looked up in `outer`, then among those set so far.
    pub(crate) fn read(&mut self, source: &Source, outer: &Environment, is_raw: bool, out: &mut Conversion) -> Result<(), Error> {
        let Some(overrides) = &source.overrides else { return self.read_lines(source, outer, is_raw, out) };
        out.budget.spend(self.bytes() + outer.bytes(), &source.name)?;
        let mut original = self.clone();
        original.read_lines(source, outer, is_raw, &mut Conversion::default())?;
        let mut changed = original.clone();
        changed.read_lines(overrides, outer, is_raw, out)?;
        changed.0.retain(|name, text| original.0.get(name).is_none_or(|old| old.value != text.value));
        // The file is read again, because its URLs may be made of an overridden password.
        let visible = Environment(changed.0.clone().into_iter().chain(outer.0.clone()).collect());
        self.read_lines(source, &visible, is_raw, out)?;
        self.0.extend(changed.0);
        Ok(())
    }

    fn read_lines(&mut self, source: &Source, outer: &Environment, is_raw: bool, out: &mut Conversion) -> Result<(), Error> {
        out.budget.spend(source.text.len() + ENTRY_BYTES * source.text.lines().count(), &source.name)?;
        let text = source.text.replace("\r\n", "\n").replace('\r', "\n");
        let mut lines = text.lines().zip(1..);
        while let Some((line, number)) = lines.next() {
            let (line, place) = (line.trim_start(), format!("{}:{number}", source.name));
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let line = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])).unwrap_or(line);
            let (name, value) = line.split_once(['=', ':']).map_or((line.trim(), None), |(name, value)| (name.trim(), Some(value)));
            if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
                return Err(Error::new(place, "expected NAME=VALUE"));
            }
            // A value that is made of others has their secrets, which are recorded where they are set.
            let mut is_own = value.is_some();
            match value {
                None => self.inherit(name, outer, &out.budget, &place)?,
                Some(value) if is_raw => self.set(name, Text::plain(value)),
                Some(value) => {
                    let template = template(value, lines.by_ref().map(|(line, _)| line)).map_err(|reason| Error::new(&place, reason))?;
                    let (text, has_unset) = expand(&template, &Layers { first: outer, second: self, budget: &out.budget }, &place)?;
                    if has_unset {
                        // The library's message has the variable's name, which may be the rest of a password after its `$`.
                        out.note(&place, "it refers to a variable that is not set; to keep a $, put the value in single quotes");
                    }
                    is_own = !text.is_secret;
                    self.set(name, text);
                }
            }
            let secret = self.0.get(name).filter(|text| is_own && text.is_secret).map(|text| text.value.clone());
            out.assignments.push(Assignment { file: source.name.clone(), name: name.to_owned(), secret });
        }
        Ok(())
    }
}

/// Removes quotes, escapes and the comment from a value. A literal `$` becomes `$$`. An open quote continues in `more` lines.
fn template<'a>(value: &'a str, mut more: impl Iterator<Item = &'a str>) -> Result<String, &'static str> {
    let mut chars = value.trim_start().chars();
    let Some(quote) = chars.next().filter(|c| ['"', '\''].contains(c)) else {
        let value = value.trim_start();
        return Ok(value.split_once(" #").map_or(value, |(value, _)| value).trim_end().to_owned());
    };
    let mut text = String::new();
    loop {
        match chars.next() {
            None => {
                chars = more.next().ok_or("the quote is not closed")?.chars();
                text.push('\n');
            }
            Some(c) if c == quote => {
                let rest = chars.as_str().trim_start();
                return if rest.is_empty() || rest.starts_with('#') { Ok(text) } else { Err("text follows the closing quote") };
            }
            Some('$') if quote == '\'' => text.push_str("$$"),
            Some('\\') => {
                let escaped = match (quote, chars.clone().next()) {
                    ('\'', Some('\'')) => "'",
                    ('\'', Some('\\')) => "\\\\",
                    ('"', Some('"')) => "\"",
                    ('"', Some('\\')) => "\\",
                    ('"', Some('$')) => "$$",
                    ('"', Some('n')) => "\n",
                    ('"', Some('r')) => "\r",
                    ('"', Some('t')) => "\t",
                    _ => "",
                };
                text.push_str(if escaped.is_empty() { "\\" } else { escaped });
                if !escaped.is_empty() {
                    chars.next();
                }
            }
            Some(c) => text.push(c),
        }
    }
}

/// Interpolates a value. Also returns whether it refers to a variable that is not set.
fn expand(template: &str, variables: &Layers<'_>, place: &str) -> Result<(Text, bool), Error> {
    let span = SourceSpan::new(SourceId::new(0), 0, 0).expect("invariant: an empty span is valid");
    let result = interpolate(InterpolationInput::new(template, span), variables);
    variables.budget.check(place)?;
    if let Some(error) = result.diagnostics().iter().find(|diagnostic| diagnostic.severity() == Severity::Error) {
        return Err(Error::new(place, error.message()));
    }
    // Each line could double the previous one.
    if result.resolved().len() > crate::MAX_FILE_BYTES {
        return Err(Error::new(place, format!("the value has more than {} bytes", crate::MAX_FILE_BYTES)));
    }
    Ok((Text { value: result.resolved().to_owned(), is_secret: result.is_sensitive() }, !result.diagnostics().is_empty()))
}
