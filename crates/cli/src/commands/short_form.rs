//! Speaks of an app in the short form in its own keys, and writes its long form.

use super::source::{self, Source};
use crate::{args::convert::ConvertArgs, output};
use anyhow::{Context, anyhow, ensure};
use floe_api::{ApiClient, releases::ReleaseResponse};
use floe_jobspec::Origin;
use floe_model::diff::{DiffType, FieldDiff, JobDiff, ObjectDiff};
use std::{path::Path, process::ExitCode};

/// The key from which a field of a generated job comes, by the blocks around the field and its name.
const KEYS: [(&str, &str); 16] = [
    ("Count", "count"),
    ("Driver", "image"),
    ("Config.image", "image"),
    ("Config.packages", "image"),
    ("Config.closure", "image"),
    ("Config.command", "command"),
    ("Config.args", "command"),
    ("Config.mount", "mount"),
    ("Resources.Memory", "memory"),
    ("Network.Dynamic Port.To", "port"),
    ("Service.Hostnames", "hostnames"),
    ("Service.Check.Path", "check"),
    ("Periodic.Specs", "schedule"),
    ("Periodic.TimeZone", "time_zone"),
    ("Backup.Archive", "archive"),
    ("Backup.Schedule", "backup"),
];

/// The origin of a job that only the short form defines.
fn origin(source: &Source) -> Option<&Origin> {
    source.directives.origin.as_ref().filter(|origin| !origin.is_changed)
}

/// Replaces the job, group and task with which a message begins by the key that the user wrote.
pub(super) fn rename(message: &str, sources: &[Source]) -> String {
    let mut message = message.to_owned();
    for (id, origin) in sources.iter().filter_map(|source| Some((source.job.id.as_str(), origin(source)?))) {
        let (job, group) = (format!("job {id:?}: "), format!("group {id:?}"));
        let places = [format!("{group} -> task {id:?}"), group];
        for place in places.iter().map(|place| format!("{job}{place}")).chain(places.clone()) {
            message = message.replace(&place, &origin.key);
        }
        message = message.replace(&job, &format!("{}: ", origin.key));
    }
    message
}

/// Finds the mistakes that only a whole job shows, such as an invalid schedule, before anything is built.
pub(super) fn validate(sources: &[Source]) -> anyhow::Result<()> {
    for source in sources.iter().filter(|source| source.directives.origin.is_some()) {
        floe_admission::validate(&mut source.job.clone(), &[])
            .map_err(|rejection| anyhow!(rename(&format!("job {:?}: {rejection}", source.job.id.as_str()), sources)))?;
    }
    Ok(())
}

/// Fails if `floe job run` would start a task that may not read its secrets: only a release makes a job part of an app.
pub(super) async fn require_app(client: &ApiClient, sources: &[Source]) -> anyhow::Result<()> {
    for Source { job, .. } in sources.iter().filter(|source| source.directives.origin.is_some()) {
        let Some(app) = job.named_apps().next() else { continue };
        let stored = match source::job_client(client, job).job(job.id.as_str()).await {
            Err(error) if error.is_not_found() => None,
            read => Some(read?),
        };
        let is_part = stored.is_some_and(|stored| stored.app() == Some(app));
        ensure!(is_part, "job {:?} needs the secrets of the app {app:?}, and is not yet part of it: run floe deploy", job.id.as_str());
    }
    Ok(())
}

/// Rewrites a release's warnings and diffs.
pub(super) fn rename_plans(planned: &mut ReleaseResponse, sources: &[Source]) {
    planned.warnings.iter_mut().for_each(|warning| *warning = rename(warning, sources));
    for source in sources {
        let diff = planned.plans.get_mut(source.job.id.as_str()).and_then(|plan| plan.diff.as_mut());
        if let Some((diff, origin)) = diff.zip(source.directives.origin.as_ref()) {
            rename_diff(diff, origin);
        }
    }
}

/// Leaves a diff with the changed keys in place of the generated fields. A new job needs no details: the file has them.
pub(super) fn rename_diff(diff: &mut JobDiff, origin: &Origin) {
    let mut changes = Vec::new();
    collect("", &diff.fields, &diff.objects, &mut changes);
    for group in &diff.task_groups {
        collect("", &group.fields, &group.objects, &mut changes);
        group.tasks.iter().for_each(|task| collect("", &task.fields, &task.objects, &mut changes));
    }
    let mut fields = Vec::<FieldDiff>::new();
    for (path, field) in changes.into_iter().filter(|_| diff.diff_type == DiffType::Edited) {
        let Some(name) = key_of(&path, origin) else { continue };
        if fields.iter().all(|known| known.name != name) {
            fields.push(FieldDiff { name, annotations: Vec::new(), ..field });
        }
    }
    // An app's first volume brings a backup with it.
    if fields.iter().any(|field| field.name == "app.volumes") {
        fields.retain(|field| field.name != "app.backup");
    }
    // No key explains a change that the file makes in the long form, or one from an earlier file in the long form.
    if diff.diff_type == DiffType::Edited && (origin.is_changed || fields.is_empty()) {
        return;
    }
    (diff.fields, diff.objects) = (fields, Vec::new());
    for group in &mut diff.task_groups {
        (group.fields, group.objects, group.tasks) = Default::default();
    }
}

fn collect(prefix: &str, fields: &[FieldDiff], objects: &[ObjectDiff], changes: &mut Vec<(String, FieldDiff)>) {
    let changed = fields.iter().filter(|field| field.diff_type != DiffType::None);
    changes.extend(changed.map(|field| (format!("{prefix}{}", field.name), field.clone())));
    objects.iter().for_each(|object| collect(&format!("{prefix}{}.", object.name), &object.fields, &object.objects, changes));
}

fn key_of(path: &str, origin: &Origin) -> Option<String> {
    if let Some(name) = path.strip_prefix("Env[").and_then(|rest| rest.strip_suffix(']')) {
        // The file no longer says where a removed variable stood.
        return Some(origin.env.get(name).cloned().unwrap_or_else(|| format!("the variable {name}")));
    }
    let (_, key) = KEYS.iter().find(|(field, _)| path.starts_with(field))?;
    // A database has a port and checks too, but no key for them.
    if ["port", "check"].contains(key) && origin.key != "app.web" {
        return None;
    }
    Some(match origin.keys.get(*key) {
        Some(own) => own.clone(),
        None if *key == "backup" => "app.backup".to_owned(),
        None => format!("{}.{key}", origin.key),
    })
}

/// `floe job convert` for a Nix file.
pub(super) fn convert(file: &Path, args: &ConvertArgs) -> anyhow::Result<ExitCode> {
    let has_compose_flags = args.files.len() > 1 || args.name.is_some() || args.full || args.compose != Default::default();
    ensure!(!has_compose_flags, "an app in the short form is one file, and takes only -force");
    let long = source::long_form(file)?.with_context(|| format!("{} has no app in the short form", file.display()))?;
    let target = file.with_extension("long.nix");
    ensure!(args.force || target.symlink_metadata().is_err(), "{} exists; add -force to overwrite it", target.display());
    std::fs::write(&target, floe_jobspec::to_nix(&long)).with_context(|| format!("write {}", target.display()))?;
    output::line(format!(
        "Wrote {}, which gives the same jobs. To go on with it, put it in the place of {}.",
        target.display(),
        file.display()
    ));
    output::note("It has the values that the file has without -var and -stage, and none of its functions or comments.");
    Ok(ExitCode::SUCCESS)
}
