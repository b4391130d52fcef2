//! What a job file asks of the CLI, beside its jobs. None of it reaches the servers, so adding it to a job changes nothing there.

use crate::schema::{GENERATE_KEY, STAGES_KEY, UPGRADE_KEY};
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use std::collections::{BTreeMap, BTreeSet};

/// What a file says about one job.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Directives {
    /// The keys that get a random value if they are missing, by the path of their variable in the job's namespace.
    pub generated: BTreeMap<String, BTreeSet<String>>,
    /// The volume from which the job's database is upgraded, while it still runs on that.
    pub upgrade_from: Option<String>,
    /// What differs in a stage.
    pub stages: InStages,
    /// For a job of an app in the short form, the keys that it comes from.
    pub origin: Option<Origin>,
}

/// A job's `stages` block.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InStages {
    /// Replaces variables of the job's tasks.
    pub env: BTreeMap<String, String>,
    /// The values of the keys that its `secret` blocks use, until the stage has its own.
    pub secrets: BTreeMap<String, String>,
    /// Whether its routes have no password in a stage with production's data.
    pub public: bool,
    /// Whether it launches periodically there.
    pub crons: bool,
    /// Whether its volumes are filled although it runs Redis.
    pub copy_redis: bool,
}

/// The keys of the short form from which a job comes.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Origin {
    /// Such as `app.workers.mail`.
    pub key: String,
    /// The keys of `image`, `command`, `memory` and `mount`, unless they have these names below `key`.
    pub keys: BTreeMap<String, String>,
    /// The key of each environment variable.
    pub env: BTreeMap<String, String>,
    /// Whether the file also sets fields of the job in the long form.
    pub is_changed: bool,
}

impl Directives {
    /// Takes them out of a job's JSON.
    pub(crate) fn take(job: &mut Json) -> Self {
        let upgrade_from = job.as_object_mut().and_then(|job| job.remove(UPGRADE_KEY)?.as_str().map(str::to_owned));
        let mut generated = BTreeMap::<String, BTreeSet<String>>::new();
        let tasks = children(job, "TaskGroups").flat_map(|group| children(group, "Tasks"));
        for secret in tasks.flat_map(|task| children(task, "Secrets")).filter_map(Json::as_object_mut) {
            let Some(Json::Array(keys)) = secret.remove(GENERATE_KEY) else { continue };
            let path = secret.get("Path").and_then(Json::as_str).unwrap_or_default().trim_matches('/');
            generated.entry(path.to_owned()).or_default().extend(keys.iter().filter_map(Json::as_str).map(str::to_owned));
        }
        generated.retain(|_, keys| !keys.is_empty());
        let stages = job.as_object_mut().and_then(|job| job.remove(STAGES_KEY));
        let stages =
            stages.map(|block| serde_json::from_value(block).expect("invariant: the schema has checked the block")).unwrap_or_default();
        Self { generated, stages, upgrade_from: upgrade_from.filter(|name| !name.is_empty()), origin: None }
    }
}

fn children<'j>(parent: &'j mut Json, key: &str) -> impl Iterator<Item = &'j mut Json> + use<'j> {
    parent.get_mut(key).and_then(Json::as_array_mut).into_iter().flatten()
}

/// The CLI must know the variable before any task runs. One in another namespace would be shared by a stage and its production.
pub(crate) fn check_generate(secret: &Map<String, Json>) -> Result<(), &'static str> {
    let Some(keys) = secret.get(GENERATE_KEY).and_then(Json::as_array) else { return Ok(()) };
    let text = |key: &str| secret.get(key).and_then(Json::as_str).unwrap_or_default();
    if !["", "nomad"].contains(&text("Provider")) {
        Err("generate is for floe's own variables: remove it, or the provider")
    } else if text("Path").is_empty()
        || text("Path").contains(['$', '@'])
        || secret.get("Config").is_some_and(|config| config.get("namespace").is_some())
    {
        Err("generate needs a fixed path in the job's own namespace")
    } else if keys.iter().any(|key| key == "") {
        Err("generate has an empty key: list names such as \"SECRET_KEY\"")
    } else {
        Ok(())
    }
}
