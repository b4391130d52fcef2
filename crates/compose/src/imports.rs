//! Resolves `include` and `extends` into further documents, which precede the one that names them and are merged like override files.

use crate::{
    Conversion, Entry, Error, Files, Input, MAX_FILE_BYTES, Source,
    budget::{ENTRY_BYTES, MAX_SERVICES},
    directories::normalize,
    dotenv::{Environment, Layers},
    yaml::{self, Entries, Value},
};
use serde_saphyr::Tagged;
use std::collections::BTreeSet;

/// In an `env_file` of an included project, the suffix of the variables that only that project has.
pub(crate) const SUFFIX_KEY: &str = "x-floe-suffix";
/// Bounds the work for files that import each other.
const MAX_IMPORTS: usize = 1_000;
const MAX_DEPTH: usize = 16;

/// The keys of a document that hold a path. `*` is any entry, and a list stands for its items.
const PATHS: [&str; 9] = [
    "services.*.build.context",
    "services.*.env_file",
    "services.*.env_file.path",
    "secrets.*.file",
    "configs.*.file",
    // These are paths only if they start with a dot.
    "services.*.volumes?",
    "services.*.volumes.source?",
    "services.*.build.additional_contexts.*?",
    "volumes.*.driver_opts.device?",
];

/// A text file of the project; `None` if it does not exist.
pub(crate) fn read_text(files: &dyn Files, name: &str, place: &str) -> Result<Option<Source>, Error> {
    let error = |reason: String| Error::new(place, format!("{name}: {reason}"));
    match files.read(name).map_err(error)? {
        Entry::File { bytes, .. } => Ok(Some(Source {
            name: name.to_owned(),
            overrides: None,
            text: floe_jobspec::decode_text(bytes).map_err(|reason| error(reason.to_string()))?,
        })),
        Entry::Missing => Ok(None),
        Entry::Directory(_) | Entry::Other => Err(error(format!("expected a file of at most {MAX_FILE_BYTES} bytes"))),
    }
}

pub(crate) fn require_text(files: &dyn Files, name: &str, place: &str) -> Result<Source, Error> {
    read_text(files, name, place)?.ok_or_else(|| Error::new(place, format!("{name}: the file does not exist")))
}

/// Reads an env file with the stage's overrides. Either one is enough.
pub(crate) fn read_env(files: &dyn Files, stage: Option<&str>, name: &str, place: &str) -> Result<Option<Source>, Error> {
    let overrides = crate::stage_files(name, stage).find_map(|own| read_text(files, &own, place).transpose()).transpose()?;
    Ok(match read_text(files, name, place)? {
        Some(source) => Some(Source { overrides: overrides.map(Box::new), ..source }),
        None => overrides,
    })
}

pub(crate) fn require_env(files: &dyn Files, stage: Option<&str>, name: &str, place: &str) -> Result<Source, Error> {
    read_env(files, stage, name, place)?.map_or_else(|| require_text(files, name, place), Ok)
}

pub(crate) fn resolve(input: &Input<'_>, environment: &mut Environment, out: &mut Conversion) -> Result<Vec<Entries>, Error> {
    let mut resolver = Resolver { files: input.files, stage: input.stage, environment, out, documents: Vec::new(), imports: 0 };
    for source in input.documents {
        resolver.parse(source)?.into_iter().try_for_each(|document| resolver.add(document, &Scope::default()))?;
    }
    let services = resolver.documents.iter().flatten().filter(|(key, _)| key == "services");
    let names: BTreeSet<_> = services.flat_map(|(_, services)| services.0.entries()).map(|(name, _)| name).collect();
    if names.len() > MAX_SERVICES {
        return Err(Error::new("services", format!("there are {}, and at most {MAX_SERVICES} are read; split the project", names.len())));
    }
    Ok(resolver.documents)
}

/// What a document's paths and variables are relative to.
#[derive(Clone, Default)]
struct Scope {
    directory: String,
    /// The variables that only the env files of an included project set.
    variables: Environment,
    depth: usize,
}

struct Resolver<'a> {
    files: &'a dyn Files,
    stage: Option<&'a str>,
    environment: &'a mut Environment,
    out: &'a mut Conversion,
    documents: Vec<Entries>,
    imports: usize,
}

fn parent(path: &str) -> String {
    normalize(&format!("{path}/.."))
}

fn single(key: &str, value: Value) -> Entries {
    vec![(key.to_owned(), Tagged(value, None))]
}

impl Value {
    fn take(&mut self, key: &str) -> Option<Self> {
        let Self::Map(entries) = self else { return None };
        Some(entries.remove(entries.iter().position(|(name, _)| name == key)?).1.0)
    }

    fn entries(&self) -> &[(String, Tagged<Self>)] {
        if let Self::Map(entries) = self { entries } else { &[] }
    }

    /// What a copy costs of the budget.
    fn bytes(&self) -> usize {
        ENTRY_BYTES
            + match self {
                Self::Null => 0,
                Self::Scalar(text) => text.len(),
                Self::List(items) => items.iter().map(|item| item.0.bytes()).sum(),
                Self::Map(entries) => entries.iter().map(|(key, value)| key.len() + value.0.bytes()).sum(),
            }
    }

