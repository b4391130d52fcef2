//! The `x-floe` keys of the project. Compose ignores them, so a misspelled one is an error here.

use crate::{
    Error, Source,
    directories::normalize,
    hcl::{Block, list, string},
    mount::Origin,
    node::{Fields, Node, Value},
    routes::Rules,
    yaml,
};
use floe_model::backup_policy::{Database, MANUAL_SCHEDULE};
use std::collections::BTreeMap;

pub(crate) const KEY: &str = "x-floe";
pub(crate) const SERVICE_KEYS: &str = "hostnames, port, paths, allow, basic_auth, allow_from, backup, build_inputs, failover or skip";

#[derive(Default)]
pub(crate) struct Extension {
    pub(crate) node: Option<String>,
    /// Whether the services that need nothing of the project's node run on any.
    pub(crate) spread: bool,
    pub(crate) stages: crate::InStages,
    /// The host network of the ports that name no address.
    pub(crate) host_network: Option<String>,
    /// The default of the services' `backup`.
    pub(crate) backup: Option<Node>,
    /// The paths that are not copied.
    pub(crate) exclude: Vec<String>,
    /// What stands for Traefik's middlewares, by lower-case name.
    pub(crate) middlewares: BTreeMap<String, Rules>,
}

impl Extension {
    pub(crate) fn parse(mut fields: Fields) -> Result<Self, Error> {
        // The caller has read it with `app_name`.
        fields.string("app")?;
        let exclude = fields.strings("exclude")?.iter().map(|path| normalize(path)).collect();
        let mut extension = Self {
            node: fields.string("node")?,
            spread: fields.flag("spread")?,
            stages: crate::InStages::parse(fields.map("stages")?)?,
            host_network: fields.string("host_network")?,
            backup: fields.take("backup"),
            exclude,
            ..Self::default()
        };
        for (name, node) in fields.map("middlewares")?.into_entries() {
            let mut fields = node.fields()?;
            extension.middlewares.insert(name.to_ascii_lowercase(), Rules::take(&mut fields)?);
            fields.finish("allow or basic_auth")?;
        }
        fields.finish("app, node, spread, stages, host_network, backup, exclude or middlewares").map(|()| extension)
    }
}

/// The app that the files name with `x-floe.app`. It is read before anything else, so it has no variables.
///
/// # Errors
/// If a file is not YAML, or the name is invalid.
pub fn app_name(documents: &[Source]) -> Result<Option<String>, Error> {
    let get = |entries: yaml::Entries, key: &str| entries.into_iter().find(|(name, _)| name == key).map(|(_, value)| value.0);
    let mut found = None;
    for source in documents.iter().filter(|source| source.text.contains(KEY)) {
        for document in yaml::parse(source)? {
            if let Some(yaml::Value::Map(keys)) = get(document, KEY)
                && let Some(yaml::Value::Scalar(name)) = get(keys, "app")
            {
                floe_model::app::check_name(&name).map_err(|reason| Error::new("x-floe.app", reason))?;
                found = Some(name);
            }
        }
    }
    Ok(found)
}

/// A file calls its volume `db`, and the node `shop_db`. The node's name is taken too, and wins if it is also the file's for another.
fn name_on_node<'a>(name: &'a str, volumes: &'a BTreeMap<String, Origin>) -> &'a str {
    let is_on_node = volumes.values().any(|origin| matches!(origin, Origin::Volume(own) if own == name));
    match volumes.get(name) {
        Some(Origin::Volume(own)) if !is_on_node => own,
        _ => name,
    }
}

/// The `backup` block for `true`, `false`, a preset or a mapping. Without a dump command, only stopping the service makes any database
/// consistent. `false` opts out of the default policy, and lets no backup expire that a user has made by command.
pub(crate) fn backup(node: Node, volumes: &BTreeMap<String, Origin>) -> Result<Block, Error> {
    if let Some(preset) = node.str().ok().filter(|word| word.parse::<Database>().is_ok()) {
        return Ok(Block::new("backup").with("database", string(preset)));
    }
    let mut fields = match node.is_map() {
        true => node.fields()?,
        false if node.bool()? => Fields::default(),
        false => return Ok(Block::new("backup").with("schedule", string(MANUAL_SCHEDULE)).with("keep", string("100y"))),
    };
    let default = if ["before", "database", "dump"].iter().any(|key| fields.has(key)) { "live" } else { "stop" };
    let mut block = Block::new("backup").with("consistency", string(fields.string("consistency")?.as_deref().unwrap_or(default)));
    for key in ["schedule", "time_zone", "keep", "timeout", "task", "database", "drill"] {
        fields.string(key)?.into_iter().for_each(|value| block.set(key, string(&value)));
    }
    if fields.flag("archive")? {
        block.set("archive", true);
    }
    if let Some(name) = fields.string("dump_volume")? {
        block.set("dump_volume", string(name_on_node(&name, volumes)));
    }
    for key in ["keep_last", "keep_hourly", "keep_daily", "keep_weekly", "keep_monthly", "keep_yearly"] {
        fields.parse(key, Node::number::<u32>)?.into_iter().for_each(|count| block.set(key, count));
    }
    for key in ["before", "after", "dump", "load", "check"] {
        let Some(node) = fields.take(key) else { continue };
        let mut words = if matches!(node.value, Value::Text(_)) { vec![string("/bin/sh"), string("-c")] } else { Vec::new() };
        for word in node.items() {
            if word.text()?.is_secret {
                return Err(word.error("the job would show this secret; write $$NAME to read it from the service's environment"));
            }
            words.push(string(word.str()?));
        }
        block.set(key, list(words));
    }
    fields.finish("schedule, time_zone, keep, keep_*, consistency, database, archive, dump, load, dump_volume, check, drill, before, after, timeout or task").map(|()| block)
}
