//! Variables: small maps of secrets under a path, which the servers store encrypted. This module defines their limits; access control is
//! elsewhere.

pub mod kv;

use crate::{Namespace, Sealed, StringMap};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum length of a path, in bytes.
pub const MAX_PATH_BYTES: usize = 128;
/// Maximum total size of a variable's keys and values: 64 KiB.
pub const MAX_ITEMS_BYTES: usize = 64 << 10;

/// The unique key of a variable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VariableKey {
    /// The variable's namespace.
    pub namespace: Namespace,
    /// The variable's path; see [`check_path`].
    pub path: String,
}

impl VariableKey {
    /// The encryption context of the variable's items, so that the ciphertext of one variable cannot be passed off as another's.
    pub fn context(&self) -> Vec<u8> {
        format!("floe variable {}\0{}", self.namespace, self.path).into_bytes()
    }
}

impl fmt::Display for VariableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of namespace {:?}", self.path, self.namespace.as_str())
    }
}

/// A stored variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variable {
    /// The variable's namespace and path.
    pub key: VariableKey,
    /// The items (see [`pack`]), encrypted with [`VariableKey::context`].
    pub items: Sealed,
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change to the items. Re-encryption does not advance it.
    pub modify_index: u64,
    /// Creation time, in nanoseconds since the Unix epoch.
    pub create_time: i64,
    /// Time of the last change to the items, in nanoseconds since the Unix epoch.
    pub modify_time: i64,
}

/// Why a variable cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VariableError {
    /// The path is empty.
    #[error("the path of the variable is missing")]
    NoPath,
    /// The path is too long.
    #[error("the path of the variable has {0} bytes, and at most {MAX_PATH_BYTES} are allowed")]
    PathTooLong(usize),
    /// The path contains an invalid character.
    #[error("the path {0:?} has characters that are not allowed: a path consists of letters, digits and - _ ~ /")]
    InvalidCharacters(String),
    /// The path has a leading, trailing or repeated slash.
    #[error("the path {0:?} has an empty segment: remove leading, trailing and repeated slashes")]
    EmptySegment(String),
    /// The path is reserved.
    #[error(
        "the path {0:?} is reserved: below \"nomad/\" there are nomad/jobs, nomad/jobs/JOB, nomad/jobs/JOB/GROUP, nomad/jobs/JOB/GROUP/TASK, \
         nomad/apps/APP, nomad/job-templates/NAME and nomad/kv/KEY"
    )]
    Reserved(String),
    /// The path of a Consul key has a character that must be escaped.
    #[error("the path {0:?} has characters that must be escaped: write {1}")]
    UnescapedKey(String, String),
    /// The variable has no items.
    #[error("variable missing required Items object")]
    NoItems,
    /// An item has an empty key.
    #[error("an item of the variable has an empty key")]
    EmptyKey,
    /// The items are too large.
    #[error("the variable's keys and values have {0} bytes together, and at most {MAX_ITEMS_BYTES} are allowed")]
    TooLarge(usize),
}

/// Validates a variable's path.
///
/// # Errors
/// If the path is empty, too long, malformed or reserved.
pub fn check_path(path: &str) -> Result<(), VariableError> {
    if path.is_empty() {
        return Err(VariableError::NoPath);
    }
    if path.len() > MAX_PATH_BYTES {
        return Err(VariableError::PathTooLong(path.len()));
    }
    if let Some(key) = path.strip_prefix(kv::PREFIX).filter(|_| kv::key_of(path).is_none()) {
        return Err(VariableError::UnescapedKey(path.to_owned(), kv::path_of(key)));
    }
    if !path.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_~/".contains(&b)) {
        return Err(VariableError::InvalidCharacters(path.to_owned()));
    }
    let parts: Vec<&str> = path.split('/').collect();
    if parts.contains(&"") {
        return Err(VariableError::EmptySegment(path.to_owned()));
    }
    match parts.as_slice() {
        ["nomad", "jobs"] | ["nomad", "jobs", _] | ["nomad", "jobs", _, _] | ["nomad", "jobs", _, _, _] => Ok(()),
        ["nomad", "job-templates" | "apps", _] | ["nomad", "kv", _, ..] => Ok(()),
        ["nomad", ..] => Err(VariableError::Reserved(path.to_owned())),
        _ => Ok(()),
    }
}

