//! Uploads the store paths that a job's tasks name, and makes the tasks refer to the uploads.

use super::{
    architecture,
    closure::{self, Store},
    nix,
};
use crate::{
    commands::{
        image::{LocalImage, Tagging},
        upload::{self, Push, Pushed},
    },
    output::{self, Progress},
};
use anyhow::{Context, bail};
use floe_api::ApiClient;
use floe_model::{
    Job, Task, Value,
    service::Service,
    upload::{CLOSURE_KEY, ClosureManifest, UploadKind, find_store_paths, require_architecture},
};
use std::{collections::BTreeSet, path::Path};

const NIX_DRIVER: &str = "nix";
const IMAGE_DRIVERS: [&str; 3] = ["docker", "podman", "oci"];
const IMAGE_KEY: &str = "image";
/// Prefixes with which `image` can name a file or directory.
const IMAGE_TRANSPORTS: [&str; 3] = ["docker-archive:", "oci-archive:", "oci:"];
/// Prints the image in `$1` as an archive. A stream script must run on the build host, whose architecture it has.
const PRINT_IMAGE: &str =
    r##"if [ -d "$1" ]; then tar -C "$1" -chf - .; elif [ -x "$1" ] && [ "$(head -c2 "$1")" = "#!" ]; then "$1"; else cat "$1"; fi"##;

/// Whether store paths and images are sent to the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum Transfer {
    Send,
    /// Only compute the digests, for a plan or a validation.
    Skip,
}

/// What a task needs from the Nix store.
#[derive(Debug, PartialEq)]
enum Upload {
    /// The closure of these paths.
    Closure(BTreeSet<String>),
    /// The image in this file or directory, which is in one of `paths`.
    Image { file: String, paths: BTreeSet<String> },
}

/// Sets `config.closure` of Nix tasks, and replaces images from the store with their `images.floe` references. `client` must be in the job's
/// namespace. A multiregion job's uploads go to each of its regions.
pub(in crate::commands) async fn attach_uploads(
    client: &ApiClient,
    job: &mut Job,
    store: &Store,
    transfer: Transfer,
) -> anyhow::Result<()> {
    let submitted = job.clone();
    if submitted.regions().next().is_none() {
        return attach_in_region(client, job, store, transfer).await;
    }
    for (position, region) in submitted.regions().enumerate() {
        let (client, mut copy) = (client.clone().in_region(Some(region.to_owned())), submitted.clone());
        attach_in_region(&client, &mut copy, store, transfer).await.with_context(|| format!("region {region:?}"))?;
        anyhow::ensure!(position == 0 || copy == *job, "region {region:?} needs other uploads than the job's first region");
        *job = copy;
    }
    Ok(())
}

async fn attach_in_region(client: &ApiClient, job: &mut Job, store: &Store, transfer: Transfer) -> anyhow::Result<()> {
    let store_dir = nix::store_dir();
    // Check all tasks before sending anything.
    let mut pending = Vec::new();
    for group in &mut job.task_groups {
        for task in &mut group.tasks {
            let label = format!("task {:?} of job {:?}", task.name, job.id.as_str());
            if let Some(upload) = find_upload(&store_dir, task, &group.services).context(label.clone())? {
                pending.push((task, label, upload));
            }
        }
    }
    if pending.is_empty() {
        return Ok(());
    }
    let nodes = architecture::of_nodes(client).await?;
    let uploader = TaskUploader { client, job: job.id.as_str(), store, store_dir: &store_dir, nodes: &nodes, transfer };
    for (task, label, upload) in pending {
        let mut progress = Progress::new();
        let (result, noun) = match upload {
            Upload::Closure(roots) => (uploader.attach_closure(task, roots).await, "store paths"),
            Upload::Image { file, paths } => (uploader.attach_image(task, &file, paths).await, "image blobs"),
        };
        if let Some(pushed) = result.context(label.clone())? {
            progress.done(&format!(
                "{label}: sent {} of {} {noun}, {}",
                pushed.sent_blobs,
                pushed.total_blobs,
                output::bytes(pushed.sent_bytes)
            ));
        }
    }
    Ok(())
}

