//! Interpolates and merges the Compose files with compose-lens.

use crate::{
    Conversion, Error, Input,
    dotenv::{Environment, Layers},
    imports,
    node::{Node, Text, Value, child_path},
    yaml::Plain,
};
use compose_lens::{
    diagnostic::Severity,
    loader::{DocumentInput, DocumentOrigin, LoadedProject},
    merge::{MergedValue, MergedValueKind, merge_project},
    source::SourceId,
};

/// Reads the files as one document. `name` chooses the project's name, given the document's `name` key; interpolation can refer to it.
pub(crate) fn load(
    input: &Input<'_>,
    environment: &mut Environment,
    name: impl FnOnce(Option<&str>) -> Result<String, Error>,
    out: &mut Conversion,
) -> Result<Node, Error> {
    let file_names = input.documents.iter().map(|source| source.name.as_str()).collect::<Vec<_>>().join(", ");
    let plain: Vec<Plain> =
        imports::resolve(input, environment, out)?.iter().filter(|document| !document.is_empty()).map(Plain::of).collect();
    if plain.is_empty() {
        return Err(Error::new(file_names, "it is empty"));
    }
    let inputs = plain.iter().zip(0..).map(|(plain, id)| DocumentInput::new(SourceId::new(id), DocumentOrigin::new("", ""), &*plain.text));
    let project = LoadedProject::load(inputs).map_err(|error| Error::new(&file_names, error.to_string()))?;

    let interpolation = project.interpolate(&Layers { first: environment, second: environment, budget: &out.budget });
    out.budget.check(&file_names)?;
    let merged = merge_project(&project, Some(&interpolation));
    out.project = name(merged.project().and_then(|merged| merged.value(&["name"])?.as_scalar()).map(|name| name.value()))?;
    environment.set("COMPOSE_PROJECT_NAME", Text::plain(&out.project));

    let interpolation = project.interpolate(&Layers { first: environment, second: environment, budget: &out.budget });
    out.budget.check(&file_names)?;
    for (plain, document) in plain.iter().zip(project.documents()) {
        let interpolated = interpolation.document(document.source_id()).map(|values| values.diagnostics()).unwrap_or_default();
        for diagnostic in document.syntax_diagnostics().iter().chain(interpolated) {
            let path = plain.path_at(diagnostic.labels().first().map_or(0, |label| label.span().start()));
            match diagnostic.severity() {
                Severity::Error => return Err(Error::new(path, diagnostic.message())),
                _ if diagnostic.code() == compose_lens::interpolation::UNSET_VARIABLE && input.options.is_strict => {
                    out.refuse(path, format!("{}; set it in .env, where it may be empty", diagnostic.message()));
                }
                _ => out.note(path, diagnostic.message()),
            }
        }
    }
    let merged = merge_project(&project, Some(&interpolation));
    let root = merged.project().ok_or_else(|| Error::new(file_names, "it has no services"))?.root();
    Ok(node(root, String::new()))
}

fn node(merged: &MergedValue, path: String) -> Node {
    let value = match merged.kind() {
        MergedValueKind::Scalar(scalar) => Value::Text(Text { value: scalar.value().to_owned(), is_secret: scalar.is_sensitive() }),
        MergedValueKind::Sequence(items) => {
            Value::List(items.iter().zip(0..).map(|(item, n)| node(item, format!("{path}[{n}]"))).collect())
        }
        MergedValueKind::Mapping(entries) => {
            Value::Map(entries.iter().map(|entry| (entry.key().to_owned(), node(entry.value(), child_path(&path, entry.key())))).collect())
        }
        MergedValueKind::Tagged { value, .. } => return node(value, path),
        // The plain form has no aliases.
        MergedValueKind::Null(_) | MergedValueKind::Alias(_) => Value::Null,
    };
    Node { path, value }
}