/// The variable paths that a task may read in its job's namespace, most general first. The list stops before a name with a slash, which
/// could reach another job's variables.
pub fn task_variable_paths(job: &str, group: &str, task: &str) -> Vec<String> {
    let mut path = "nomad/jobs".to_owned();
    let mut paths = vec![path.clone()];
    for name in [job, group, task] {
        if name.is_empty() || name.contains('/') {
            break;
        }
        path = format!("{path}/{name}");
        paths.push(path.clone());
    }
    paths
}

/// Validates a variable's items.
///
/// # Errors
/// If there are none, a key is empty, or they are too large.
pub fn check_items(items: &StringMap) -> Result<(), VariableError> {
    if items.is_empty() {
        return Err(VariableError::NoItems);
    }
    if items.contains_key("") {
        return Err(VariableError::EmptyKey);
    }
    let bytes = items.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > MAX_ITEMS_BYTES { Err(VariableError::TooLarge(bytes)) } else { Ok(()) }
}

/// Encodes items as the plaintext to encrypt.
pub fn pack(items: &StringMap) -> Vec<u8> {
    serde_json::to_vec(items).expect("invariant: a map of texts encodes, and writing to memory does not fail")
}

/// Decodes the output of [`pack`]; `None` if the bytes are malformed.
pub fn unpack(bytes: &[u8]) -> Option<StringMap> {
    serde_json::from_slice(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_plain_and_bounded() {
        for path in
            ["a", "a/b-c_d~e/F9", "nomad/jobs", "nomad/jobs/j/g/t", "nomad/job-templates/x", "nomads/x", &"x".repeat(MAX_PATH_BYTES)]
        {
            assert_eq!(check_path(path), Ok(()), "{path}");
        }
        assert_eq!(check_path(""), Err(VariableError::NoPath));
        assert_eq!(check_path(&"x".repeat(MAX_PATH_BYTES + 1)), Err(VariableError::PathTooLong(MAX_PATH_BYTES + 1)));
        for path in ["a b", "a.b", "ä", "a\0b", "a%2Fb"] {
            assert_eq!(check_path(path), Err(VariableError::InvalidCharacters(path.to_owned())), "{path}");
        }
        for path in ["/", "/a", "a/", "a//b"] {
            assert_eq!(check_path(path), Err(VariableError::EmptySegment(path.to_owned())), "{path}");
        }
        for path in ["nomad", "nomad/x", "nomad/jobs/j/g/t/x", "nomad/job-templates", "nomad/job-templates/a/b"] {
            assert_eq!(check_path(path), Err(VariableError::Reserved(path.to_owned())), "{path}");
        }
    }

    #[test]
    fn task_paths_stay_within_the_job() {
        assert_eq!(task_variable_paths("j", "g", "t"), ["nomad/jobs", "nomad/jobs/j", "nomad/jobs/j/g", "nomad/jobs/j/g/t"]);
        assert_eq!(task_variable_paths("other/g", "g", "t"), ["nomad/jobs"]);
        assert_eq!(task_variable_paths("j", "", "t"), ["nomad/jobs", "nomad/jobs/j"]);
    }

    #[test]
    fn items_are_bounded() {
        let items = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect::<StringMap>();
        assert_eq!(check_items(&items(&[])), Err(VariableError::NoItems));
        assert_eq!(check_items(&items(&[("", "x")])), Err(VariableError::EmptyKey));
        assert_eq!(check_items(&items(&[("k", &"v".repeat(MAX_ITEMS_BYTES - 1))])), Ok(()));
        assert_eq!(check_items(&items(&[("k", &"v".repeat(MAX_ITEMS_BYTES))])), Err(VariableError::TooLarge(MAX_ITEMS_BYTES + 1)));
        let some = items(&[("a", "1"), ("b", "")]);
        assert_eq!(unpack(&pack(&some)), Some(some));
        assert_eq!(unpack(b"{"), None);
    }

    #[test]
    fn encryption_context_is_unique_per_variable() {
        let key = |namespace: &str, path: &str| VariableKey { namespace: namespace.into(), path: path.to_owned() };
        assert_ne!(key("a", "b").context(), key("a", "c").context());
        assert_ne!(key("a", "b").context(), key("b", "b").context());
    }
}
