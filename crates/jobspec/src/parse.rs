//! The parsing pipeline from source text to job.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use floe_model::{Job, JobKey, wire};
use serde_json::Value as Json;

use crate::{
    Directives, Format, JobFile, JobFileError, Origin, ParseErrors, ParseInput, Parsed, api_form,
    budget::Budget,
    convert::{Converter, Syntax},
    data::{Data, Entry, Node, StringMode},
    data_body::{self, Reader},
    diagnostic::{Diagnostic, Error, Errors, Location, Sources, quoted},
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
    schema::{APP_KEY, JOB_FILE},
    short_form,
    tree::Body,
    value::Value,
};

/// The top-level key that marks JSON as rendered by Nix, so that its strings are not templates.
const LITERAL: &str = "literal";

/// Parses a file that holds one job.
///
/// # Errors
/// All errors that can be found in one pass, each with its position.
pub fn parse(input: &ParseInput<'_>) -> Result<Parsed, ParseErrors> {
    let JobFile { jobs, format, variables, mut warnings, directives, .. } = parse_file(input, JobCount::One)?;
    if directives.values().any(|own| !own.generated.is_empty() || own.upgrade_from.is_some()) {
        let message = "generate and upgrade_from take effect only if floe's CLI submits the file".to_owned();
        warnings.push(Diagnostic { file: input.name.to_owned(), position: None, message });
    }
    let job = jobs.into_iter().next().ok_or_else(|| nix::file_error(input, "the file has no job".to_owned()))?;
    Ok(Parsed { job, format, variables, warnings })
}

/// Parses a job file. A Nix or JSON file may hold several jobs.
///
/// # Errors
/// As [`parse`], or that the file needs real Nix.
pub fn parse_jobs(input: &ParseInput<'_>) -> Result<JobFile, JobFileError> {
    parse_file(input, if input.format == Format::Hcl2 { JobCount::One } else { JobCount::Several })
}

/// Parses `json`, which real Nix rendered from the file `name`, as if the built-in evaluator had produced it. `nix_source` is that file's
/// text, for positions in errors; it may be empty.
///
/// # Errors
/// As [`parse`].
pub fn parse_rendered(json: &str, name: &str, nix_source: &str) -> Result<JobFile, ParseErrors> {
    let input = &ParseInput::text(nix_source, name, Format::Nix);
    let invalid = |error| nix::file_error(input, format!("Nix returned invalid JSON: {error}"));
    let mut json: Json = serde_json::from_str(json).map_err(invalid)?;
    let origins = json.as_object_mut().and_then(|file| file.remove("origins")).map(serde_json::from_value).transpose().map_err(invalid)?;
    let budget = Budget::new(input.limits.clone());
    let mut parser = Parser::new(input, &budget, JobCount::Several);
    let mut sources = Sources::default();
    sources.add(name, nix_source);
    let outcome = parser.nix_value(&json).with_origins(origins.unwrap_or_default());
    parser.finish(outcome, &mut sources)
}

/// How many jobs a file may hold.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JobCount {
    One,
    Several,
}

fn parse_file(input: &ParseInput<'_>, count: JobCount) -> Result<JobFile, JobFileError> {
    // Ignore a byte order mark.
    let input = &ParseInput { source: input.source.strip_prefix('\u{feff}').unwrap_or(input.source), ..input.clone() };
    let budget = Budget::new(input.limits.clone());
    let mut parser = Parser::new(input, &budget, count);
    let mut sources = Sources::default();
    sources.add(input.name, input.source);
    if input.source.len() > input.limits.source_bytes {
        let message = format!("the job file has {} bytes, more than {}, the limit", input.source.len(), input.limits.source_bytes);
        parser.errors.push(Error::fatal(&Location::File(0), message));
        return Err(parser.errors.report(&sources).into());
    }
    if let Some(message) = crate::yaml::refusal(input.name, input.source) {
        parser.errors.push(Error::fatal(&Location::File(0), message));
        return Err(parser.errors.report(&sources).into());
    }
    let outcome = match input.format {
        Format::Hcl2 => parser.hcl(&mut sources),
        Format::Json => parser.json(&mut sources),
        Format::Nix => parser.nix()?,
    };
    Ok(parser.finish(outcome, &mut sources)?)
}

