//! Compares the declared jobs and objects with the cluster, for `floe cluster diff`.

use super::{may_be_collected, record};
use crate::{
    args::JobReconcileArgs,
    commands::{
        cluster::{
            apply::tools,
            objects::{self, Difference, Objects},
            project::Project,
        },
        reconcile::{self, JobDifference, Outcome},
    },
    output::{View, row, table},
};
use anyhow::{Context, ensure};
use floe_api::ApiClient;
use floe_inventory::DeclaredCluster;
use floe_model::{JobId, Namespace, Nanos, StringMap, ids::DEFAULT_NAMESPACE};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// A server's own declaration.
const LOCAL_DECLARATION: &str = "/etc/floe/cluster-jobs.json";
const EXPRESSION: &str = "cluster: { inherit (cluster) owner; objectsText = cluster.objectsText or null; files = if cluster.jobs == null then null else cluster.jobFiles or \
    (throw \"update the flake's floe to compare its jobs\"); }";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Declaration {
    owner: String,
    /// The contents of the file of objects.
    objects_text: Option<String>,
    /// A flake's job files, by name.
    files: Option<StringMap>,
    /// A server's job files.
    directory: Option<PathBuf>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::commands::cluster) struct DifferingJob {
    namespace: Namespace,
    #[serde(rename = "ID")]
    id: JobId,
    difference: &'static str,
    detail: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::commands::cluster) struct DifferingObject {
    kind: &'static str,
    namespace: Namespace,
    name: String,
    difference: &'static str,
    detail: String,
}

/// What differs from its declaration.
#[derive(Default)]
pub(in crate::commands::cluster) struct Differing {
    pub(in crate::commands::cluster) jobs: Vec<DifferingJob>,
    pub(in crate::commands::cluster) objects: Vec<DifferingObject>,
}

fn difference_of(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Created => "missing",
        Outcome::Pruned => "undeclared",
        other => other.as_str(),
    }
}

impl From<JobDifference> for DifferingJob {
    fn from(JobDifference { key, outcome, detail, .. }: JobDifference) -> Self {
        Self { namespace: key.namespace, id: key.id, difference: difference_of(outcome), detail }
    }
}

impl From<Difference> for DifferingObject {
    fn from(Difference { key, outcome, detail }: Difference) -> Self {
        Self { kind: key.kind.as_str(), namespace: key.namespace, name: key.name, difference: difference_of(outcome), detail }
    }
}

/// What differs from the inventory's flake or, without one, from this server's generation. `None` if there is neither.
pub(in crate::commands::cluster) async fn compare(
    client: &ApiClient,
    inventory: &Path,
    declared: &DeclaredCluster,
) -> anyhow::Result<Option<Differing>> {
    let Some(Declaration { owner, objects_text, files, directory }) = read_declaration(inventory, declared)? else { return Ok(None) };
    if files.is_none() && directory.is_none() {
        return Ok(Some(Differing::default()));
    }
    let temporary = tempfile::tempdir().context("create a directory for the job files")?;
    for (name, text) in files.unwrap_or_default() {
        ensure!(!name.contains('/'), "{name:?} is not a valid name for a declared job");
        std::fs::write(temporary.path().join(&name), text).with_context(|| format!("write {name}"))?;
    }
    let objects_file = objects_text.is_some().then(|| temporary.path().join("objects"));
    if let Some((path, text)) = objects_file.as_ref().zip(objects_text) {
        std::fs::write(path, text).context("write the declared objects")?;
    }
    let args = JobReconcileArgs {
        folder: directory.unwrap_or_else(|| temporary.path().to_owned()),
        owner,
        take_over: None,
        prune: true,
        namespace_file: Vec::new(),
        node_pool_file: Vec::new(),
        dry_run: true,
        wait: Nanos::ZERO,
    };
    let record = record::Store::new(&client.in_namespace(DEFAULT_NAMESPACE), &args)?.read().await?;
    let mut report = reconcile::compare(&client.in_namespace("*"), &args).await?;
    ensure!(report.errors.is_empty(), "{}", report.errors.join("; "));
    if record.is_current(&record::revision(&args.folder, objects_file.as_ref())?) {
        report.differences.retain(|job| !may_be_collected(job) || record.notes.refused.iter().any(|refused| refused.key() == job.key));
    }
    let mut objects = match &objects_file {
        Some(path) => Objects::new(client, &args, &objects::read_file(path)?)?.compare().await?,
        // Reading the marks needs a token that may read variables in all namespaces, which a cluster without objects does not ask for.
        None => Vec::new(),
    };
    objects.retain(|object| object.outcome != Outcome::Kept);
    let jobs = report.differences.into_iter().map(DifferingJob::from).collect();
    Ok(Some(Differing { jobs, objects: objects.into_iter().map(DifferingObject::from).collect() }))
}

fn read_declaration(inventory: &Path, declared: &DeclaredCluster) -> anyhow::Result<Option<Declaration>> {
    let inventory = inventory.canonicalize().with_context(|| format!("find {}", inventory.display()))?;
    let json = if let Some(flake) = inventory.ancestors().find(|dir| dir.join("flake.nix").is_file()) {
        let project = Project { flake: flake.to_owned(), root: flake.to_owned(), declared: declared.clone(), is_one_of_several: false };
        project.ensure_no_secrets(&[])?;
        let server = declared.servers().next().context("invariant: a valid inventory has a server")?;
        let options = format!(".#nixosConfigurations.{}.config.services.floe.cluster", server.name);
        tools::output(tools::nix().args(["eval", "--json", &options, "--no-write-lock-file", "--apply", EXPRESSION]).current_dir(flake))?
            .context("nix cannot evaluate the flake: see above")?
    } else if Path::new(LOCAL_DECLARATION).exists() {
        std::fs::read_to_string(LOCAL_DECLARATION).with_context(|| format!("read {LOCAL_DECLARATION}"))?
    } else {
        return Ok(None);
    };
    serde_json::from_str(&json).context("read the declared jobs")
}

impl Differing {
    pub(in crate::commands::cluster) fn is_empty(&self) -> bool {
        self.jobs.is_empty() && self.objects.is_empty()
    }

    pub(in crate::commands::cluster) fn show(&self) {
        let Self { jobs, objects } = self;
        let rows = table(["Job", "Namespace", "Difference", "Detail"], jobs, |job| row![job.id, job.namespace, job.difference, job.detail]);
        let advice =
            View::line("These jobs differ from their declaration; floe cluster apply submits those that are not failed or refused");
        rows.spaced().then(advice).when(!jobs.is_empty()).print();
        let header = ["Kind", "Name", "Namespace", "Difference", "Detail"];
        let rows = table(header, objects, |object| row![object.kind, object.name, object.namespace, object.difference, object.detail]);
        let advice = View::line("These objects differ from their declaration; floe cluster apply corrects those that are not refused");
        rows.spaced().then(advice).when(!objects.is_empty()).print();
    }
}
