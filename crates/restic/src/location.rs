//! The settings of a repository, and their validation.

use std::path::{Path, PathBuf};

/// Options that make ssh independent of the user's configuration, never prompt, and notice a dead peer within two minutes.
pub const SSH_OPTIONS: &[&str] = &[
    "BatchMode=yes",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    "StrictHostKeyChecking=yes",
    "GlobalKnownHostsFile=/dev/null",
    "UpdateHostKeys=no",
    "LogLevel=ERROR",
    "ConnectTimeout=20",
    "ServerAliveInterval=15",
    "ServerAliveCountMax=8",
];

/// The agent's `backup` block. The files are read at each use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// A directory, or an `sftp:`, `s3:` or `rest:` location, as restic writes them.
    pub repository: String,
    /// The file with the repository's password.
    pub password_file: PathBuf,
    /// A file of `NAME=value` lines with the store's credentials.
    pub environment_file: Option<PathBuf>,
    /// The private key for sftp.
    pub ssh_key_file: Option<PathBuf>,
    /// The host keys for sftp.
    pub known_hosts_file: Option<PathBuf>,
    /// The CAs to trust for S3 and rest-server, instead of the system's.
    pub ca_file: Option<PathBuf>,
}

/// The kind of store that holds a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Store {
    Directory,
    /// With the arguments of the ssh command.
    Sftp(Vec<String>),
    S3,
    Rest,
}

impl Store {
    /// Validates the settings without reading files. Errors do not repeat the location, which may hold a password by mistake.
    pub(crate) fn of(settings: &Settings) -> Result<Self, String> {
        let location = settings.repository.as_str();
        if location.contains(char::is_control) {
            return Err("backup.repository contains a control character".to_owned());
        }
        let store = match location.split_once(':') {
            _ if location.starts_with('/') => Self::Directory,
            Some(("sftp", address)) => Self::Sftp(ssh_arguments(address, settings)?),
            Some(("s3", address)) => check_url(address, "s3:https://HOST/BUCKET").map(|()| Self::S3)?,
            Some(("rest", address)) if address.starts_with("http://") || address.starts_with("https://") => {
                check_url(address, "rest:https://HOST/").map(|()| Self::Rest)?
            }
            _ => {
                return Err("backup.repository must be an absolute path, sftp://USER@HOST:PORT/PATH, s3:https://HOST/BUCKET or \
                            rest:https://HOST/"
                    .to_owned());
            }
        };
        let (is_sftp, is_http) = (matches!(store, Self::Sftp(_)), matches!(store, Self::S3 | Self::Rest));
        for (key, file, applies, stores) in [
            ("ssh_key_file", &settings.ssh_key_file, is_sftp, "sftp"),
            ("known_hosts_file", &settings.known_hosts_file, is_sftp, "sftp"),
            ("ca_file", &settings.ca_file, is_http, "s3 and rest"),
        ] {
            if file.is_some() && !applies {
                return Err(format!("backup.{key} applies only to {stores} repositories: remove it"));
            }
        }
        if store == Self::S3 && settings.environment_file.is_none() {
            return Err("backup.environment_file is missing: set a file with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_owned());
        }
        Ok(store)
    }
}

fn check_url(address: &str, form: &str) -> Result<(), String> {
    if address.contains('@') {
        return Err("backup.repository must not contain credentials: write them to backup.environment_file".to_owned());
    }
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    if rest.is_empty() || rest.starts_with('/') { Err(format!("backup.repository has no host: use {form}")) } else { Ok(()) }
}

/// Splits `//USER@HOST:PORT/PATH` or `USER@HOST:PATH` into user, host, port and path. The path is relative to the home directory, unless it
/// starts with a further `/`.
pub fn split_sftp(address: &str) -> Option<(&str, &str, u16, &str)> {
    let url = address.strip_prefix("//");
    let (authority, path) = url.map_or_else(|| address.split_once(':'), |url| url.split_once('/'))?;
    let (user, endpoint) = authority.split_once('@')?;
    let (host, port) = match endpoint.rsplit_once(':') {
        Some((host, port)) if !endpoint.ends_with(']') => (host, port.parse().ok()?),
        _ => (endpoint, 22),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let is_plain = |text: &str, others: &str| {
        !text.is_empty() && !text.starts_with('-') && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
    };
    (is_plain(user, "._-") && is_plain(host, "._-:") && !path.is_empty()).then_some((user, host, port, path))
}

fn ssh_arguments(address: &str, settings: &Settings) -> Result<Vec<String>, String> {
    let (user, host, port, _) =
        split_sftp(address).ok_or("backup.repository must be sftp://USER@HOST:PORT/PATH or sftp:USER@HOST:PATH, without a password")?;
    let key = ssh_path("ssh_key_file", settings.ssh_key_file.as_deref(), "the private key")?;
    let hosts = ssh_path("known_hosts_file", settings.known_hosts_file.as_deref(), "the store's host key")?;
    let (hosts, port) = (format!("UserKnownHostsFile={hosts}"), port.to_string());
    let options = SSH_OPTIONS.iter().flat_map(|option| ["-o", *option]);
    let rest = ["-o", hosts.as_str(), "-F", "/dev/null", "-i", key, "-p", port.as_str(), "-l", user, "-s", host, "sftp"];
    Ok(options.chain(rest).map(str::to_owned).collect())
}

/// restic splits the ssh command at commas and spaces, and ssh expands `%` and `$` in paths.
fn ssh_path<'a>(key: &str, path: Option<&'a Path>, content: &str) -> Result<&'a str, String> {
    let path = path.ok_or_else(|| format!("backup.{key} is missing: set a file with {content}"))?;
    let plain = path.to_str().filter(|text| !text.contains(|c: char| c.is_whitespace() || ",'\"\\%$".contains(c)));
    plain.ok_or_else(|| format!("backup.{key} {} must not contain spaces, commas, quotes, backslashes, % or $", path.display()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn sftp_addresses_are_split() {
        assert_eq!(split_sftp("//u1-sub2@box.example:23/floe"), Some(("u1-sub2", "box.example", 23, "floe")));
        assert_eq!(split_sftp("//me@[2001:db8::1]//srv/floe"), Some(("me", "2001:db8::1", 22, "/srv/floe")));
        assert_eq!(split_sftp("me@box.example:/srv/floe"), Some(("me", "box.example", 22, "/srv/floe")));
        for invalid in ["//box.example/x", "//me:secret@box.example/x", "//me@-v/x", "//me@box.example:99999/x", "//me@a b/x", "me@h:"] {
            assert_eq!(split_sftp(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn errors_name_the_key_and_never_a_password() {
        for (repository, expected) in [
            ("backups", "must be an absolute path"),
            ("rest:https://me:secret@store.example/", "must not contain credentials"),
            ("sftp://me:secret@store.example/x", "without a password"),
            ("sftp://me@store.example/x", "backup.ssh_key_file is missing"),
            ("s3:https://store.example/bucket", "backup.environment_file is missing"),
            ("s3:", "has no host"),
        ] {
            let error = Store::of(&Settings { repository: repository.to_owned(), ..Settings::default() }).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
        let unused = Settings { repository: "/srv/backups".to_owned(), ca_file: Some("/ca".into()), ..Settings::default() };
        assert!(Store::of(&unused).unwrap_err().contains("backup.ca_file applies only to"));
    }
}