    fn items(self) -> Vec<Self> {
        match self {
            Self::List(items) => items.into_iter().map(|item| item.0).collect(),
            Self::Null => Vec::new(),
            one => vec![one],
        }
    }

    /// Calls `change` for the values at a path in the form of [`PATHS`].
    fn visit(&mut self, path: &str, change: &mut dyn FnMut(&mut Self)) {
        let (first, rest) = path.split_once('.').unwrap_or((path, ""));
        match self {
            Self::List(items) => items.iter_mut().for_each(|item| item.0.visit(path, change)),
            _ if path.is_empty() => change(self),
            Self::Map(entries) => {
                entries.iter_mut().filter(|(key, _)| first == "*" || key == first).for_each(|(_, value)| value.0.visit(rest, change))
            }
            _ => {}
        }
    }

    fn each_text(&mut self, change: &dyn Fn(&str) -> String) {
        match self {
            Self::Scalar(text) => *text = change(text),
            Self::List(items) => items.iter_mut().for_each(|item| item.0.each_text(change)),
            Self::Map(entries) => entries.iter_mut().for_each(|(_, value)| value.0.each_text(change)),
            Self::Null => {}
        }
    }
}

impl Resolver<'_> {
    fn parse(&self, source: &Source) -> Result<Vec<Entries>, Error> {
        self.out.budget.spend(source.text.len(), &source.name)?;
        yaml::parse(source)
    }

    fn add(&mut self, document: Entries, scope: &Scope) -> Result<(), Error> {
        let mut document = Value::Map(document);
        document.take("include").into_iter().flat_map(Value::items).try_for_each(|entry| self.include(entry, scope))?;
        let services = document.clone().take("services").unwrap_or(Value::Null);
        if let Value::Map(entries) = &services {
            entries.iter().try_for_each(|(name, service)| self.add_bases(name, service.0.clone(), &services, scope))?;
        }
        self.push(document, scope)
    }

    fn visible<'s>(&'s self, scope: &'s Scope) -> Layers<'s> {
        Layers { first: self.environment, second: &scope.variables, budget: &self.out.budget }
    }

    fn text(&self, value: Option<Value>, scope: &Scope, place: &str) -> Result<String, Error> {
        match value {
            Some(Value::Scalar(text)) => {
                let name = self.visible(scope).preview(&text);
                self.out.budget.check(place).map(|()| name)
            }
            _ => Err(Error::new(place, "expected a name")),
        }
    }

    fn paths(&self, value: Option<Value>, scope: &Scope, place: &str) -> Result<Vec<String>, Error> {
        let locate = |path: String| {
            if path.starts_with(['/', '~']) || scope.directory.is_empty() {
                path
            } else {
                normalize(&format!("{}/{path}", scope.directory))
            }
        };
        value.into_iter().flat_map(Value::items).map(|item| self.text(Some(item), scope, place).map(locate)).collect()
    }

    fn descend(&mut self, scope: &Scope, place: &str) -> Result<Scope, Error> {
        self.imports += 1;
        if scope.depth == MAX_DEPTH || self.imports > MAX_IMPORTS {
            return Err(Error::new(
                place,
                format!("it refers to itself, or there are more than {MAX_DEPTH} levels or {MAX_IMPORTS} references"),
            ));
        }
        Ok(Scope { depth: scope.depth + 1, ..scope.clone() })
    }

    fn include(&mut self, mut entry: Value, outer: &Scope) -> Result<(), Error> {
        let (place, mut scope) = ("include", self.descend(outer, "include")?);
        let (directory, env_files) =
            (self.paths(entry.take("project_directory"), outer, place)?.pop(), self.paths(entry.take("env_file"), outer, place)?);
        let paths = self.paths(entry.take("path").or(Some(entry)), outer, place)?;
        scope.directory =
            directory.or_else(|| paths.first().map(|path| parent(path))).filter(|path| !path.is_empty()).unwrap_or_else(|| ".".to_owned());
        let mut sources: Vec<Source> =
            env_files.iter().map(|name| require_env(self.files, self.stage, name, place)).collect::<Result<_, _>>()?;
        if sources.is_empty() {
            sources.extend(read_env(self.files, self.stage, &format!("{}/.env", scope.directory), place)?);
        }
        let visible = Environment(outer.variables.0.clone().into_iter().chain(self.environment.0.clone()).collect());
        self.out.budget.spend(visible.bytes(), place)?;
        let mut own = Environment::default();
        sources.iter().try_for_each(|source| own.read(source, &visible, false, self.out))?;
        scope.variables.0.extend(own.0.into_iter().filter(|(name, _)| !visible.0.contains_key(name)));
        for path in paths {
            let documents = self.parse(&require_text(self.files, &path, place)?)?;
            if documents.is_empty() {
                return Err(Error::new(place, format!("{path} is empty")));
            }
            for mut document in documents {
                document.retain(|(key, _)| key != "name");
                self.add(document, &scope)?;
            }
        }
        Ok(())
    }

    /// Adds what `service` extends, under `name`. `siblings` are the services of its file.
    fn add_bases(&mut self, name: &str, mut service: Value, siblings: &Value, outer: &Scope) -> Result<(), Error> {
        let Some(mut extends) = service.take("extends") else { return Ok(()) };
        let place = &format!("services.{name}.extends");
        let (mut scope, mut imported) = (self.descend(outer, place)?, None);
        if let Some(file) = self.paths(extends.take("file"), outer, place)?.pop() {
            let documents = self.parse(&require_text(self.files, &file, place)?)?;
            imported = Some(documents.into_iter().find_map(|document| Value::Map(document).take("services")).unwrap_or(Value::Null));
            scope.directory = parent(&file);
        }
        let wanted = self.text(extends.take("service").or(Some(extends)), outer, place)?;
        let siblings = imported.as_ref().unwrap_or(siblings);
        let base = siblings.entries().iter().find(|(name, _)| *name == wanted).map(|(_, base)| base.0.clone());
        let base = base.ok_or_else(|| Error::new(place, format!("the service {wanted:?} is not defined in that file")))?;
        self.add_bases(name, base.clone(), siblings, &scope)?;
        self.push(Value::Map(single("services", Value::Map(single(name, base)))), &scope)
    }

    /// Adds a document, with the paths and variables of the project's own scope.
    fn push(&mut self, mut document: Value, scope: &Scope) -> Result<(), Error> {
        self.out.budget.spend(document.bytes() + scope.variables.bytes(), "services")?;
        document.visit("services.*", &mut |service| {
            service.take("extends");
            // A single value is merged like a list of one.
            let Value::Map(entries) = service else { return };
            for (_, Tagged(value, _)) in
                entries.iter_mut().filter(|(key, _)| ["env_file", "dns", "dns_search", "tmpfs"].contains(&key.as_str()))
            {
                if matches!(value, Value::Scalar(_)) {
                    *value = Value::List(vec![Tagged(value.clone(), None)]);
                }
            }
        });
        // Both forms of `build` must merge with each other.
        document.visit("services.*.build", &mut |build| {
            if matches!(build, Value::Scalar(_)) {
                *build = Value::Map(single("context", build.clone()));
            }
        });
        if !normalize(&scope.directory).is_empty() {
            relocate(&mut document, &scope.directory, &self.visible(scope));
        }
        let suffix = format!("__{}", self.documents.len());
        let is_own = |name: &str| scope.variables.0.contains_key(name);
        document.visit("services.*.environment", &mut |value| match value {
            Value::Scalar(name) if is_own(name) => *name = format!("{name}=${{{name}}}"),
            Value::Map(entries) => {
                let inherited = entries.iter_mut().filter(|(name, value)| is_own(name) && matches!(value, Tagged(Value::Null, None)));
                inherited.for_each(|(name, value)| value.0 = Value::Scalar(format!("${{{name}}}")));
            }
            _ => {}
        });
        for key in ["secrets.*.environment", "configs.*.environment"] {
            document
                .visit(key, &mut |value| value.each_text(&|name| if is_own(name) { format!("{name}{suffix}") } else { name.to_owned() }));
        }
        if !scope.variables.0.is_empty() {
            document.visit("services.*.env_file", &mut |value| {
                let entries = if let Value::Map(entries) = value { entries.clone() } else { single("path", value.clone()) };
                *value = Value::Map([entries, single(SUFFIX_KEY, Value::Scalar(suffix.clone()))].concat());
            });
        }
        document.each_text(&|text| rename_variables(text, &is_own, &suffix));
        self.environment.0.extend(scope.variables.0.iter().map(|(name, text)| (format!("{name}{suffix}"), text.clone())));
        if let Value::Map(entries) = document {
            self.documents.push(entries);
        }
        Ok(())
    }
}

