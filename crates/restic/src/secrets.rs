//! Builds restic's environment from the secret files, and removes its secrets from messages.

use crate::{
    error::{Error, ErrorKind},
    location::{Settings, Store},
};
use floe_https::secret_file::{self, Readers};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::{collections::BTreeMap, os::unix::fs::MetadataExt, path::Path};

/// Variables that would override the `backup` block or change restic's output.
const RESERVED: &[&str] = &[
    "PATH",
    "RESTIC_CACHE_DIR",
    "RESTIC_PASSWORD",
    "RESTIC_PASSWORD_COMMAND",
    "RESTIC_PASSWORD_FILE",
    "RESTIC_PROGRESS_FPS",
    "RESTIC_REPOSITORY",
    "RESTIC_REPOSITORY_FILE",
];
/// A variable is secret if its name contains one of these.
const SECRET_NAMES: &[&str] = &["KEY", "PASS", "PROXY", "SECRET", "TOKEN"];

/// The variables that tell restic where the repository is and how to open it.
pub(crate) struct Environment {
    pub(crate) variables: BTreeMap<String, String>,
    secrets: Vec<String>,
}

impl Environment {
    /// Reads and checks the files. Blocks.
    pub(crate) fn read(settings: &Settings, store: &Store) -> Result<Self, Error> {
        // restic reads these files itself. They are read here for their modes, and for errors that name the key.
        if read_secret("password_file", &settings.password_file)?.trim().is_empty() {
            return Err(invalid("password_file", &settings.password_file, "is empty"));
        }
        if let Some(path) = &settings.ssh_key_file {
            check_ssh_key(path)?;
        }
        for (key, path) in [("known_hosts_file", &settings.known_hosts_file), ("ca_file", &settings.ca_file)] {
            if let Some(path) = path {
                std::fs::metadata(path).map_err(|error| invalid(key, path, error))?;
            }
        }
        let Some(path) = &settings.environment_file else { return Ok(Self::new(settings, BTreeMap::new())) };
        let variables =
            parse(&read_secret("environment_file", path)?, store).map_err(|reason| invalid("environment_file", path, reason))?;
        Ok(Self::new(settings, variables))
    }

    fn new(settings: &Settings, mut variables: BTreeMap<String, String>) -> Self {
        let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let secrets = variables.iter().filter(|(name, value)| !value.is_empty() && SECRET_NAMES.iter().any(|part| name.contains(part)));
        let secrets = secrets.flat_map(|(_, value)| [value.clone(), encode(value)]).collect();
        let mut location = settings.repository.clone();
        // restic before 0.16 takes rest-server's credentials only from the URL.
        if let Some(user) = variables.get("RESTIC_REST_USERNAME").filter(|_| location.starts_with("rest:")) {
            let password = variables.get("RESTIC_REST_PASSWORD").map_or("", String::as_str);
            location = location.replacen("://", &format!("://{}:{}@", encode(user), encode(password)), 1);
        }
        variables.insert("RESTIC_REPOSITORY".to_owned(), location);
        Self { variables, secrets }
    }

    /// Makes restic's output fit for a message: one line, without secrets.
    pub(crate) fn redact(&self, text: &str) -> String {
        let text = self.secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"));
        text.replace(char::is_control, " ")
    }
}

fn invalid(key: &str, path: &Path, reason: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Configuration, format!("backup.{key} {}: {reason}", path.display()))
}

fn read_secret(key: &str, path: &Path) -> Result<String, Error> {
    let bytes = secret_file::read(path, Readers::Group, 64 << 10).map_err(|error| invalid(key, path, error))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Refuses a key that ssh would ignore, after which it reports only that the login was denied.
fn check_ssh_key(path: &Path) -> Result<(), Error> {
    const KEY: &str = "ssh_key_file";
    let metadata = std::fs::metadata(path).map_err(|error| invalid(KEY, path, error))?;
    let mode = metadata.mode() & 0o777;
    // ssh checks the mode only of its own user's files.
    if metadata.is_file() && metadata.uid() == nix::unistd::getuid().as_raw() && mode & 0o077 != 0 {
        return Err(invalid(KEY, path, format!("has mode {mode:04o}, so ssh ignores it: chmod 0600 it")));
    }
    if read_secret(KEY, path)?.ends_with("OPENSSH PRIVATE KEY-----") {
        return Err(invalid(KEY, path, "has no final newline, so ssh ignores it: add one"));
    }
    Ok(())
}

/// Parses `NAME=value` lines, with optional `export`, quotes and comment lines. Nothing is expanded, and errors quote no values.
fn parse(text: &str, store: &Store) -> Result<BTreeMap<String, String>, String> {
    let mut variables = BTreeMap::new();
    let lines = text.trim_start_matches('\u{feff}').lines().flat_map(|line| line.split('\r'));
    for (number, line) in (1..).zip(lines.map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let pair =
            line.strip_prefix("export ").unwrap_or(line).split_once('=').filter(|(name, value)| is_name(name) && !value.contains('\0'));
        let (name, value) = pair.ok_or_else(|| format!("line {number} is not NAME=value"))?;
        if RESERVED.contains(&name) {
            return Err(format!("line {number} sets {name}, which floe sets itself: remove the line"));
        }
        let has_comment = value.contains(" #") || value.contains("\t#");
        let value = value.trim_start();
        let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        // A shell would end the value there, and systemd would not.
        if has_comment && unquoted.is_none() {
            return Err(format!("line {number} has a # after the value: put a comment on its own line, or quote the whole value"));
        }
        variables.insert(name.to_owned(), unquoted.unwrap_or(value).to_owned());
    }
    // Without keys, restic would use the credentials of the cloud machine that it runs on.
    let missing = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().find(|name| variables.get(*name).is_none_or(String::is_empty));
    match missing {
        Some(name) if *store == Store::S3 => Err(format!("does not set {name}")),
        _ => Ok(variables),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn rest_credentials_go_into_the_url_and_not_into_messages() {
        let variables = parse("# rest-server\nexport RESTIC_REST_USERNAME=n1\n\nRESTIC_REST_PASSWORD='p@ss/1'\r\n", &Store::Rest).unwrap();
        let settings = Settings { repository: "rest:https://store.example/floe".to_owned(), ..Settings::default() };
        let environment = Environment::new(&settings, variables);
        assert_eq!(environment.variables["RESTIC_REPOSITORY"], "rest:https://n1:p%40ss%2F1@store.example/floe");
        assert_eq!(environment.redact("n1:p%40ss%2F1\np@ss/1"), "n1:*** ***");
    }

    #[test]
    fn comments_and_line_ends_do_not_become_part_of_a_value() {
        let variables = parse("# keys\rA= a#1\rB=\"b #2\"\r", &Store::Rest).unwrap();
        assert_eq!(variables.into_values().collect::<Vec<_>>(), ["a#1", "b #2"]);
        for line in ["A=secret  # checked", "A=\"secret\" # checked"] {
            assert!(parse(line, &Store::Rest).unwrap_err().starts_with("line 1 has a # after the value"));
        }
    }

    #[test]
    fn invalid_environment_files_are_refused_without_their_values() {
        assert_eq!(parse("A=1\nsecret", &Store::Rest).unwrap_err(), "line 2 is not NAME=value");
        assert!(parse("RESTIC_PASSWORD=secret", &Store::Rest).unwrap_err().starts_with("line 1 sets RESTIC_PASSWORD,"));
        assert_eq!(parse("AWS_ACCESS_KEY_ID=a", &Store::S3).unwrap_err(), "does not set AWS_SECRET_ACCESS_KEY");
    }
}
