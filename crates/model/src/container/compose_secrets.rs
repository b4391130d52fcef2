//! The secrets of a released Compose service. Each value has its own key, such as `DB_PASSWORD_v2`, so the job says which one it reads.

use super::compose::Compose;
use crate::{Task, Value, secret::references_in};
use std::collections::BTreeMap;

/// The label of the task's `secret` block.
pub const SECRET_BLOCK: &str = "compose";
/// Starts the template of a secret file. Other templates are the project's own text.
const TEMPLATE_START: &str = "{{ with nomadVar ";

/// The name and number in the key of a released secret.
pub fn split_version(key: &str) -> Option<(&str, u32)> {
    let (name, number) = key.rsplit_once("_v")?;
    Some((name, number.parse().ok()?))
}

/// The number of each secret's value that the task reads, by name.
pub fn versions(task: &Task) -> BTreeMap<String, u32> {
    let mut keys = Vec::new();
    for text in texts(&mut task.clone()) {
        keys.extend(references_in(text).filter(|reference| reference.block == SECRET_BLOCK).map(|reference| reference.key));
        let in_template = text.strip_prefix(TEMPLATE_START).and_then(|rest| rest.split_once("{{ .")?.1.split_once(" }}"));
        keys.extend(in_template.map(|(key, _)| key.to_owned()));
    }
    keys.iter().filter_map(|key| split_version(key)).map(|(name, number)| (name.to_owned(), number)).collect()
}

/// Makes the task read value `to` of a secret in place of value `from`.
pub fn change_version(task: &mut Task, name: &str, from: u32, to: u32) {
    let forms = |number| [format!("${{secret.{SECRET_BLOCK}.{name}_v{number}}}"), format!("{{{{ .{name}_v{number} }}}}")];
    for text in texts(task) {
        for (old, new) in forms(from).iter().zip(forms(to)) {
            *text = text.replace(old, &new);
        }
    }
}

/// The strings of a Compose task that can read a secret; none for other tasks, whose keys the user has named.
fn texts(task: &mut Task) -> Vec<&mut String> {
    let mut all = Vec::new();
    if Compose::of(task).is_some() {
        all.extend(task.env.values_mut());
        all.extend(task.templates.iter_mut().map(|template| &mut template.embedded_tmpl).filter(|text| text.starts_with(TEMPLATE_START)));
        task.config.values_mut().for_each(|value| collect(value, &mut all));
    }
    all
}

fn collect<'v>(value: &'v mut Value, all: &mut Vec<&'v mut String>) {
    match value {
        Value::String(text) => all.push(text),
        Value::Array(items) => items.iter_mut().for_each(|item| collect(item, all)),
        Value::Object(fields) => fields.values_mut().for_each(|field| collect(field, all)),
        _ => {}
    }
}
