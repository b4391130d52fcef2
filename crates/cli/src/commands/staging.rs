//! What a submission to a stage needs from the cluster: the guards of a stage that has production's data, and production's images.

use super::{generated::random_value, source::Source};
use crate::{args::Global, output};
use anyhow::{Context, ensure};
use floe_api::{ApiClient, ApiError, route::endpoint, types::Variable, uploads::UploadRequest};
use floe_model::{
    Job,
    data_step::{DataAction, DataStep},
    ids::DEFAULT_NAMESPACE,
    stage::{
        filled::{self, PASSWORD_KEY, PASSWORD_VARIABLE, USER},
        original_hosts,
    },
    upload::{UploadKind, UploadRef, references},
};
use sha2::{Digest, Sha256};
use std::{collections::BTreeSet, time::Duration};

/// A generated password cannot be guessed, so the hash may be cheap for ingress.
const BCRYPT_COST: u32 = 6;
/// How often, and how far apart, the servers are asked whether they have copied an image to each other.
const COPY_ATTEMPTS: usize = 600;
const COPY_INTERVAL: Duration = Duration::from_millis(500);

/// Warns of the variables that still have one of production's host names.
pub(super) fn name_original_hosts(global: &Global, sources: &[Source]) {
    let Some(stage) = &global.stage else { return };
    let jobs: Vec<&Job> = sources.iter().map(|source| &source.job).collect();
    let found: BTreeSet<_> = original_hosts(stage, &jobs).into_iter().map(|(_, name, host)| (name, host)).collect();
    for (name, host) in found {
        output::warning(&format!("the variable {name} has production's host name {host}; the stage's URL is in ${{FLOE_APP_URL}}"));
    }
}

/// The volumes that `-from` leaves empty.
pub(super) fn queue_volumes(sources: &[Source]) -> Vec<String> {
    let queues = sources.iter().filter(|source| !source.directives.stages.copy_redis);
    queues.flat_map(|source| filled::queue_volumes(&source.job)).map(|volume| volume.name).collect()
}

/// What is left to do for a stage with production's data, once the plan of its jobs is accepted.
#[derive(Default)]
#[must_use]
pub(super) struct Guarded {
    /// The variable with a new password.
    unstored: Option<Variable>,
    lines: Vec<String>,
    warning: Option<String>,
}

impl Guarded {
    /// Tells the user what differs from the file.
    pub(super) fn explain(&self) {
        self.lines.iter().for_each(output::line);
        self.warning.iter().for_each(|text| output::warning(text));
    }

    /// Stores the password. From then on, ingress serves no open route of the stage, and its old crons do not launch.
    pub(super) async fn store(&self, client: &ApiClient) -> anyhow::Result<()> {
        if let Some(variable) = &self.unstored {
            client.put_variable(variable, Some(variable.modify_index)).await.with_context(|| format!("write {PASSWORD_VARIABLE}"))?;
        }
        Ok(())
    }

    /// Stores the password for a release that is about to `start`, and deletes a new one again if the servers refuse that.
    pub(super) async fn around<T>(&self, client: &ApiClient, start: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        self.store(client).await?;
        let started = start.await;
        let is_refused = started.as_ref().is_err_and(|error| matches!(error.downcast_ref(), Some(ApiError::Refused { status: ..500, .. })));
        if is_refused && self.unstored.as_ref().is_some_and(|variable| variable.modify_index == 0) {
            client
                .delete_variable(PASSWORD_VARIABLE, None)
                .await
                .with_context(|| format!("delete {PASSWORD_VARIABLE} after a refused release"))?;
        }
        started
    }
}

/// If the stage has production's data, or gets it because the submission `has_from`, gives its sites a password and suspends its crons.
pub(super) async fn guard(global: &Global, client: &ApiClient, sources: &mut [Source], has_from: bool) -> anyhow::Result<Guarded> {
    let Some(stage) = &global.stage else { return Ok(Guarded::default()) };
    let Some((password, unstored)) = password(client, has_from).await.context("find out whether the stage has production's data")? else {
        return Ok(Guarded::default());
    };
    // The same salt keeps an unchanged job unchanged.
    let salt = Sha256::digest(client.namespace().unwrap_or_default()).first_chunk().copied().unwrap_or_default();
    let hash = bcrypt::hash_with_salt(password, BCRYPT_COST, salt)
        .map_err(|error| anyhow::anyhow!("hash the password: {error}"))?
        .format_for_version(bcrypt::Version::TwoA);
    let (mut has_password, mut suspended) = (false, Vec::new());
    for Source { job, directives, .. } in sources.iter_mut() {
        if directives.stages.public {
            filled::publish(job);
        }
        has_password |= filled::require_password(job, &hash);
        suspended.extend(filled::suspend(job, directives.stages.crons).then(|| job.id.to_string()));
    }
    let mut lines = Vec::new();
    if has_password {
        lines.push(format!("The stage has production's data, so its site asks for the user {USER} and the password from:"));
        lines.push(format!("  floe var get -namespace {} -item {PASSWORD_KEY} {PASSWORD_VARIABLE}", client.namespace().unwrap_or(stage)));
    }
    if !suspended.is_empty() {
        lines.push(format!("Suspended in the stage, unless the file has stages.crons = true: {}", suspended.join(", ")));
    }
    let queues = queue_volumes(sources);
    if has_from && !queues.is_empty() {
        lines.push(format!("Not copied, unless the file has stages.copy_redis = true: {}", queues.join(", ")));
    }
    let workers: Vec<_> = sources.iter().filter(|source| filled::is_worker(&source.job)).map(|source| source.job.id.as_str()).collect();
    let warning = (has_from && !workers.is_empty())
        .then(|| format!("these workers run in the stage, and can act on the copied rows: {}", workers.join(", ")));
    Ok(Guarded { unstored, lines, warning })
}

