//! Inspects a file without evaluating all of it.

use crate::{
    error::EvalError,
    evaluation::{Request, call_file, with_root},
    files::NixPath,
    value::Value,
};

/// The attribute names of the file's value, whose attributes stay unevaluated. Empty if the value is not a set.
///
/// # Errors
/// As [`crate::evaluate`].
pub fn top_level_names(request: &Request<'_>) -> Result<Vec<String>, EvalError> {
    with_root(request, |evaluator, value, root| {
        let Value::Attrs(attrs) = call_file(evaluator, value, root, request.args)? else { return Ok(Vec::new()) };
        Ok(attrs.iter().map(|(name, _)| evaluator.program.name(name).to_string()).collect())
    })
}

/// The paths below the file's own directory that `source` writes literally, such as `./common.nix`. Comments and strings do not count.
/// Empty if the source cannot be tokenized.
#[must_use]
pub fn relative_paths(source: &str) -> Vec<NixPath> {
    crate::syntax::relative_path_tokens(source).into_iter().filter_map(|path| NixPath::new(path).ok()).collect()
}
