//! A stage's own files, and the secrets of production that it must not get.

use crate::{Conversion, Error, Input, Item, node::Fields};
use floe_model::stage::ALL_STAGES_SUFFIX;
use std::collections::BTreeSet;

/// The keys of `x-floe.stages`, for a stage that has production's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InStages {
    /// Whether its routes have no password.
    pub public: bool,
    /// Whether the volumes of Redis are filled too.
    pub copy_redis: bool,
}

impl InStages {
    pub(crate) fn parse(mut fields: Fields) -> Result<Self, Error> {
        let stages = Self { public: fields.flag("public")?, copy_redis: fields.flag("copy_redis")? };
        fields.finish("public or copy_redis").map(|()| stages)
    }
}

/// The files that may stand for `file` in a stage. The first that exists does.
pub fn stage_files(file: &str, stage: Option<&str>) -> impl Iterator<Item = String> {
    stage.into_iter().flat_map(|stage| [stage, ALL_STAGES_SUFFIX]).map(move |suffix| format!("{file}.{suffix}"))
}

/// A variable that an env file sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) file: String,
    pub(crate) name: String,
    /// Its value, if that is a secret which the line itself has.
    pub(crate) secret: Option<String>,
}

/// Refuses each secret of production's env files that reaches a service of a stage, also as a part of a URL. Whoever may deploy a preview
/// can read it there.
pub(crate) fn refuse_production_secrets(input: &Input<'_>, out: &mut Conversion) {
    let Some(stage) = input.stage else { return };
    let assignments = std::mem::take(&mut out.assignments);
    let is_replaced = |own: &Assignment| {
        assignments.iter().any(|other| other.name == own.name && stage_files(&own.file, input.stage).any(|file| file == other.file))
    };
    let is_of_stage = |own: &Assignment| stage_files("", input.stage).any(|suffix| own.file.ends_with(&suffix));
    let values = || out.variables.iter().flat_map(|variable| variable.items.values());
    let is_used = |secret: &String| !secret.is_empty() && values().any(|item| matches!(item, Item::Value(value) if value.contains(secret)));
    let leaked = assignments.iter().filter(|own| own.secret.as_ref().is_some_and(is_used) && !is_of_stage(own) && !is_replaced(own));
    for (file, name) in leaked.map(|own| (&own.file, &own.name)).collect::<BTreeSet<_>>() {
        out.refuse(name, format!("the stage would get production's secret from {file}; set it in {file}.{stage}, or for all stages in {file}.{ALL_STAGES_SUFFIX}"));
    }
}
