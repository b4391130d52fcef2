//! Reads a bucket's credentials from files. Each [`Store`](crate::Store) reads them again, so rotating them needs no restart. They are
//! zeroed on drop.

use crate::error::S3Error;
use aws_credential_types::Credentials;
use std::{
    fs, io,
    io::Read,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// Maximum size of a credentials file.
const MAX_FILE_BYTES: usize = 64 << 10;
/// The provider name passed to the AWS library.
const PROVIDER: &str = "files";

/// The location of the credentials. World-readable files are rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialFiles {
    /// An AWS shared credentials file: lines `aws_access_key_id = ...` and `aws_secret_access_key = ...`, and optionally `aws_session_token
    /// = ...`, under `[default]` or before any section.
    Combined(PathBuf),
    /// Two files that each hold only one value.
    Separate {
        /// The file with the access key ID.
        access_key_id: PathBuf,
        /// The file with the secret access key.
        secret_access_key: PathBuf,
    },
}

impl CredentialFiles {
    /// Reads the credentials.
    pub(crate) fn read(&self) -> Result<Credentials, S3Error> {
        let (id, secret, token) = match self {
            CredentialFiles::Combined(path) => parse(path, &read_file(path)?)?,
            CredentialFiles::Separate { access_key_id, secret_access_key } => {
                (read_value(access_key_id)?, read_value(secret_access_key)?, None)
            }
        };
        let token = token.map(|token| token.as_str().to_owned());
        // The library zeroes its own copies on drop.
        Ok(Credentials::new(id.as_str(), secret.as_str(), token, None, PROVIDER))
    }
}

type SecretText = Zeroizing<String>;

/// Reads a file that holds a single value.
fn read_value(path: &Path) -> Result<SecretText, S3Error> {
    let text = read_file(path)?;
    let value = text.trim();
    if value.is_empty() || value.contains(|c: char| !c.is_ascii_graphic()) {
        return Err(invalid(path, "it must hold the key and nothing else"));
    }
    Ok(Zeroizing::new(value.to_owned()))
}

fn parse(path: &Path, text: &str) -> Result<(SecretText, SecretText, Option<SecretText>), S3Error> {
    let (mut id, mut secret, mut token) = (None, None, None);
    let mut in_default_section = true;
    for line in text.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[') {
            in_default_section = section.trim_end_matches(']').trim() == "default";
        }
        let Some((key, value)) = line.split_once('=').filter(|_| in_default_section) else { continue };
        let value = Some(Zeroizing::new(value.trim().to_owned())).filter(|v| !v.is_empty() && v.chars().all(|c| c.is_ascii_graphic()));
        match key.trim() {
            "aws_access_key_id" => id = value,
            "aws_secret_access_key" => secret = value,
            "aws_session_token" => token = value,
            _ => {}
        }
    }
    let missing = |name: &str| invalid(path, &format!("it has no {name} below [default]"));
    Ok((id.ok_or_else(|| missing("aws_access_key_id"))?, secret.ok_or_else(|| missing("aws_secret_access_key"))?, token))
}

fn invalid(path: &Path, reason: &str) -> S3Error {
    S3Error::KeyFile { path: path.to_owned(), reason: reason.to_owned() }
}

fn read_file(path: &Path) -> Result<SecretText, S3Error> {
    let io_error = |source: io::Error| S3Error::File { what: "keys", path: path.to_owned(), source };
    let file = fs::File::open(path).map_err(io_error)?;
    if file.metadata().map_err(io_error)?.mode() & 0o007 != 0 {
        return Err(invalid(path, "it is world-readable: chmod 0600 it, and rotate the keys if they may have been exposed"));
    }
    // Allocate the maximum up front: a growing buffer leaves unzeroed copies behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(MAX_FILE_BYTES + 1));
    file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(io_error)?;
    if bytes.len() > MAX_FILE_BYTES {
        return Err(invalid(path, "it is larger than 64 KiB, too large for a credentials file"));
    }
    let text = std::str::from_utf8(floe_https::secret_file::without_bom(&bytes)).map_err(|_| invalid(path, "it is not text"))?;
    Ok(Zeroizing::new(text.to_owned()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn file(dir: &Path, name: &str, text: &str) -> PathBuf {
        let path = dir.join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    }

    fn read_parts(files: &CredentialFiles) -> (String, String, Option<String>) {
        let keys = files.read().unwrap();
        (keys.access_key_id().to_owned(), keys.secret_access_key().to_owned(), keys.session_token().map(str::to_owned))
    }

    #[test]
    fn reads_combined_and_separate_files() {
        let dir = tempfile::tempdir().unwrap();
        let separate = CredentialFiles::Separate {
            access_key_id: file(dir.path(), "id", "AKID\n"),
            secret_access_key: file(dir.path(), "secret", " s/e+c=ret \n"),
        };
        assert_eq!(read_parts(&separate), ("AKID".to_owned(), "s/e+c=ret".to_owned(), None));
        let text = "# mine\n[other]\naws_access_key_id=no\n[default]\naws_access_key_id = AKID\naws_secret_access_key=s/e+c=ret\n\
                    aws_session_token = t\n[more]\naws_secret_access_key=no\n";
        let combined = CredentialFiles::Combined(file(dir.path(), "one", text));
        assert_eq!(read_parts(&combined), ("AKID".to_owned(), "s/e+c=ret".to_owned(), Some("t".to_owned())));
        let no_section = CredentialFiles::Combined(file(dir.path(), "bare", "aws_access_key_id=a\naws_secret_access_key=b"));
        assert_eq!(read_parts(&no_section), ("a".to_owned(), "b".to_owned(), None));
    }

    #[test]
    fn invalid_file_is_rejected_without_being_quoted() {
        let dir = tempfile::tempdir().unwrap();
        let read_error = |path: PathBuf| CredentialFiles::Combined(path).read().unwrap_err().to_string();
        let secret = file(dir.path(), "half", "[default]\naws_secret_access_key=hunter2\n");
        let message = read_error(secret.clone());
        assert!(message.contains("no aws_access_key_id") && message.contains("half") && !message.contains("hunter2"), "{message}");
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o604)).unwrap();
        assert!(read_error(secret).contains("chmod 0600"));
        assert!(read_error(dir.path().join("gone")).contains("gone"));
        assert!(read_error(file(dir.path(), "large", &"x".repeat(MAX_FILE_BYTES + 1))).contains("larger than"));
        let empty = file(dir.path(), "empty", "\n");
        let separate = CredentialFiles::Separate { access_key_id: empty.clone(), secret_access_key: empty };
        assert!(separate.read().unwrap_err().to_string().contains("nothing else"));
    }
}
