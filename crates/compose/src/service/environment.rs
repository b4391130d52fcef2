//! The task's environment, and the variable that takes its secrets.

use super::Service;
use crate::{Entry, Error, Item, Source, dotenv::Environment, hcl, node::Node};

/// The label of the task's `secret` block.
pub(super) const SECRET_BLOCK: &str = "compose";

impl Service<'_> {
    pub(super) fn environment(&mut self) -> Result<(), Error> {
        let mut variables = Environment::default();
        for node in self.fields.list("env_file") {
            self.read_env_file(node, &mut variables)?;
        }
        for (name, node) in self.fields.pairs("environment")? {
            if node.is_null() {
                variables.0.remove(&name);
                variables.inherit(&name, &self.project.environment);
            } else {
                variables.set(&name, node.text()?.clone());
            }
        }
        for (name, text) in variables.0 {
            let expression = if text.is_secret { self.secret_reference(&name, text.value) } else { self.env_string(&text.value) };
            self.env.push((name, expression));
        }
        Ok(())
    }

    fn read_env_file(&mut self, node: Node, variables: &mut Environment) -> Result<(), Error> {
        let place = node.path.clone();
        let (name, is_required, is_raw) = if node.is_map() {
            let mut fields = node.fields()?;
            let is_raw = fields.string("format")?.as_deref() == Some("raw");
            let options = (fields.required("path")?, fields.parse("required", Node::bool)?.unwrap_or(true), is_raw);
            self.out.skip_rest(fields);
            options
        } else {
            (node.str()?.to_owned(), true, false)
        };
        let error = |reason: String| Error::new(&place, format!("{name}: {reason}"));
        let text = match self.project.input.files.read(&name).map_err(error)? {
            Entry::File { bytes, .. } => floe_jobspec::decode_text(bytes).map_err(|reason| error(reason.to_string()))?,
            Entry::Missing if !is_required => return Ok(()),
            Entry::Missing => return Err(error("the file does not exist".to_owned())),
            Entry::Directory(_) | Entry::Other => return Err(error(format!("expected a file of at most {} bytes", crate::MAX_FILE_BYTES))),
        };
        variables.read(&Source { name, text }, &self.project.environment, is_raw, self.out)
    }

    /// The expression for a literal in `env` or in a check.
    pub(super) fn env_string(&mut self, text: &str) -> String {
        self.needs_dollar |= text.contains("${");
        hcl::env_string(text)
    }

    /// Moves a value into the service's variable, and returns the expression that reads it in `env` and `config`.
    pub(super) fn secret_reference(&mut self, name: &str, value: String) -> String {
        self.has_secret_block = true;
        format!("\"${{secret.{SECRET_BLOCK}.{}}}\"", self.add_item(name, Item::Value(value)))
    }

    /// Adds an item to the service's variable, and returns its key, which is an identifier.
    pub(super) fn add_item(&mut self, name: &str, item: Item) -> String {
        let mut key: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
        if !key.starts_with(|c: char| c.is_ascii_alphabetic()) {
            key.insert_str(0, "item_");
        }
        while self.variable.items.contains_key(&key) {
            key.push('_');
        }
        self.variable.items.insert(key.clone(), item);
        key
    }
}
