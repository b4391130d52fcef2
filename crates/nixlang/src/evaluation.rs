//! The entry points, which evaluate one file on a dedicated thread.
//!
//! Parsing and evaluation are recursive, and real files need more depth than a default thread stack allows. Growing the stack in place
//! would need a dependency with assembly, and limiting the depth to fit the default 2 MiB stack would reject legitimate files. So each
//! evaluation runs on a thread whose stack is sized for the limits. Unused stack pages are never touched.

use std::{mem::take, thread};

use serde_json::{Map, Value as Json};

use crate::error::{ErrorKind, EvalError, Failure, Fallible};
use crate::eval::Evaluator;
use crate::files::{Files, NixPath};
use crate::limits::Limits;
use crate::syntax::{ExprId, Lambda, Param};
use crate::value::Value;

/// The maximum stack usage per level of [`Limits::depth`]. Measured on the tests' non-terminating programs: under 1 KiB in optimised builds
/// and under 3 KiB in unoptimised builds.
const STACK_BYTES_PER_LEVEL: usize = 8 << 10;

/// Stack for work that [`Limits::depth`] does not count: parsing, lowering, rendering and regular expressions. Each has its own limit.
const BASE_STACK_BYTES: usize = 32 << 20;

/// The name of the argument through which a job file receives the library.
const LIBRARY_ARGUMENT: &str = "lib";

/// The input of an evaluation.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The file's path within the job's directory. It is the base for relative imports and appears in errors.
    pub source_name: &'a str,
    /// The source text.
    pub source: &'a str,
    /// The job's directory.
    pub files: &'a dyn Files,
    /// Resource limits for the evaluation.
    pub limits: &'a Limits,
    /// The arguments, if the file is a function that takes a set. If the function has a `lib` parameter that is not supplied here, it
    /// receives floe's subset of nixpkgs' lib.
    pub args: Option<&'a Map<String, Json>>,
}

/// The result of an evaluation.
#[derive(Debug, Clone, PartialEq)]
pub struct Evaluation {
    /// The fully evaluated value.
    pub value: Json,
    /// Messages from `builtins.trace` and `builtins.warn`, in order; at most [`MAX_MESSAGES`](crate::limits::MAX_MESSAGES).
    pub messages: Vec<String>,
    /// The files that were imported or read, in order.
    pub read: Vec<NixPath>,
}

/// Evaluates a file to JSON. A function whose parameters all have defaults is called without arguments.
///
/// # Errors
/// Any parse or evaluation error, with its position; see [`EvalError`].
pub fn eval_file(source_name: &str, source: &str, files: &dyn Files, limits: &Limits) -> Result<Json, EvalError> {
    let request = Request { source_name, source, files, limits, args: None };
    evaluate(&request).map(|evaluation| evaluation.value)
}

/// Evaluates a file that is a function taking a set, and calls it with `args`.
///
/// # Errors
/// As [`eval_file`]. Also if an argument is missing or unexpected (the error names it), or if arguments are given but the file is not a
/// function.
pub fn eval_with_args(
    source_name: &str,
    source: &str,
    files: &dyn Files,
    limits: &Limits,
    args: &Map<String, Json>,
) -> Result<Json, EvalError> {
    let request = Request { source_name, source, files, limits, args: Some(args) };
    evaluate(&request).map(|evaluation| evaluation.value)
}

/// Evaluates on a dedicated thread and waits for it, so the caller's stack size does not matter. Blocks for as long as the limits allow,
/// which can be seconds.
///
/// # Errors
/// As [`eval_with_args`].
pub fn evaluate(request: &Request<'_>) -> Result<Evaluation, EvalError> {
    with_root(request, |evaluator, value, root| {
        let value = call_file(evaluator, value, root, request.args)?;
        let thunk = evaluator.alloc_value(value, root)?;
        let value = crate::json::render(evaluator, thunk, root)?;
        Ok(Evaluation { value, messages: take(&mut evaluator.messages), read: take(&mut evaluator.imports.read) })
    })
}

/// Evaluates the file on the evaluation thread, and passes its value to `finish` there.
pub(crate) fn with_root<T: Send>(
    request: &Request<'_>,
    finish: impl FnOnce(&mut Evaluator<'_>, Value, ExprId) -> Fallible<T> + Send,
) -> Result<T, EvalError> {
    let name = request.source_name;
    request.limits.check().map_err(|message| EvalError::whole_file(ErrorKind::Limit, name, message))?;
    let path = NixPath::new(name).map_err(|error| EvalError::whole_file(ErrorKind::File, name, error.to_string()))?;
    let stack = BASE_STACK_BYTES + request.limits.depth as usize * STACK_BYTES_PER_LEVEL;
    let internal_error = |message: String| EvalError::whole_file(ErrorKind::Internal, name, message);
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("nix-eval".into()).stack_size(stack);
        let thread = builder
            .spawn_scoped(scope, || run(request, &path, finish))
            .map_err(|error| internal_error(format!("cannot start a thread to evaluate on: {error}")))?;
        thread.join().unwrap_or_else(|_| Err(internal_error("the evaluator failed: please report this file".into())))
    })
}

fn run<T>(
    request: &Request<'_>,
    path: &NixPath,
    finish: impl FnOnce(&mut Evaluator<'_>, Value, ExprId) -> Fallible<T>,
) -> Result<T, EvalError> {
    let without_position = |failure: Box<Failure>| EvalError::whole_file(failure.kind, request.source_name, failure.message.clone());
    let mut evaluator = Evaluator::new(request.limits, request.files).map_err(without_position)?;
    match evaluator.evaluate_root(path, request.source).and_then(|(value, root)| finish(&mut evaluator, value, root)) {
        Ok(result) => Ok(result),
        Err(failure) if evaluator.program.sources.is_empty() => Err(without_position(failure)),
        Err(failure) => Err(EvalError::locate(*failure, &evaluator.program.sources)),
    }
}

/// If the file's value is a function, calls it with `args` and, if it takes one, `lib`.
pub(crate) fn call_file(evaluator: &mut Evaluator<'_>, value: Value, root: ExprId, args: Option<&Map<String, Json>>) -> Fallible<Value> {
    let Value::Lambda(lambda, _) = &value else {
        let first = args.and_then(|args| args.keys().next());
        return match first {
            Some(name) => {
                let message = format!("the argument '{name}' is given, but the file is not a function");
                Err(evaluator.error(root, message))
            }
            None => Ok(value),
        };
    };
    if let (None, &Param::Name(name)) = (args, &lambda.param) {
        let name = evaluator.program.name(name);
        let message = format!("the file is a function of '{name}', which is not given: give arguments, or write '{{ ... }}: ...'");
        return Err(evaluator.error(root, message));
    }
    let mut entries = Vec::new();
    for (name, json) in args.into_iter().flatten() {
        let argument = crate::json::to_value(evaluator, json.clone(), root)?;
        entries.push((evaluator.intern(name, root)?, evaluator.alloc_value(argument, root)?));
    }
    let library = evaluator.intern(LIBRARY_ARGUMENT, root)?;
    if has_formal(lambda, library) && entries.iter().all(|entry| entry.0 != library) {
        entries.push((library, evaluator.library(root)?));
    }
    let argument = evaluator.attrs(entries, root)?;
    let argument = evaluator.alloc_value(argument, root)?;
    evaluator.call(value.clone(), argument, root)
}

fn has_formal(lambda: &Lambda, argument: crate::syntax::Symbol) -> bool {
    match &lambda.param {
        Param::Name(_) => false,
        Param::Pattern(pattern) => pattern.formals.iter().any(|formal| formal.0 == argument),
    }
}