fn relocate(document: &mut Value, directory: &str, variables: &Layers<'_>) {
    document.visit("services.*.build", &mut |build| {
        if let Value::Map(entries) = build
            && entries.iter().all(|(key, _)| key != "context")
        {
            entries.extend(single("context", Value::Scalar(".".to_owned())));
        }
    });
    let prefix = format!("{}{}/", if directory.starts_with(['/', '~']) { "" } else { "./" }, directory.replace('$', "$$"));
    for key in PATHS {
        document.visit(key.trim_end_matches('?'), &mut |value| {
            let Value::Scalar(text) = value else { return };
            let path = variables.preview(text);
            if path.starts_with('.') || !(key.ends_with('?') || path.starts_with(['/', '~']) || crate::build::is_remote(&path)) {
                text.insert_str(0, &prefix);
            }
        });
    }
}

fn rename_variables(text: &str, is_own: &dyn Fn(&str) -> bool, suffix: &str) -> String {
    let rename = |(index, part): (usize, &str)| {
        let rest = part.strip_prefix('{').unwrap_or(part);
        let name = rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default();
        if index > 0 && is_own(name) { part.replacen(name, &format!("{name}{suffix}"), 1) } else { part.to_owned() }
    };
    text.split("$$").map(|span| span.split('$').enumerate().map(rename).collect::<Vec<_>>().join("$")).collect::<Vec<_>>().join("$$")
}
