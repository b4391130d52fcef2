//! The parts of messages that carry a meaning, because a stored type or Nomad's API has no field for it.
//!
//! The writer formats a [`Phrase`] into its message, and the reader asks for the same one. Stored rows and other releases have these texts,
//! so they never change. A new state gets a field instead.

string_enum! {
    /// A fixed part of a message.
    #[non_exhaustive]
    pub enum Phrase {
        AclDisabled = "ACL support disabled",
        AwaitsImage = "send it with floe image push",
        AwaitsVariable = "the task waits until floe var put creates it",
        DatabaseInContainer = "its database is on no volume",
        ImageFilesKept = "is in a volume that the job does not have",
        IndexMismatch = "Enforcing job modify index",
        MissingInput = "Missing: ",
        NoResponse = "no response in",
        NoSuchRoute = "no such path",
        NotStarted = "it has not started",
        OtherWriter = "that nobody else writes",
        Paused = "Paused for ",
        Remark = " - ",
        Resumed = "Resumed after ",
        Reverted = " - rolling back to",
        Suggestion = " (did you mean",
        Unreachable = "is unreachable",
        VolumeBypassed = "The task's volumes cover no VOLUME of its image",
    }
}

impl Phrase {
    /// Whether `message` has the phrase.
    pub fn is_in(self, message: &str) -> bool {
        message.contains(self.as_str())
    }

    /// Whether `message` starts with the phrase.
    pub fn starts(self, message: &str) -> bool {
        message.starts_with(self.as_str())
    }

    /// The text before and after the phrase.
    pub fn split(self, message: &str) -> Option<(&str, &str)> {
        message.split_once(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_earlier_releases_are_understood() {
        let released = [
            (Phrase::AclDisabled, "ACL support disabled: this agent allows all requests"),
            (Phrase::IndexMismatch, "Enforcing job modify index 3: job does not exist"),
            (Phrase::MissingInput, "Missing: nomad/jobs/web"),
            (Phrase::NoResponse, "no response in 2s"),
            (Phrase::NoSuchRoute, "no such path: /v1/apps"),
            (Phrase::NotStarted, "has no output yet: it has not started"),
            (Phrase::OtherWriter, "missing host volume \"db\" that nobody else writes"),
            (Phrase::Paused, "Paused for backup 8ac678fa"),
            (Phrase::Resumed, "Resumed after backup 8ac678fa"),
            (Phrase::Reverted, "Failed due to unhealthy allocations - rolling back to job version 1"),
        ];
        for (phrase, _) in released {
            let matching: Vec<_> = released.iter().filter(|(_, text)| phrase.is_in(text)).map(|(found, _)| *found).collect();
            assert_eq!(matching, [phrase]);
        }
        assert!(!Phrase::Reverted.is_in("Failed - not rolling back: the job has no stable version"));
    }
}
