//! The store of archives: its location, and the pgBackRest options that lead to one volume's part of it.

mod sftp;

use floe_model::Namespace;
use sha2::{Digest, Sha256};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use url::Url;

/// Where a task sees its part of a directory.
pub(crate) const MOUNT_POINT: &str = "/floe-archive";
/// Where the server's user finds the files of [`Access::files`].
pub(crate) const HOME: &str = "/dev/shm/floe-postgres";
const SYSTEM_CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The `backup.archive` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveSettings {
    /// A directory, `s3:HOST/BUCKET/PREFIX` or `sftp://USER@HOST:PORT/PATH`.
    pub repository: String,
    /// The password from which each volume's is derived.
    pub password_file: PathBuf,
    /// For S3, its keys and region.
    pub environment_file: Option<PathBuf>,
    /// For SFTP, the private key.
    pub ssh_key_file: Option<PathBuf>,
    /// For SFTP, the server's host keys.
    pub known_hosts_file: Option<PathBuf>,
    /// For S3, the CA certificates in place of the node's.
    pub ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Location {
    Directory(PathBuf),
    S3 { host: String, port: u16, bucket: String, prefix: String },
    Sftp(sftp::Account),
}

/// Valid [`ArchiveSettings`]. The files are read when a task needs them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveStore {
    location: Location,
    settings: ArchiveSettings,
}

/// What a task needs to reach one archive.
#[derive(Default)]
pub(crate) struct Access {
    /// Options of pgBackRest.
    pub(crate) options: Vec<(&'static str, String)>,
    /// Secret files, by their names in [`HOME`].
    pub(crate) files: Vec<(&'static str, String)>,
    /// The CA certificates, which are too large for the secrets directory.
    pub(crate) certificates: Option<String>,
    /// Why the options will not reach the store. They are written anyway, because they also limit the log that waits for it.
    pub(crate) error: Option<String>,
}

fn parse_location(text: &str) -> Result<Location, String> {
    let invalid = || "write an absolute directory, s3:HOST/BUCKET/PREFIX or sftp://USER@HOST:PORT/PATH".to_owned();
    if text.starts_with('/') {
        return Ok(Location::Directory(text.into()));
    }
    if let Some(address) = text.strip_prefix("sftp:") {
        return sftp::Account::parse(address).map(Location::Sftp).ok_or_else(invalid);
    }
    let rest = text.strip_prefix("s3:").ok_or_else(invalid)?;
    let address = if rest.contains("://") { rest.to_owned() } else { format!("https://{rest}") };
    let url = Url::parse(&address).map_err(|_| invalid())?;
    if url.password().is_some() || url.query().is_some() || url.path().contains('%') {
        return Err("it must have no password, query or special characters".to_owned());
    }
    let (host, path) = (url.host_str().ok_or_else(invalid)?.to_owned(), url.path().trim_matches('/'));
    match url.scheme() {
        "https" if !path.is_empty() => {
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            Ok(Location::S3 { host, port: url.port().unwrap_or(443), bucket: bucket.to_owned(), prefix: prefix.to_owned() })
        }
        "http" => Err("pgBackRest reaches S3 only by HTTPS".to_owned()),
        _ => Err(invalid()),
    }
}

/// The directory of a volume's archive below the store's.
fn subdirectory(namespace: &Namespace, volume: &str) -> String {
    let clean = |name: &str| name.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c), "_").replace("..", "__");
    format!("{}/{}", clean(namespace.as_str()), clean(volume))
}

fn read(key: &str, path: &Path) -> Result<String, String> {
    let text = fs::read_to_string(path).map_err(|error| format!("backup.archive.{key}: read {}: {error}", path.display()))?;
    if text.trim().is_empty() { Err(format!("backup.archive.{key}: {} is empty", path.display())) } else { Ok(text) }
}

impl ArchiveStore {
    /// Checks the settings.
    ///
    /// # Errors
    /// If the location is invalid, or a file is missing from the settings or does not apply to it.
    pub fn new(settings: ArchiveSettings) -> Result<Self, String> {
        let location = parse_location(&settings.repository).map_err(|reason| format!("backup.archive.repository: {reason}"))?;
        let (is_s3, is_sftp) = (matches!(location, Location::S3 { .. }), matches!(location, Location::Sftp(_)));
        for (key, is_set, is_needed, is_allowed) in [
            ("environment_file", settings.environment_file.is_some(), is_s3, is_s3),
            ("ca_file", settings.ca_file.is_some(), false, is_s3),
            ("ssh_key_file", settings.ssh_key_file.is_some(), is_sftp, is_sftp),
            ("known_hosts_file", settings.known_hosts_file.is_some(), is_sftp, is_sftp),
        ] {
            if is_needed && !is_set {
                return Err(format!("backup.archive.{key} is missing, and this kind of store needs it"));
            }
            if is_set && !is_allowed {
                return Err(format!("backup.archive.{key} does not apply to this kind of store; remove it"));
            }
        }
        Ok(Self { location, settings })
    }