/// Finds the store paths that a task names. It fails if the task could not see them.
fn find_upload(store: &str, task: &Task, group_services: &[Service]) -> anyhow::Result<Option<Upload>> {
    let paths_in = |text: &str| find_store_paths(store, text).map(str::to_owned).collect::<BTreeSet<String>>();
    let mut config = task.config.clone();
    let image = IMAGE_DRIVERS.contains(&task.driver.as_str()).then(|| config.remove(IMAGE_KEY)).flatten();
    // Script checks and actions run inside the task.
    let group_checks = group_services.iter().flat_map(|service| {
        service.checks.iter().filter(|check| *(if check.task_name.is_empty() { &service.task_name } else { &check.task_name }) == task.name)
    });
    let checks: Vec<_> = task.services.iter().flat_map(|service| &service.checks).chain(group_checks).collect();
    let named = paths_in(&serde_json::to_string(&(&config, &task.env, &task.templates, &task.actions, checks))?);
    if task.driver == NIX_DRIVER {
        return Ok((!named.is_empty()).then_some(Upload::Closure(named)));
    }
    if let Some(path) = named.first() {
        let advice =
            if image.is_some() { "put it into an image from pkgs.dockerTools, or into a template's data" } else { "set driver = \"nix\"" };
        bail!("it names {path}, but only tasks with the driver \"nix\" receive store paths, and its driver is {:?}; {advice}", task.driver);
    }
    let image = image.as_ref().and_then(Value::as_str).unwrap_or_default();
    let file = IMAGE_TRANSPORTS.iter().find_map(|transport| image.strip_prefix(transport)).unwrap_or(image);
    let paths = paths_in(file);
    Ok((file.starts_with(store) && !paths.is_empty()).then(|| Upload::Image { file: file.to_owned(), paths }))
}

/// Uploads for the tasks of one job. Its methods return `None` if the transfer is skipped.
struct TaskUploader<'a> {
    client: &'a ApiClient,
    job: &'a str,
    store: &'a Store,
    store_dir: &'a str,
    /// The architectures of the cluster's nodes.
    nodes: &'a [String],
    transfer: Transfer,
}

impl TaskUploader<'_> {
    /// Runs Nix on another thread. A blocked runtime would miss that the agent closed an idle connection, and send the next request on it.
    async fn with_store<T: Send + 'static>(&self, work: impl FnOnce(Store) -> anyhow::Result<T> + Send + 'static) -> anyhow::Result<T> {
        let store = self.store.clone();
        tokio::task::spawn_blocking(move || work(store)).await.context("read the Nix store")?
    }

    async fn attach_closure(&self, task: &mut Task, roots: BTreeSet<String>) -> anyhow::Result<Option<Pushed>> {
        let command = task.config.get("command").and_then(Value::as_str).filter(|file| Path::new(file).starts_with(self.store_dir));
        let (command, nodes) = (command.map(str::to_owned), self.nodes.to_vec());
        let inspected = self.with_store(move |store| {
            let store = store.providing(&roots)?;
            let paths = closure::query(&store, &roots)?;
            Ok((architecture::of_closure(&store, command.as_deref(), paths.keys(), &nodes)?, paths, store))
        });
        let (architecture, paths, store) = inspected.await?;
        let closure = ClosureManifest { architecture: architecture.clone(), paths };
        let manifest = serde_json::to_vec(&closure)?;
        task.config.insert(CLOSURE_KEY.to_owned(), upload::digest_of(&manifest).into());
        // Admission adds this only for a stored upload, so the plan for a new closure would show it as removed.
        require_architecture(task, &architecture);
        if self.transfer == Transfer::Skip {
            return Ok(None);
        }
        let blobs = closure.paths.into_iter().map(|(path, blob)| closure::nar_blob(store.clone(), path, blob)).collect();
        let name = format!("{}/{}", self.job, task.name);
        Ok(Some(upload::push(self.client, Push { kind: UploadKind::Closure, name, tag: None, architecture, manifest, blobs }).await?))
    }

    async fn attach_image(&self, task: &mut Task, file: &str, paths: BTreeSet<String>) -> anyhow::Result<Option<Pushed>> {
        let image = match self.with_store(move |store| store.providing(&paths)).await? {
            Store::Local => LocalImage::from_path(Path::new(file), self.nodes).await?,
            Store::Remote(host) => {
                LocalImage::from_output(host.script(PRINT_IMAGE, [file]), format!("{file} on {}", host.name), self.nodes).await?
            }
        };
        task.config.insert(IMAGE_KEY.to_owned(), image.reference().into());
        require_architecture(task, image.architecture());
        if self.transfer == Transfer::Skip {
            return Ok(None);
        }
        Ok(Some(image.push(self.client, Tagging::Untagged).await?))
    }
}
