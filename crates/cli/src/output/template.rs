//! The Go template of `-t`, which replaces a command's JSON output.

use anyhow::Context;
use std::sync::OnceLock;

static SOURCE: OnceLock<Option<String>> = OnceLock::new();

/// Sets the template of this process.
pub(crate) fn choose(source: Option<String>) {
    SOURCE.get_or_init(|| source);
}

/// Whether the output goes through a template. A command whose JSON has another shape than Nomad's then passes Nomad's shape.
pub(crate) fn is_set() -> bool {
    SOURCE.get().is_some_and(Option::is_some)
}

/// Formats a value with the template; `None` if there is none.
pub(super) fn render(value: &impl serde::Serialize) -> anyhow::Result<Option<String>> {
    let Some(Some(source)) = SOURCE.get() else { return Ok(None) };
    floe_template::render_json(source, serde_json::to_value(value)?).map(Some).context("format the output with -t")
}
