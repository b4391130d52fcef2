//! The parsing pipeline from source text to job.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use floe_model::{Job, wire};
use serde_json::Value as Json;

use crate::{
    Format, ParseErrors, ParseInput, Parsed, api_form,
    budget::Budget,
    convert::{Converter, Syntax},
    data::{Data, Entry, Node, StringMode},
    data_body::{self, Reader},
    diagnostic::{Diagnostic, Error, Errors, Location, Sources},
    hcl::{
        self,
        body::Preamble,
        eval::{Context, Env, SourceUnit},
        scope::Scope,
        variables,
    },
    limits::MAX_WARNINGS,
    nix,
    nix_source_map::SourceMap,
    schema::JOB_FILE,
    tree::Body,
    value::Value,
};

/// Parses a job file.
///
/// # Errors
/// All errors that can be found in one pass, each with its position.
pub fn parse(input: &ParseInput<'_>) -> Result<Parsed, ParseErrors> {
    // Ignore a byte order mark.
    let input = &ParseInput { source: input.source.strip_prefix('\u{feff}').unwrap_or(input.source), ..input.clone() };
    let budget = Budget::new(input.limits.clone());
    let mut parser = Parser { input, budget: &budget, errors: Errors::default(), warnings: Errors::default() };
    let mut sources = Sources::default();
    sources.add(input.name, input.source);
    if input.source.len() > input.limits.source_bytes {
        let message = format!("the job file has {} bytes, more than {}, the limit", input.source.len(), input.limits.source_bytes);
        parser.errors.push(Error::fatal(&Location::File(0), message));
        return Err(parser.errors.report(&sources));
    }
    if let Some(message) = crate::yaml::refusal(input.name, input.source) {
        parser.errors.push(Error::fatal(&Location::File(0), message));
        return Err(parser.errors.report(&sources));
    }
    let outcome = match input.format {
        Format::Hcl2 => parser.hcl(&mut sources),
        Format::Json => parser.json(&mut sources),
        Format::Nix => parser.nix()?,
    };
    parser.finish(outcome, &mut sources)
}

struct Parser<'i, 'a> {
    input: &'i ParseInput<'a>,
    budget: &'i Budget,
    errors: Errors,
    warnings: Errors,
}

/// A job and the values of its variables.
struct Outcome {
    job: Option<Job>,
    variables: BTreeMap<String, Json>,
}

