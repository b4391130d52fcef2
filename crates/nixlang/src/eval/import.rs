//! `import` and other file access.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::{Evaluator, NO_SITE};
use crate::error::{ErrorKind, Failure, Fallible};
use crate::files::{FilesError, NixPath};
use crate::heap::EMPTY_ENV;
use crate::limits::MAX_SOURCE_BYTES;
use crate::syntax::{self, ExprId, SourceUnit};
use crate::value::{Attrs, ThunkId, Value};

/// The file that `import` loads when given a directory.
const DEFAULT_FILE: &str = "default.nix";
/// The name of the embedded library in error messages.
const LIBRARY_NAME: &str = "<floe lib>";

/// A generous estimate of the memory that parsed expressions use per source byte.
const AST_BYTES_PER_SOURCE_BYTE: u64 = 32;

/// The import cache, and the stack of files currently being evaluated.
#[derive(Default)]
pub(crate) struct Imports {
    values: BTreeMap<NixPath, Value>,
    active: Vec<NixPath>,
    /// Every file read, in order, excluding the root file.
    pub(crate) read: Vec<NixPath>,
    library: Option<ThunkId>,
}

impl Evaluator<'_> {
    /// Evaluates the root file.
    pub(crate) fn evaluate_root(&mut self, path: &NixPath, source: &str) -> Fallible<(Value, ExprId)> {
        let root = self.parse(path.to_string(), source, path.parent())?;
        self.root = Some(self.span(root));
        let value = self.evaluate_file(path, root)?;
        Ok((value, root))
    }

    fn parse(&mut self, name: String, source: &str, dir: NixPath) -> Fallible<ExprId> {
        self.charge_memory(source.len() as u64 * AST_BYTES_PER_SOURCE_BYTE, NO_SITE)?;
        let file = self.program.add_source(name, source.into());
        let mut program = std::mem::take(&mut self.program);
        let unit = SourceUnit { file, text: source, dir };
        let parsed = syntax::parse(&mut program, &unit, &|name| self.global(name), self.limits);
        self.program = program;
        parsed
    }

    fn evaluate_file(&mut self, path: &NixPath, root: ExprId) -> Fallible<Value> {
        self.imports.active.push(path.clone());
        let value = self.eval(root, EMPTY_ENV);
        self.imports.active.pop();
        if let Ok(value) = &value {
            self.imports.values.insert(path.clone(), value.clone());
        }
        value
    }

    /// Imports the file at `path`, or its `default.nix` if it is a directory. Each file is evaluated once.
    pub(crate) fn import(&mut self, path: &NixPath, site: ExprId) -> Fallible<Value> {
        if let Some(value) = self.imports.values.get(path) {
            return Ok(value.clone());
        }
        self.check_cycle(path, site)?;
        let (path, text) = match self.read(path, site) {
            Err(ReadError::IsDir) => {
                let default_path = path.join(DEFAULT_FILE).map_err(|error| self.bad_path(site, &error))?;
                if let Some(value) = self.imports.values.get(&default_path) {
                    return Ok(value.clone());
                }
                self.check_cycle(&default_path, site)?;
                let text = self.read(&default_path, site).map_err(|read_error| self.read_error(read_error, &default_path, site))?;
                (default_path, text)
            }
            Err(read_error) => return Err(self.read_error(read_error, path, site)),
            Ok(text) => (path.clone(), text),
        };
        let imported = self.parse(path.to_string(), &text, path.parent());
        let value = imported.and_then(|root| self.evaluate_file(&path, root));
        value.map_err(|failure| failure.with_frame(self.span(site), || format!("while importing '{path}'")))
    }

    fn check_cycle(&self, path: &NixPath, site: ExprId) -> Fallible<()> {
        let Some(start) = self.imports.active.iter().position(|active| active == path) else {
            return Ok(());
        };
        let cycle: Vec<String> = self.imports.active.iter().skip(start).map(NixPath::to_string).collect();
        Err(self.error(site, format!("import cycle: {} -> {path}", cycle.join(" -> "))))
    }

    /// Reads a file for `builtins.readFile`.
    pub(crate) fn read_text(&mut self, path: &NixPath, site: ExprId) -> Fallible<Rc<str>> {
        let text = self.read(path, site).map_err(|read_error| self.read_error(read_error, path, site))?;
        self.charge_string(text.len(), site)?;
        Ok(text.into())
    }

    fn read(&mut self, path: &NixPath, site: ExprId) -> Result<String, ReadError> {
        if self.imports.read.len() >= self.limits.files {
            let max = self.limits.files;
            return Err(ReadError::Failure(self.limit_error(site, format!("more than {max} files are read (limit files)"))));
        }
        self.consume_bulk_fuel(self.limits.source_bytes.min(MAX_SOURCE_BYTES) / 64, site).map_err(ReadError::Failure)?;
        let text = self.files.read(path, self.limits.source_bytes).map_err(|error| match error {
            FilesError::IsDir => ReadError::IsDir,
            other => ReadError::Files(other),
        })?;
        if text.len() > self.limits.source_bytes {
            return Err(ReadError::Files(FilesError::TooLarge(self.limits.source_bytes)));
        }
        self.charge_memory(text.len() as u64, site).map_err(ReadError::Failure)?;
        self.imports.read.push(path.clone());
        Ok(text)
    }

    fn read_error(&self, error: ReadError, path: &NixPath, site: ExprId) -> Box<Failure> {
        let error = match error {
            ReadError::Failure(failure) => return failure,
            ReadError::IsDir => FilesError::IsDir,
            ReadError::Files(error) => error,
        };
        let kind = if matches!(error, FilesError::TooLarge(_)) { ErrorKind::Limit } else { ErrorKind::File };
        Failure::new(kind, self.span(site), format!("cannot read '{path}': {error}"))
    }

    /// Whether `attrs` is `lib` or `lib.generators`. Both have more attributes in nixpkgs.
    pub(crate) fn is_library(&mut self, attrs: &Rc<Attrs>, site: ExprId) -> Fallible<bool> {
        let Some(library) = self.imports.library else { return Ok(false) };
        let Value::Attrs(library) = self.force(library, site)? else { return Ok(false) };
        let Some(generators) = library.get(self.intern("generators", site)?) else { return Ok(false) };
        Ok(Rc::ptr_eq(attrs, &library) || matches!(self.force(generators, site)?, Value::Attrs(set) if Rc::ptr_eq(attrs, &set)))
    }

    /// The `lib` argument passed to job files, parsed on first use.
    pub(crate) fn library(&mut self, site: ExprId) -> Fallible<ThunkId> {
        if let Some(library) = self.imports.library {
            return Ok(library);
        }
        let root = self.parse(LIBRARY_NAME.into(), crate::builtins::LIBRARY_SOURCE, NixPath::root())?;
        let function = self.eval(root, EMPTY_ENV)?;
        let primitives = crate::builtins::library_primitives(self, site)?;
        let primitives = self.alloc_value(primitives, site)?;
        let library = self.call(function, primitives, site)?;
        let library = self.alloc_value(library, site)?;
        self.imports.library = Some(library);
        Ok(library)
    }
}

/// An error from reading a file.
enum ReadError {
    IsDir,
    Files(FilesError),
    Failure(Box<Failure>),
}