/// The stage's password, and the variable to store if it is new; `None` if the stage has never been filled.
async fn password(client: &ApiClient, has_from: bool) -> anyhow::Result<Option<(String, Option<Variable>)>> {
    let read = async || match client.variable(PASSWORD_VARIABLE).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    };
    let stored = match read().await {
        // A token that only deploys is enough for a stage without production's data.
        Err(ApiError::Refused { status: 403, .. }) if !has_from && !was_filled(client).await? => return Ok(None),
        stored => stored?,
    };
    if let Some(password) = stored.as_ref().and_then(|variable| variable.items.get(PASSWORD_KEY)).filter(|own| !own.is_empty()) {
        return Ok(Some((password.clone(), None)));
    }
    if stored.is_none() && !has_from && !was_filled(client).await? {
        return Ok(None);
    }
    let (password, mut variable) =
        (random_value()?, stored.unwrap_or(Variable { path: PASSWORD_VARIABLE.to_owned(), ..Variable::default() }));
    variable.items.insert(PASSWORD_KEY.to_owned(), password.clone());
    Ok(Some((password, Some(variable))))
}

/// Whether a release has filled the stage from another namespace. That covers a stage whose password was deleted.
async fn was_filled(client: &ApiClient) -> Result<bool, ApiError> {
    let is_copy =
        |step: &DataStep| step.action == DataAction::Fill && step.source.as_ref().is_some_and(|own| own.namespace != step.volume.namespace);
    Ok(client.call(endpoint::Releases, &[], &()).await?.value.iter().flat_map(|release| &release.steps).any(is_copy))
}

/// Copies the pushed images that the stage lacks from production's namespace, if the token may run them there.
pub(super) async fn copy_images(global: &Global, client: &ApiClient, sources: &[Source]) -> anyhow::Result<()> {
    for source in sources.iter().filter(|_| global.stage.is_some()) {
        let own = Some(source.unstaged_namespace.as_str()).filter(|name| !name.is_empty());
        let original = global.named_app.as_deref().or(own).unwrap_or(DEFAULT_NAMESPACE);
        for image in references(&source.job).filter(|reference| reference.kind == UploadKind::Image) {
            copy_image(client, original, image)
                .await
                .with_context(|| format!("copy the image {} from namespace {original}", image.name))?;
        }
    }
    Ok(())
}

async fn copy_image(client: &ApiClient, original: &str, image: UploadRef<'_>) -> anyhow::Result<()> {
    let find = async |client: &ApiClient| {
        let all = client.call(endpoint::Uploads, &[], &()).await?.value;
        Ok(all.into_iter().find(|own| image.digest.map_or_else(|| own.tags.contains(&image.tag()), |digest| own.digest == digest)))
    };
    let copy = async {
        let wanted = if find(client).await?.is_none() { find(&client.in_namespace(original)).await? } else { None };
        let Some(found) = wanted else { return Ok(true) };
        let (tags, name, architecture) = (Vec::from_iter(image.digest.is_none().then(|| image.tag())), found.name, found.architecture);
        let request = UploadRequest { kind: found.kind, digest: found.digest, name, tags, architecture, blobs: Vec::new() };
        for _ in 0..COPY_ATTEMPTS {
            if client.call(endpoint::PutUpload, &[("from", original.to_owned())], &request).await?.value.stored {
                output::line(format!("Copied the image {} from namespace {original}", image.tag()));
                return Ok(true);
            }
            tokio::time::sleep(COPY_INTERVAL).await;
        }
        Ok(false)
    };
    match copy.await {
        // The plan then says that the image must be pushed.
        Err(ApiError::Refused { status: 403, .. }) => {}
        copied => ensure!(copied?, "the servers have not finished it; deploy again"),
    }
    Ok(())
}