struct Parser<'i, 'a> {
    input: &'i ParseInput<'a>,
    budget: &'i Budget,
    count: JobCount,
    errors: Errors,
    warnings: Errors,
}

/// A file's jobs and the values of its variables.
struct Outcome {
    jobs: Vec<Job>,
    app: Option<String>,
    directives: BTreeMap<JobKey, Directives>,
    long_form: Option<Json>,
    variables: BTreeMap<String, Json>,
}

impl<'i, 'a> Parser<'i, 'a> {
    fn new(input: &'i ParseInput<'a>, budget: &'i Budget, count: JobCount) -> Self {
        Self { input, budget, count, errors: Errors::default(), warnings: Errors::default() }
    }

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
        if data.get(LITERAL).is_some_and(|marker| matches!(marker.node, Node::Bool(true))) {
            let variables = &self.input.variables;
            if variables.strict && !(variables.flags.is_empty() && variables.files.is_empty()) {
                self.errors.add(&Location::File(0), "literal JSON has no variables: remove -var and -var-file");
            }
            return self.literal(&data, &entries.iter().filter(|entry| &*entry.key != LITERAL).cloned().collect::<Vec<_>>());
        }
        let constants = self.context(Scope::default());
        let (preamble, rest) = data_body::preamble(&constants, entries, &mut self.errors);
        let cx = self.scope(&constants, &preamble, sources);
        let rest: Vec<Entry> = rest.into_iter().cloned().collect();
        let mut reader = Reader { cx: &cx, strings: StringMode::Templates, errors: &mut self.errors };
        let body = reader.body(&JOB_FILE, &rest, &data.at, &Env::EMPTY);
        self.job(&cx, &body, Syntax::Data)
    }

    fn nix(&mut self) -> Result<Outcome, JobFileError> {
        let (json, messages) = nix::evaluate_jobs(self.input)?;
        for message in messages {
            self.warnings.add(&Location::File(0), message);
        }
        Ok(match short_form::expand(&json, &mut self.errors) {
            None => self.nix_value(&json),
            Some(_) if !self.errors.is_empty() => Outcome::none(),
            Some(expansion) => {
                let outcome = self.nix_value(&expansion.file).with_origins(expansion.origins);
                Outcome { long_form: Some(expansion.file), ..outcome }
            }
        })
    }

    fn nix_value(&mut self, json: &Json) -> Outcome {
        let Some(data) = self.errors.take(nix::data(json)) else { return Outcome::none() };
        if let Some(job) = api_form::detect(&data) {
            return self.api_form(&data, job);
        }
        let Node::Map(entries) = &data.node else { return self.not_a_map(&data) };
        self.literal(&data, entries)
    }

    /// Reads the top-level `entries` of a value that Nix produced. Its strings are not templates.
    fn literal(&mut self, file: &Data, entries: &[Entry]) -> Outcome {
        let normalized = nix::form::normalize(file, entries, &mut self.errors);
        let cx = self.context(Scope::default());
        let mut reader = Reader { cx: &cx, strings: StringMode::Verbatim, errors: &mut self.errors };
        let body = reader.body(&JOB_FILE, &normalized, &file.at, &Env::EMPTY);
        let outcome = self.job(&cx, &body, Syntax::Data);
        if self.errors.is_empty() {
            nix::form::require_groups(entries, &mut self.errors);
        }
        outcome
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
        Outcome { jobs: api_form::decode(root, job, &mut self.errors).into_iter().collect(), ..Outcome::none() }
    }

    fn job(&mut self, cx: &Context<'_>, body: &Body, syntax: Syntax) -> Outcome {
        for warning in cx.warnings.take() {
            self.warnings.push(Box::new(warning));
        }
        let variables = cx.scope.values().map(|(name, value)| (name.to_owned(), value.to_json())).collect();
        if !self.errors.is_fatal() {
            self.check_job_count(body);
        }
        let mut out = Converter { syntax, errors: &mut self.errors }.body(&JOB_FILE, body);
        let mut jobs = match out.remove("Jobs") {
            Some(Json::Array(jobs)) => jobs,
            _ => Vec::new(),
        };
        let named = crate::app::take(out.remove(APP_KEY), &mut jobs);
        let at = body.attribute("app").map_or(&Location::File(0), |attribute| &attribute.value_at);
        let app = self.errors.take(named.map_err(|message| Error::new(at, message))).flatten();
        if let Some(warning) = jobs.iter().find_map(|job| crate::text::crlf_warning(job, self.input.source, self.input.format)) {
            self.warnings.add(&Location::File(0), warning);
        }
        let directives: Vec<_> = jobs.iter_mut().map(Directives::take).collect();
        let jobs = if self.errors.is_empty() { self.decode_all(jobs, body) } else { Vec::new() };
        let directives = jobs.iter().map(Job::key).zip(directives).filter(|(_, own)| *own != Directives::default()).collect();
        Outcome { jobs, app, directives, long_form: None, variables }
    }

    fn check_job_count(&mut self, body: &Body) {
        let mut jobs = body.blocks.iter().filter(|b| &*b.kind == "job");
        match (jobs.next(), jobs.next()) {
            (None, _) if self.errors.is_empty() => {
                let example = if self.input.format == Format::Nix { "{ job.NAME = { ... }; }" } else { "job \"name\" { ... }" };
                self.errors.add(&Location::File(0), format!("the file has no job: write {example}"));
            }
            (Some(_), Some(second)) if self.count == JobCount::One => {
                self.errors.add(&second.kind_at, "a file holds exactly one job: move this one to a file of its own");
            }
            _ => {}
        }
    }

    /// Decodes the API JSON of each of `body`'s jobs, and checks that their IDs differ.
    fn decode_all(&mut self, jobs: Vec<Json>, body: &Body) -> Vec<Job> {
        let (mut decoded, mut seen) = (Vec::new(), BTreeSet::new());
        for (json, block) in jobs.into_iter().zip(&body.blocks) {
            let Some(job) = self.decode(json, &block.kind_at) else { continue };
            if !seen.insert((job.namespace.to_string(), job.id.to_string())) {
                self.errors.add(&block.kind_at, format!("two jobs have the ID {}: rename one", quoted(job.id.as_str())));
            }
            decoded.push(job);
        }
        decoded
    }

    /// Decodes the job's API JSON. This fails only if the schema tables disagree with the model.
    fn decode(&mut self, json: Json, at: &Location) -> Option<Job> {
        let decoded = wire::from_value::<Job>(json).map_err(|error| Error::new(at, error.to_string()));
        let decoded = self.errors.take(decoded)?;
        for key in decoded.unknown {
            self.errors.add(at, format!("the job model does not know {key}"));
        }
        Some(decoded.value)
    }

    fn finish(mut self, outcome: Outcome, sources: &mut Sources<'_>) -> Result<JobFile, ParseErrors> {
        if self.input.format == Format::Nix && !self.errors.is_empty() {
            sources.set_source_map(SourceMap::scan(self.input.source));
        }
        if self.errors.is_empty() && outcome.jobs.is_empty() {
            self.errors.add(&Location::File(0), "the file has no job");
        }
        if !self.errors.is_empty() {
            return Err(self.errors.report(sources));
        }
        let mut warnings: Vec<Diagnostic> = self.warnings.report(sources).errors;
        warnings.truncate(MAX_WARNINGS);
        let Outcome { jobs, app, directives, long_form, variables } = outcome;
        Ok(JobFile { jobs, app, directives, long_form, format: self.input.format, variables, warnings })
    }
}

impl Outcome {
    fn none() -> Self {
        Self { jobs: Vec::new(), app: None, directives: BTreeMap::new(), long_form: None, variables: BTreeMap::new() }
    }

    fn with_origins(mut self, mut origins: BTreeMap<String, Origin>) -> Self {
        for job in &self.jobs {
            if let Some(origin) = origins.remove(job.id.as_str()) {
                self.directives.entry(job.key()).or_default().origin = Some(origin);
            }
        }
        self
    }
}
