//! Reading a file that holds a secret: bounded, zeroed, and refused where others may read or change it, or where it lies beside the data.

use std::{
    fs,
    io::Read,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::Path,
};
use zeroize::Zeroizing;

/// Who may read a file besides its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Nobody.
    Owner,
    /// Its group: systemd lets a service's user read its credentials so, and a Vault's agent writes tokens so.
    Group,
}

impl Readers {
    /// The bits that a mode must not have.
    fn refused(self) -> u32 {
        match self {
            Self::Owner => 0o077,
            Self::Group => 0o037,
        }
    }

    fn wanted(self) -> &'static str {
        match self {
            Self::Owner => "0600",
            Self::Group => "0640",
        }
    }
}

/// Why a secret is not taken from a file.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    /// It cannot be read.
    #[error("{0}")]
    Io(#[source] std::io::Error),
    /// A folder, a pipe, a device.
    #[error("is not a plain file")]
    NotAFile,
    /// Its mode lets others in.
    #[error(
        "is readable or writable by other users (mode {mode:04o}): chmod {wanted} it, and replace the secret if it may have been exposed"
    )]
    Open {
        /// The mode that it has.
        mode: u32,
        /// The mode that it may have at most.
        wanted: &'static str,
    },
    /// It is another user's.
    #[error("belongs to user {0}, who can change it: chown it to the user that the agent runs as, or to root")]
    Owner(u32),
    /// It has more bytes than such a secret.
    #[error("is larger than {0} bytes, too large for a secret file")]
    TooLarge(usize),
    /// It is in the agent's folder.
    #[error(
        "is inside data_dir, next to the data it protects: a copy of that directory would expose both; keep it elsewhere, such as in \
        /run/keys"
    )]
    BesideTheData,
}

/// Reads at most `max_bytes` from `path`, without a byte order mark.
///
/// # Errors
/// [`SecretFileError`], in words that follow the file's name.
pub fn read(path: &Path, readers: Readers, max_bytes: usize) -> Result<Zeroizing<Vec<u8>>, SecretFileError> {
    // Not waiting for the other end of what may be a pipe.
    let flags = nix::libc::O_NONBLOCK | nix::libc::O_CLOEXEC;
    let file = fs::OpenOptions::new().read(true).custom_flags(flags).open(path).map_err(SecretFileError::Io)?;
    let about = file.metadata().map_err(SecretFileError::Io)?;
    if !about.is_file() {
        return Err(SecretFileError::NotAFile);
    }
    let mode = about.mode() & 0o777;
    if mode & readers.refused() != 0 {
        return Err(SecretFileError::Open { mode, wanted: readers.wanted() });
    }
    if about.uid() != 0 && about.uid() != nix::unistd::geteuid().as_raw() {
        return Err(SecretFileError::Owner(about.uid()));
    }
    // All that it may take at once: a buffer that grows leaves copies behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(max_bytes + 1));
    file.take(max_bytes as u64 + 1).read_to_end(&mut bytes).map_err(SecretFileError::Io)?;
    if bytes.len() > max_bytes {
        return Err(SecretFileError::TooLarge(max_bytes));
    }
    let mark = bytes.len() - without_bom(&bytes).len();
    bytes.drain(..mark);
    Ok(bytes)
}

/// Skips the byte order mark that some editors put before UTF-8 text. Binary content, such as a raw key, is returned whole.
pub fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(b"\xef\xbb\xbf").filter(|rest| std::str::from_utf8(rest).is_ok()).unwrap_or(bytes)
}

/// Refuses a file in `data_dir`, whichever way its name leads there.
///
/// # Errors
/// As [`read`].
pub fn refuse_in(data_dir: Option<&Path>, path: &Path) -> Result<(), SecretFileError> {
    // What is not there yet holds no file.
    let Some(folder) = data_dir.and_then(|folder| folder.canonicalize().ok()) else { return Ok(()) };
    let real = path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(SecretFileError::Io)?;
    if real.starts_with(folder) { Err(SecretFileError::BesideTheData) } else { Ok(()) }
}