    /// The directory to mount at [`MOUNT_POINT`], which is created. The store's own is not, because its disk may be unmounted.
    pub(crate) fn directory(&self, namespace: &Namespace, volume: &str) -> Result<Option<PathBuf>, String> {
        let Location::Directory(store) = &self.location else { return Ok(None) };
        let store = store.canonicalize().map_err(|error| format!("backup.archive.repository: {}: {error}", store.display()))?;
        let path = store.join(subdirectory(namespace, volume));
        let create = || {
            // Only the task can get past the namespace's directory, and its user is not known here.
            floe_os::create_private_dir(&path)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o777))
        };
        if !path.is_dir() {
            create().map_err(|error| format!("create {}: {error}", path.display()))?;
        }
        Ok(Some(path))
    }

    /// Reads the secret files, and may ask an SFTP server. Blocks. Each volume has its own password, so a task that has the store's key cannot read another archive.
    pub(crate) fn access(&self, namespace: &Namespace, volume: &str) -> Result<Access, String> {
        let (own, settings) = (subdirectory(namespace, volume), &self.settings);
        let password = read("password_file", &settings.password_file)?;
        let derived = hex::encode(Sha256::digest(format!("{own}\n{}", password.trim())));
        let options = vec![("repo1-cipher-type", "aes-256-cbc".to_owned()), ("repo1-cipher-pass", derived)];
        let mut access = Access { options, ..Access::default() };
        let file = |key, path: &Option<PathBuf>| read(key, path.as_deref().unwrap_or(Path::new(SYSTEM_CERTIFICATES)));
        match &self.location {
            Location::Directory(_) => access.options.push(("repo1-path", MOUNT_POINT.to_owned())),
            Location::S3 { host, port, bucket, prefix } => {
                let variables = floe_template::parse_env_file(&file("environment_file", &settings.environment_file)?);
                let mut variables: floe_model::StringMap =
                    variables.map_err(|_| "backup.archive.environment_file is not a list of NAME=VALUE")?.into_iter().collect();
                let mut variable =
                    |name: &str| variables.remove(name).ok_or_else(|| format!("backup.archive.environment_file lacks {name}"));
                access.options.extend([
                    ("repo1-type", "s3".to_owned()),
                    ("repo1-path", format!("/{prefix}/{own}").replace("//", "/")),
                    ("repo1-s3-endpoint", host.clone()),
                    ("repo1-storage-port", port.to_string()),
                    ("repo1-s3-bucket", bucket.clone()),
                    ("repo1-s3-uri-style", "path".to_owned()),
                    ("repo1-s3-key", variable("AWS_ACCESS_KEY_ID")?),
                    ("repo1-s3-key-secret", variable("AWS_SECRET_ACCESS_KEY")?),
                    ("repo1-s3-region", variable("AWS_DEFAULT_REGION").unwrap_or_else(|_| "us-east-1".to_owned())),
                    ("repo1-storage-ca-file", format!("{HOME}/ca.pem")),
                ]);
                // The official image has no CA certificates.
                access.certificates = Some(file("ca_file", &settings.ca_file)?);
            }
            Location::Sftp(account) => {
                let sftp::Account { host, port, user, .. } = account;
                let (key, known_hosts) =
                    (file("ssh_key_file", &settings.ssh_key_file)?, file("known_hosts_file", &settings.known_hosts_file)?);
                let server =
                    sftp::examine(account, &own, settings, &known_hosts).map_err(|error| access.error = Some(error)).unwrap_or_default();
                access.options.extend([
                    ("repo1-type", "sftp".to_owned()),
                    ("repo1-path", format!("{}/{own}", server.directory)),
                    ("repo1-sftp-host", host.clone()),
                    ("repo1-sftp-host-port", port.to_string()),
                    ("repo1-sftp-host-user", user.clone()),
                    ("repo1-sftp-host-key-hash-type", "sha256".to_owned()),
                    ("repo1-sftp-private-key-file", format!("{HOME}/ssh-key")),
                    ("repo1-sftp-known-host", format!("{HOME}/known-hosts")),
                ]);
                access.files = vec![("ssh-key", key), ("known-hosts", server.known_hosts)];
            }
        }
        Ok(access)
    }
}
