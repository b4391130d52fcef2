//! The `snapshot` block: the schedule and targets of the leader's snapshots.

use super::{AwsStorageBlock, SnapshotBlock};
use anyhow::{Context, bail};
use floe_control::snapshots::{MIN_INTERVAL, Schedule};
use floe_s3::{Config, CredentialFiles, Endpoint, Tuning};
use floe_server::{SnapshotConfig, Target};
use std::{
    env,
    path::{Path, PathBuf},
};

/// The environment variable that names a systemd unit's credentials directory (`LoadCredential=`).
pub(super) const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";

/// Rejects settings with which no snapshot would be taken or retained.
pub(super) fn check(snapshot: &SnapshotBlock, is_server: bool, repository: &str) -> anyhow::Result<()> {
    if *snapshot == SnapshotBlock::default() {
        return Ok(());
    }
    if !is_server {
        bail!("snapshot is for servers: enable the server (server {{ enabled = true }}), or remove it");
    }
    let path = &snapshot.local_storage.path;
    if path.is_empty() && snapshot.aws_storage == AwsStorageBlock::default() && repository.is_empty() {
        bail!(
            "snapshot.local_storage.path is missing: set a snapshot directory, a bucket (snapshot.aws_storage.s3_bucket) or backup.repository"
        );
    }
    if !path.is_empty() && !Path::new(path).is_absolute() {
        bail!("snapshot.local_storage.path {path:?} must be absolute: start it with /");
    }
    if let Some(interval) = snapshot.interval.filter(|i| *i < MIN_INTERVAL) {
        bail!("snapshot.interval {interval} is too short: use at least {MIN_INTERVAL}");
    }
    if snapshot.retain == Some(0) {
        bail!("snapshot.retain is 0: nothing would be kept; use at least 1");
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_' || c == '.';
    if !snapshot.prefix.chars().all(is_plain) || snapshot.prefix.starts_with('.') {
        bail!(
            "snapshot.prefix {:?} is not a valid file name prefix: use letters, digits, -, _ and ., with no leading dot",
            snapshot.prefix
        );
    }
    bucket(&snapshot.aws_storage).map(drop)
}

/// The error message if the unknown key is an inline S3 credential, otherwise `None`.
pub(super) fn inline_secret_error(unknown: &str) -> Option<String> {
    let name = unknown.strip_prefix("snapshot.aws_storage.")?;
    let name = ["access_key_id", "secret_access_key"].into_iter().find(|key| name.split(' ').next() == Some(*key))?;
    Some(format!("credentials are not allowed in the configuration: write the {name} to a file and set snapshot.aws_storage.{name}_file"))
}

/// Builds the snapshot settings from a validated block, and the location of the backup repository, which is empty if there is none.
pub(super) fn config(block: &SnapshotBlock, repository: &str) -> Option<SnapshotConfig> {
    let default = Schedule::default();
    let schedule = Schedule {
        interval: block.interval.unwrap_or(default.interval),
        retain: block.retain.map_or(default.retain, usize::from),
        prefix: if block.prefix.is_empty() { default.prefix } else { block.prefix.clone() },
    };
    let dir = Some(&block.local_storage.path).filter(|path| !path.is_empty()).map(|path| Target::Dir(PathBuf::from(path)));
    let bucket = bucket(&block.aws_storage).ok().flatten().map(|bucket| Target::Bucket(Box::new(bucket)));
    let targets: Vec<Target> = dir.into_iter().chain(bucket).collect();
    let repository = (!repository.is_empty()).then(|| repository.to_owned());
    (!targets.is_empty() || repository.is_some()).then_some(SnapshotConfig { targets, repository, schedule })
}

/// Builds the S3 settings, if a bucket is configured.
fn bucket(block: &AwsStorageBlock) -> anyhow::Result<Option<Config>> {
    const BLOCK: &str = "snapshot.aws_storage";
    if *block == AwsStorageBlock::default() {
        return Ok(None);
    }
    if block.s3_bucket.is_empty() {
        bail!("{BLOCK}.s3_bucket is missing: set the bucket for snapshots");
    }
    if block.s3_region.is_empty() {
        bail!(
            "{BLOCK}.s3_region is missing: set the bucket's region; for an object store without regions, see its documentation (often \
            us-east-1)"
        );
    }
    let endpoint = match block.s3_endpoint.as_str() {
        "" => Endpoint::amazon(&block.s3_region),
        text => Endpoint::parse(text).with_context(|| format!("{BLOCK}.s3_endpoint"))?,
    };
    let slash = if block.s3_key_prefix.is_empty() || block.s3_key_prefix.ends_with('/') { "" } else { "/" };
    let ca_cert = Some(&block.ca_cert).filter(|path| !path.is_empty());
    if ca_cert.is_some_and(|path| !Path::new(path).is_absolute()) {
        bail!("{BLOCK}.ca_cert {:?} must be absolute: start it with /", block.ca_cert);
    }
    let sse_key = (!block.sse_customer_key_file.is_empty()).then(|| credential(&block.sse_customer_key_file));
    let config = Config {
        bucket: block.s3_bucket.clone(),
        region: block.s3_region.clone(),
        // Default to path-style URLs, except for Amazon buckets without dots. Amazon's certificates cover the virtual-hosted names of those
        // buckets; the certificates of other stores often do not.
        path_style: block.s3_force_path_style.unwrap_or(!block.s3_endpoint.is_empty() || block.s3_bucket.contains('.')),
        endpoint,
        key_prefix: format!("{}{slash}", block.s3_key_prefix),
        ca_cert: ca_cert.map(PathBuf::from),
        credentials: credentials(block).with_context(|| format!("{BLOCK} has no credentials"))?,
        sse_customer_key_file: sse_key.transpose().with_context(|| format!("{BLOCK}.sse_customer_key_file"))?,
        tuning: Tuning::default(),
    };
    config.check().context(BLOCK)?;
    Ok(Some(config))
}

/// Locates the S3 credentials, in one file or two.
fn credentials(block: &AwsStorageBlock) -> anyhow::Result<CredentialFiles> {
    let (combined, id, secret) = (&block.credentials_file, &block.access_key_id_file, &block.secret_access_key_file);
    match (combined.is_empty(), id.is_empty(), secret.is_empty()) {
        (false, true, true) => Ok(CredentialFiles::Combined(credential(combined)?)),
        (true, false, false) => Ok(CredentialFiles::Separate { access_key_id: credential(id)?, secret_access_key: credential(secret)? }),
        _ => bail!("set either credentials_file, or access_key_id_file and secret_access_key_file"),
    }
}

/// Resolves a credential path: an absolute path is used as is, and a bare name is a systemd credential.
fn credential(path: &str) -> anyhow::Result<PathBuf> {
    if Path::new(path).is_absolute() {
        return Ok(PathBuf::from(path));
    }
    if path.contains('/') {
        bail!("{path:?} is neither absolute nor a systemd credential name: start it with /");
    }
    let dir = env::var_os(CREDENTIALS_DIRECTORY);
    let dir = dir.with_context(|| {
        format!("{path:?} is a systemd credential name, but the unit has no credentials: add LoadCredential={path}:FILE to the unit")
    })?;
    Ok(Path::new(&dir).join(path))
}
