//! Error formatting shared by all crates.
#![forbid(unsafe_code)]

use std::{error::Error, iter::successors};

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
