//! Expands an app in the short form. The rules are the flake's own Nix files, which floe's evaluator runs here.

use crate::{
    Origin,
    diagnostic::{Errors, Location},
};
use floe_nixlang::MemoryFiles;
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;

const LIBRARY: [(&str, &str); 4] = [
    ("app.nix", include_str!("../../../nix/lib/jobs/app.nix")),
    ("app-keys.nix", include_str!("../../../nix/lib/jobs/app-keys.nix")),
    ("app-v1.nix", include_str!("../../../nix/lib/jobs/app-v1.nix")),
    ("app-v1-exec.nix", include_str!("../../../nix/lib/jobs/app-v1-exec.nix")),
];

/// A file in the long form, or why there is none.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Expansion {
    pub(crate) file: Json,
    /// By the name of the job.
    pub(crate) origins: BTreeMap<String, Origin>,
    errors: Vec<Mistake>,
}

#[derive(Deserialize)]
struct Mistake {
    path: Vec<String>,
    message: String,
}

/// Calls a function of `app.nix`.
fn call(function: &str, argument: &Json) -> Result<Json, String> {
    let files = MemoryFiles::new(LIBRARY).map_err(|error| error.to_string())?;
    let source = format!("{{ argument }}: (import ./app.nix).{function} argument");
    let args = Map::from_iter([("argument".to_owned(), argument.clone())]);
    floe_nixlang::eval_with_args("call.nix", &source, &files, &Default::default(), &args).map_err(|error| error.message.clone())
}

/// Whether a value of `app` is in the short form.
pub(crate) fn is_short_form(app: &Json) -> bool {
    app.is_object() && call("isShortForm", app) == Ok(Json::Bool(true))
}

/// `None` if the file is not in the short form. Its mistakes are added to `errors`.
pub(crate) fn expand(file: &Json, errors: &mut Errors) -> Option<Expansion> {
    file.get("app").filter(|app| is_short_form(app))?;
    let expanded = call("expandFile", file).and_then(|json| Expansion::deserialize(json).map_err(|error| error.to_string()));
    let expansion = expanded
        .unwrap_or_else(|message| Expansion { errors: vec![Mistake { path: vec!["app".to_owned()], message }], ..Expansion::default() });
    expansion.errors.iter().for_each(|mistake| errors.add(&Location::Path(mistake.path.join(".").into()), &mistake.message));
    Some(expansion)
}
