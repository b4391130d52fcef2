//! Reads secret files with a size limit into zeroizing buffers. Rejects files that other users can read or modify, and files inside the
//! data directory.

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
    /// Only the owner.
    Owner,
    /// Its group too. systemd credentials and tokens written by Vault Agent are group-readable.
    Group,
}

impl Readers {
    /// Mode bits that must be clear.
    fn forbidden_bits(self) -> u32 {
        match self {
            Self::Owner => 0o077,
            Self::Group => 0o037,
        }
    }

    fn max_mode(self) -> &'static str {
        match self {
            Self::Owner => "0600",
            Self::Group => "0640",
        }
    }
}

/// Why a secret file was rejected.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    /// The file cannot be read.
    #[error("{0}")]
    Io(#[source] std::io::Error),
    /// The path is a directory, pipe or device.
    #[error("is not a plain file")]
    NotAFile,
    /// The file's mode grants access to other users.
    #[error(
        "is readable or writable by other users (mode {mode:04o}): chmod {max_mode} it, and replace the secret if it may have been exposed"
    )]
    InsecureMode {
        /// The actual mode.
        mode: u32,
        /// The most permissive mode allowed.
        max_mode: &'static str,
    },
    /// The file belongs to another user.
    #[error("belongs to user {0}, who can change it: chown it to the user that the agent runs as, or to root")]
    WrongOwner(u32),
    /// The file exceeds the size limit.
    #[error("is larger than {0} bytes, too large for a secret file")]
    TooLarge(usize),
    /// The file is inside the agent's data directory.
    #[error(
        "is inside data_dir, next to the data it protects: a copy of that directory would expose both; keep it elsewhere, such as in \
        /run/keys"
    )]
    InsideDataDir,
}

/// Reads at most `max_bytes` from `path`, without a byte order mark.
///
/// # Errors
/// [`SecretFileError`], whose message is worded to follow the file name.
pub fn read(path: &Path, readers: Readers, max_bytes: usize) -> Result<Zeroizing<Vec<u8>>, SecretFileError> {
    // `O_NONBLOCK`, so that opening a FIFO does not wait for a writer.
    let flags = nix::libc::O_NONBLOCK | nix::libc::O_CLOEXEC;
    let file = fs::OpenOptions::new().read(true).custom_flags(flags).open(path).map_err(SecretFileError::Io)?;
    let metadata = file.metadata().map_err(SecretFileError::Io)?;
    if !metadata.is_file() {
        return Err(SecretFileError::NotAFile);
    }
    let mode = metadata.mode() & 0o777;
    if mode & readers.forbidden_bits() != 0 {
        return Err(SecretFileError::InsecureMode { mode, max_mode: readers.max_mode() });
    }
    if metadata.uid() != 0 && metadata.uid() != nix::unistd::geteuid().as_raw() {
        return Err(SecretFileError::WrongOwner(metadata.uid()));
    }
    // Allocate the maximum up front: a growing buffer leaves unzeroed copies behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(max_bytes + 1));
    file.take(max_bytes as u64 + 1).read_to_end(&mut bytes).map_err(SecretFileError::Io)?;
    if bytes.len() > max_bytes {
        return Err(SecretFileError::TooLarge(max_bytes));
    }
    let bom_len = bytes.len() - without_bom(&bytes).len();
    bytes.drain(..bom_len);
    Ok(bytes)
}

/// Strips the byte order mark that some editors put before UTF-8 text. Binary content, such as a raw key, is returned unchanged.
pub fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(b"\xef\xbb\xbf").filter(|rest| std::str::from_utf8(rest).is_ok()).unwrap_or(bytes)
}

/// Rejects a file inside `data_dir`, after resolving symbolic links.
///
/// # Errors
/// As [`read`].
pub fn ensure_outside(data_dir: Option<&Path>, path: &Path) -> Result<(), SecretFileError> {
    // A data directory that does not exist yet contains no files.
    let Some(dir) = data_dir.and_then(|dir| dir.canonicalize().ok()) else { return Ok(()) };
    let resolved = path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(SecretFileError::Io)?;
    if resolved.starts_with(dir) { Err(SecretFileError::InsideDataDir) } else { Ok(()) }
}
