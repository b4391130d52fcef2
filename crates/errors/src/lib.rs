//! Error handling shared by all crates.
#![forbid(unsafe_code)]

mod retry;

pub use retry::{Backoff, retry};
use std::{error::Error, io, iter::successors};

/// For I/O operations whose target may be missing.
pub trait IfExists<T> {
    /// Turns a "not found" error into `None`.
    fn if_exists(self) -> io::Result<Option<T>>;
}

impl<T> IfExists<T> for io::Result<T> {
    fn if_exists(self) -> io::Result<Option<T>> {
        match self {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some),
        }
    }
}

/// Formats an error and its causes on one line. A cause is omitted if an outer message already includes it.
pub fn chain(error: &dyn Error) -> String {
    let causes = successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Layer(&'static str, #[source] Box<dyn Error>);

    #[test]
    fn each_cause_appears_once() {
        let error = Layer("save", Box::new(Layer("write /x: disk full", "disk full".into())));
        assert_eq!(chain(&error), "save: write /x: disk full");
    }
}
