//! The error type for all system calls in this crate: the attempted operation, with the cause as its source.

pub use floe_errors::chain;
use std::io;

/// A failed system call: a description of the operation, with the OS error as the source.
#[derive(Debug, thiserror::Error)]
#[error("{operation}")]
pub struct SystemError {
    operation: String,
    #[source]
    source: io::Error,
}

impl SystemError {
    /// An error for `operation` ("open /x/y") with its cause.
    pub fn new(operation: impl Into<String>, source: impl Into<io::Error>) -> Self {
        Self { operation: operation.into(), source: source.into() }
    }

    /// The underlying I/O error.
    pub fn io(&self) -> &io::Error {
        &self.source
    }

    /// Whether the object was missing, which idempotent cleanup treats as success.
    pub fn is_not_found(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }
}

/// Attaches the attempted operation to a standard library or nix error.
pub(crate) trait Context<T> {
    /// Names the operation; `operation` is only called on failure.
    fn context<S: Into<String>>(self, operation: impl FnOnce() -> S) -> Result<T, SystemError>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context<S: Into<String>>(self, operation: impl FnOnce() -> S) -> Result<T, SystemError> {
        self.map_err(|source| SystemError::new(operation(), source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chain_names_operation_then_cause_once() {
        let error = SystemError::new("open /x", io::Error::from_raw_os_error(2));
        assert_eq!(chain(&error), "open /x: No such file or directory (os error 2)");
        assert!(error.is_not_found());
    }
}