impl<'i> Parser<'i, '_> {
    fn context<'s>(&self, scope: Scope<'s>) -> Context<'s>
    where
        'i: 's,
    {
        Context { budget: self.budget, files: self.input.files, scope, depth: Cell::new(0), warnings: RefCell::default() }
    }

    fn hcl(&mut self, sources: &mut Sources<'i>) -> Outcome {
        let text = self.input.source;
        let Some(file) = self.errors.take(hcl::parse_body(text, 0)) else { return Outcome::none() };
        let unit = SourceUnit { source: 0, text, error_span: None };
        let constants = self.context(Scope::default());
        let preamble = hcl::body::preamble(&constants, &file, unit, &mut self.errors);
        let cx = self.scope(&constants, &preamble, sources);
        let body = hcl::body::file(&cx, &file, unit, &mut self.errors);
        self.job(&cx, &body, Syntax::Hcl)
    }

    fn json(&mut self, sources: &mut Sources<'i>) -> Outcome {
        let Some(data) = self.errors.take(crate::json::parse(self.input.source, 0)) else { return Outcome::none() };
        if let Some(job) = api_form::detect(&data) {
            return self.api_form(&data, job);
        }
        let Node::Map(entries) = &data.node else { return self.not_a_map(&data) };
        let constants = self.context(Scope::default());
        let (preamble, rest) = data_body::preamble(&constants, entries, &mut self.errors);
        let cx = self.scope(&constants, &preamble, sources);
        let rest: Vec<Entry> = rest.into_iter().cloned().collect();
        let mut reader = Reader { cx: &cx, strings: StringMode::Templates, errors: &mut self.errors };
        let body = reader.body(&JOB_FILE, &rest, &data.at, &Env::EMPTY);
        self.job(&cx, &body, Syntax::Data)
    }

    fn nix(&mut self) -> Result<Outcome, ParseErrors> {
        let (json, messages) = nix::evaluate(self.input)?;
        for message in messages {
            self.warnings.add(&Location::File(0), message);
        }
        let Some(data) = self.errors.take(nix::data(&json)) else { return Ok(Outcome::none()) };
        if let Some(job) = api_form::detect(&data) {
            return Ok(self.api_form(&data, job));
        }
        let Node::Map(entries) = &data.node else { return Ok(self.not_a_map(&data)) };
        let cx = self.context(Scope::default());
        let mut reader = Reader { cx: &cx, strings: StringMode::Verbatim, errors: &mut self.errors };
        let body = reader.body(&JOB_FILE, entries, &data.at, &Env::EMPTY);
        Ok(self.job(&cx, &body, Syntax::Data))
    }

    /// Resolves variables and locals, and returns the context for evaluating the job's expressions.
    fn scope<'s>(&mut self, constants: &Context<'_>, preamble: &Preamble<'s>, sources: &mut Sources<'i>) -> Context<'s>
    where
        'i: 's,
    {
        let (errors, warnings) = (&mut self.errors, &mut self.warnings);
        let values: BTreeMap<Rc<str>, Option<Value>> =
            variables::resolve(constants, &preamble.declarations, &self.input.variables, sources, errors, warnings);
        let cx = self.context(Scope::new(values, preamble.locals.clone()));
        variables::validate(&cx, &preamble.declarations, &mut self.errors);
        // Report errors in locals even if they are unused.
        for name in cx.scope.local_names() {
            let value = cx.scope.member(&cx, "local", &name, &Location::File(0));
            self.errors.take(value);
        }
        cx
    }

    fn not_a_map(&mut self, data: &Data) -> Outcome {
        self.errors.add(&data.at, format!("expected a map with the key job, found {}", data.describe()));
        Outcome::none()
    }

    fn api_form(&mut self, root: &Data, job: &Data) -> Outcome {
        if !self.input.variables.flags.is_empty() {
            self.errors.add(&Location::File(0), "a job in API JSON format has no variables: remove -var");
        }
        Outcome { job: api_form::decode(root, job, &mut self.errors), variables: BTreeMap::new() }
    }

    fn job(&mut self, cx: &Context<'_>, body: &Body, syntax: Syntax) -> Outcome {
        for warning in cx.warnings.take() {
            self.warnings.push(Box::new(warning));
        }
        let variables = cx.scope.values().map(|(name, value)| (name.to_owned(), value.to_json())).collect();
        if !self.errors.is_fatal() {
            self.check_single_job(body);
        }
        let mut out = Converter { syntax, errors: &mut self.errors }.body(&JOB_FILE, body);
        let job = match out.remove("Jobs") {
            Some(Json::Array(jobs)) => jobs.into_iter().next(),
            _ => None,
        };
        if let Some(warning) = job.as_ref().and_then(|job| crate::text::crlf_warning(job, self.input.source, self.input.format)) {
            self.warnings.add(&Location::File(0), warning);
        }
        let job = job.filter(|_| self.errors.is_empty()).and_then(|json| self.decode(json, body));
        Outcome { job, variables }
    }

    fn check_single_job(&mut self, body: &Body) {
        let mut jobs = body.blocks.iter().filter(|b| &*b.kind == "job");
        match (jobs.next(), jobs.next()) {
            (None, _) if self.errors.is_empty() => {
                self.errors.add(&Location::File(0), "the file has no job: write job \"name\" { ... }");
            }
            (Some(_), Some(second)) => {
                self.errors.add(&second.kind_at, "a file holds exactly one job: move this one to a file of its own");
            }
            _ => {}
        }
    }

    /// Decodes the job's API JSON. This fails only if the schema tables disagree with the model.
    fn decode(&mut self, json: Json, body: &Body) -> Option<Job> {
        let at = body.blocks.first().map_or(Location::File(0), |job| job.kind_at.clone());
        let decoded = wire::from_value::<Job>(json).map_err(|error| Error::new(&at, error.to_string()));
        let decoded = self.errors.take(decoded)?;
        for key in decoded.unknown {
            self.errors.add(&at, format!("the job model does not know {key}"));
        }
        Some(decoded.value)
    }

    fn finish(mut self, outcome: Outcome, sources: &mut Sources<'_>) -> Result<Parsed, ParseErrors> {
        if self.input.format == Format::Nix && !self.errors.is_empty() {
            sources.set_source_map(SourceMap::scan(self.input.source));
        }
        if self.errors.is_empty() && outcome.job.is_none() {
            self.errors.add(&Location::File(0), "the file has no job");
        }
        match outcome.job {
            Some(job) if self.errors.is_empty() => {
                let mut warnings: Vec<Diagnostic> = self.warnings.report(sources).errors;
                warnings.truncate(MAX_WARNINGS);
                Ok(Parsed { job, format: self.input.format, variables: outcome.variables, warnings })
            }
            _ => Err(self.errors.report(sources)),
        }
    }
}

impl Outcome {
    fn none() -> Self {
        Self { job: None, variables: BTreeMap::new() }
    }
}
