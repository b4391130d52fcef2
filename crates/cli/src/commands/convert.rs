//! `floe job convert`: reads a Compose project, and writes its job files beside it. `short_form` converts an app.

mod steps;

use super::compose::{Project, inspect_image, is_usable, named_volumes, print_notes};
use crate::{
    args::{Global, convert::ConvertArgs},
    files::{create_private_dir, write_atomic},
    output,
};
use anyhow::{Context, anyhow, bail};
use floe_api::{ApiClient, Rows};
use floe_compose::{Build, Conversion, Facts, Item, JobFile, Options, Variable};
use floe_model::app::pinned_node;
use std::{collections::BTreeMap, fs, path::PathBuf, process::ExitCode, time::Duration};

/// How long to wait for the list of nodes. Conversion also works without a cluster.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn command(global: &Global, args: &ConvertArgs) -> anyhow::Result<ExitCode> {
    if let Some(file) = nix_file(args) {
        return super::short_form::convert(&file, args);
    }
    let (project, mut facts) = (Project::read(&args.files, args.name.as_deref(), &args.compose, None)?, Facts::default());
    let mut has_cluster = false;
    if let Some(app) = &project.app {
        output::warning(&format!("x-floe.app is not carried over: add the line app = {app:?} to each job file"));
    }
    let draft = project.convert(Options::job_files(args.full, has_cluster), args.compose.node.as_deref(), &facts)?;
    let mut node = draft.node.clone();
    match default_node(global, &draft.project).await {
        Ok((client, first, current)) => {
            has_cluster = true;
            gather(&client, node.as_deref().unwrap_or(&first), &draft, &mut facts).await;
            if node.is_none() && project.convert(Options::job_files(args.full, has_cluster), None, &facts)?.needs_node {
                output::line(format!("The project runs on the node {first}; -node chooses another."));
                node = Some(first);
            }
            if let Some((old, new)) = current.as_ref().zip(node.as_ref()).filter(|(old, new)| old != new) {
                output::warning(&format!(
                    "these jobs move the project from node {old} to {new}, but its volumes stay on {old}; -node {old} keeps it there"
                ));
            }
        }
        Err(error) if draft.needs_node && node.is_none() => {
            output::warning(&format!("the job needs -var node=NAME, because no node could be chosen: {error}"))
        }
        Err(error) => output::warning(&format!("the project's images and volumes were not looked up: {error}")),
    }
    let conversion = project.convert(Options::job_files(args.full, has_cluster), node.as_deref(), &facts)?;
    project.write(&conversion, args.force)?;
    print_notes("Not carried over", &conversion.skipped);
    print_notes("Notes", &conversion.notes);
    steps::print(&conversion, &project, (&project.files, &args.compose.env_file), has_cluster, conversion.needs_node && node.is_none());
    Ok(ExitCode::SUCCESS)
}

/// The Nix file that the command names, or that the directory has in place of a Compose project.
fn nix_file(args: &ConvertArgs) -> Option<PathBuf> {
    match args.files.first() {
        Some(file) => crate::files::has_extension(file, &["nix"]).then(|| file.clone()),
        None if super::compose::is_project("".as_ref()) => None,
        None => super::build::default_file().ok().filter(|file| !matches!(super::source::long_form(file), Ok(None))),
    }
}

/// Among the nodes on which a job of the default pool can be placed, that of the project's job, or else the first.
/// The last value is the node that the project's job is pinned to, usable or not.
async fn default_node(global: &Global, project: &str) -> anyhow::Result<(ApiClient, String, Option<String>)> {
    let client = super::client(global)?;
    let nodes =
        tokio::time::timeout(NODE_TIMEOUT, client.nodes(Rows::default())).await.map_err(|_| anyhow!("the cluster did not respond"))??;
    let usable = nodes.into_iter().filter(|node| is_usable(node) && node.node_pool.as_str() == "default");
    let job = client.job(project).await;
    if let Some(error) = job.as_ref().err().filter(|error| !error.is_not_found()) {
        output::warning(&format!("the project's current node was not looked up: {error}"));
    }
    let current = job.as_ref().ok().and_then(pinned_node);
    let name = usable.map(|node| node.name).min_by_key(|name| (Some(name.as_str()) != current, name.clone()));
    Ok((client, name.context("the pool default has no eligible node")?, current.map(str::to_owned)))
}

async fn gather(client: &ApiClient, node: &str, draft: &Conversion, facts: &mut Facts) {
    match named_volumes(client).await {
        Ok(volumes) => facts.volumes.extend(volumes.into_iter().map(|volume| volume.name)),
        Err(error) => output::warning(&format!("the project's volumes were not looked up: {error}")),
    }
    for image in draft.images.keys().cloned().chain(draft.builds.iter().map(Build::reference)) {
        match inspect_image(client, node, &image).await {
            Ok(details) => facts.images.extend([(image, details)]),
            Err(error) => output::warning(&format!("{image} was not looked up on node {node}: {error}")),
        }
    }
}

impl Project {
    fn job_file(&self, job: &JobFile) -> PathBuf {
        self.path.join(format!("{}.nomad.hcl", job.id))
    }

    fn secrets_dir(&self, conversion: &Conversion) -> PathBuf {
        self.path.join(format!("{}.secrets", conversion.project))
    }

    /// The file for the values that the project contains, with its text. `None` if the variable has no such values.
    fn secrets_file(&self, conversion: &Conversion, variable: &Variable) -> Option<(PathBuf, String)> {
        let values = variable.items.iter().filter_map(|(key, item)| if let Item::Value(value) = item { Some((key, value)) } else { None });
        let items = Some(values.collect::<BTreeMap<_, _>>()).filter(|items| !items.is_empty())?;
        let text = format!("{:#}\n", serde_json::json!({ "Items": items }));
        Some((self.secrets_dir(conversion).join(format!("{}.json", variable.group)), text))
    }

    /// Writes nothing if any of the files exists, unless `overwrite` is set.
    fn write(&self, conversion: &Conversion, overwrite: bool) -> anyhow::Result<()> {
        let jobs: Vec<_> = conversion.jobs.iter().map(|job| (self.job_file(job), job.text.clone())).collect();
        let secrets: Vec<_> = conversion.variables.iter().filter_map(|variable| self.secrets_file(conversion, variable)).collect();
        if let Some((file, _)) = jobs.iter().chain(&secrets).find(|(file, _)| !overwrite && file.symlink_metadata().is_ok()) {
            bail!("{} exists; add -force to overwrite it", file.display());
        }
        for (file, text) in &jobs {
            fs::write(file, text).with_context(|| format!("write {}", file.display()))?;
            output::line(format!("Wrote {}", file.display()));
        }
        if !secrets.is_empty() {
            let dir = self.secrets_dir(conversion);
            create_private_dir(&dir).with_context(|| format!("create {}", dir.display()))?;
            write_atomic(&dir.join(".gitignore"), b"*\n", true)?;
            secrets.iter().try_for_each(|(file, text)| write_atomic(file, text.as_bytes(), overwrite))?;
            output::line(format!("Wrote the secret values to {}/", dir.display()));
        }
        Ok(())
    }
}
