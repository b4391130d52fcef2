//! A small Nix evaluator for job files and inventories. It is pure: files are read through a trait, and there is no clock, environment or
//! network.
//!
//! [`eval_file`] evaluates source text to JSON, lazily as Nix does, within [`Limits`]. No input, however hostile, can make it panic,
//! overflow a stack, or exceed the step and memory limits. Features that need the Nix store are rejected with an error that names them.
//!
//! The pipeline: `syntax` (rnix's tokenizer, a bounded parser, and lowering to expressions with resolved variables) -> `eval` (thunks in a
//! `heap` that is freed all at once) with `builtins` -> `json`.
//!
//! Deliberate differences from Nix:
//! - Integer overflow is an error, as in recent releases (2.8 still wraps around).
//! - `substring` fails rather than split a character; strings are always UTF-8.
//! - In regular expressions the first matching alternative wins, not the longest, and `.` matches a character, not a byte.
//! - Paths are never coerced to strings, because that copies them into the store. They are only for `import`, `readFile`, `readDir` and
//!   `pathExists`, within the job's directory.
//! - `let { ... }`, pipes and a bare `or` are rejected, as are all builtins that need the store, the network, the machine or the clock.
//!
//! ```
//! use floe_nixlang::{Limits, MemoryFiles, eval_file};
//! let files = MemoryFiles::new([("count.nix", "1 + 2")]).expect("a valid relative path");
//! let job = eval_file("web.nix", "{ count = import ./count.nix; }", &files, &Limits::default());
//! assert_eq!(job.expect("valid Nix"), serde_json::json!({ "count": 3 }));
//! ```
#![forbid(unsafe_code)]

mod builtins;
mod error;
mod eval;
mod evaluation;
mod files;
mod heap;
mod inspect;
mod json;
pub mod limits;
mod parameters;
mod syntax;
mod value;

pub use error::{ErrorKind, EvalError, Report, TraceEntry};
pub use evaluation::{Evaluation, Request, eval_file, eval_with_args, evaluate};
pub use files::{DirEntries, FileType, Files, FilesError, MAX_DIRECTORY_ENTRIES, MAX_PATH_BYTES, MemoryFiles, NixPath, PathError};
pub use inspect::{relative_paths, top_level_names};
pub use limits::Limits;
pub use parameters::{DefaultType, Parameters, parameters};
