//! The task's environment, and the variable that takes its secrets.

use super::Service;
use crate::{
    Error, Input, Item,
    dotenv::Environment,
    hcl,
    imports::{read_env, require_env},
    node::Node,
    secret::is_secret_name,
    split_version,
};
use floe_model::container::compose_secrets::SECRET_BLOCK;
use std::borrow::Cow;

impl Service<'_> {
    pub(super) fn environment(&mut self) -> Result<(), Error> {
        let mut variables = Environment::default();
        for node in self.fields.list("env_file") {
            self.read_env_file(node, &mut variables)?;
        }
        for (name, node) in self.fields.pairs("environment")? {
            if node.is_null() {
                variables.0.remove(&name);
                variables.inherit(&name, &self.project.environment, &self.out.budget, &node.path)?;
                if self.project.input.options.is_strict && is_secret_name(&name) && !variables.0.contains_key(&name) {
                    self.out
                        .note(&node.path, format!("{name} is set neither in .env nor in your environment, so the service runs without it"));
                }
            } else {
                variables.set(&name, node.text()?.clone());
            }
        }
        if self.outline.routes.is_empty() && variables.0.get("VIRTUAL_HOST").is_some_and(|host| !host.value.is_empty()) {
            self.out.note(&format!("{}.environment", self.fields.path), "VIRTUAL_HOST publishes nothing; x-floe.hostnames does");
        }
        for (name, text) in variables.0 {
            let expression = if text.is_secret { self.secret_reference(&name, text.value) } else { self.env_string(&text.value) };
            self.env.push((name, expression));
        }
        Ok(())
    }

    fn read_env_file(&mut self, node: Node, variables: &mut Environment) -> Result<(), Error> {
        let (place, mut outer) = (node.path.clone(), Cow::Borrowed(&self.project.environment));
        let (name, is_required, is_raw) = if node.is_map() {
            let mut fields = node.fields()?;
            if let Some(suffix) = fields.string(crate::imports::SUFFIX_KEY)? {
                self.out.budget.spend(outer.bytes(), &place)?;
                outer.to_mut().0.extend(
                    self.project
                        .environment
                        .0
                        .iter()
                        .filter_map(|(name, text)| Some((name.strip_suffix(&suffix)?.to_owned(), text.clone()))),
                );
            }
            let is_raw = fields.string("format")?.as_deref() == Some("raw");
            let options = (fields.required("path")?, fields.parse("required", Node::bool)?.unwrap_or(true), is_raw);
            self.out.skip_rest(fields);
            options
        } else {
            (node.str()?.to_owned(), true, false)
        };
        let Input { files, stage, options, .. } = *self.project.input;
        let source = if is_required { Some(require_env(files, stage, &name, &place)?) } else { read_env(files, stage, &name, &place)? };
        let Some(source) = source else {
            if options.is_strict {
                self.out.note(&place, format!("{name} does not exist, so the service gets none of its variables"));
            }
            return Ok(());
        };
        variables.read(&source, &outer, is_raw, self.out)
    }

    /// The expression for a literal in `env` or in a check.
    pub(super) fn env_string(&mut self, text: &str) -> String {
        self.group.needs_dollar |= text.contains("${");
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
        while self.variable.items.keys().any(|own| *own == key || split_version(own).is_some_and(|(name, _)| name == key)) {
            key.push('_');
        }
        // A new value gets a new key. That changes the job, and leaves the old value to the running version.
        if self.project.input.options.stores_secrets
            && let Item::Value(value) = &item
        {
            let stored = self.project.input.facts.variables.get(&self.variable.path).into_iter().flatten();
            let versions = stored.filter_map(|(own, old)| Some((old == value, split_version(own).filter(|(name, _)| *name == key)?.1)));
            key = format!("{key}_v{}", versions.max().map_or(1, |(is_same, number)| number.saturating_add(u32::from(!is_same))));
        }
        self.variable.items.insert(key.clone(), item);
        key
    }
}
