//! What a reconciliation did, or would do.

use crate::{commands::plan, output};
use floe_model::{Job, JobKey};
use std::{collections::BTreeMap, path::Path, process::ExitCode};

/// The outcome of reconciling one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::commands) enum Outcome {
    Created,
    Changed,
    Unchanged,
    Pruned,
    Kept,
    Refused,
    Failed,
}

impl Outcome {
    const ALL: [Outcome; 7] =
        [Outcome::Created, Outcome::Changed, Outcome::Unchanged, Outcome::Pruned, Outcome::Kept, Outcome::Refused, Outcome::Failed];

    pub(in crate::commands) fn is_error(self) -> bool {
        matches!(self, Outcome::Refused | Outcome::Failed)
    }

    pub(in crate::commands) fn as_str(self) -> &'static str {
        match self {
            Outcome::Created => "created",
            Outcome::Changed => "changed",
            Outcome::Unchanged => "unchanged",
            Outcome::Pruned => "pruned",
            Outcome::Kept => "kept",
            Outcome::Refused => "refused",
            Outcome::Failed => "failed",
        }
    }
}

/// Outcome counts across all jobs, for the summary line and the exit code.
#[derive(Default)]
pub(in crate::commands) struct OutcomeCounts {
    pub(super) totals: BTreeMap<Outcome, usize>,
    pub(super) is_quiet: bool,
    /// All jobs of the directory.
    pub(in crate::commands) declared: Vec<Job>,
    /// The jobs that were not as declared.
    pub(in crate::commands) differences: Vec<JobDifference>,
    /// Those of them that failed only because their release has ended, and is not repeated.
    pub(in crate::commands) unrepeated: Vec<JobKey>,
    /// The errors that belong to no single job.
    pub(in crate::commands) errors: Vec<String>,
}

/// A job that was not as declared.
pub(in crate::commands) struct JobDifference {
    pub(in crate::commands) key: JobKey,
    pub(in crate::commands) outcome: Outcome,
    pub(in crate::commands) detail: String,
    /// `None` if it is no longer declared.
    pub(in crate::commands) declared: Option<Job>,
}

impl OutcomeCounts {
    pub(in crate::commands) fn record(&mut self, outcome: Outcome, label: &str, detail: &str) {
        *self.totals.entry(outcome).or_default() += 1;
        let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
        self.print(&format!("{:<9}  {label}{detail}", outcome.as_str()));
    }
    pub(super) fn record_error(&mut self, label: &str, detail: &str) {
        self.errors.push(format!("{label}: {detail}"));
        self.record(Outcome::Failed, label, detail);
    }
    pub(super) fn print(&self, line: &str) {
        if !self.is_quiet {
            output::line(line);
        }
    }
    pub(in crate::commands) fn record_sync(&mut self, file: &Path, differed: anyhow::Result<bool>) {
        let name = file.display().to_string();
        match differed {
            Ok(differed) => self.record(if differed { Outcome::Changed } else { Outcome::Unchanged }, &name, ""),
            Err(error) => self.record_error(&name, &format!("{error:#}")),
        }
    }

    pub(in crate::commands) fn count(&self, outcome: Outcome) -> usize {
        self.totals.get(&outcome).copied().unwrap_or(0)
    }
    pub(in crate::commands) fn has_errors(&self) -> bool {
        self.count(Outcome::Refused) + self.count(Outcome::Failed) > 0
    }
    pub(in crate::commands) fn summary(&self) -> String {
        let parts: Vec<String> =
            Outcome::ALL.iter().filter(|c| self.count(**c) > 0).map(|c| format!("{} {}", self.count(*c), c.as_str())).collect();
        match (parts.is_empty(), self.declared.is_empty()) {
            (true, true) => "no jobs are declared, and none is owned".to_owned(),
            (true, false) => "no job's declaration has changed".to_owned(),
            (false, _) => parts.join(", "),
        }
    }
    pub(in crate::commands) fn exit_code(&self, dry_run: bool) -> ExitCode {
        let changes = self.count(Outcome::Created) + self.count(Outcome::Changed) + self.count(Outcome::Pruned);
        match dry_run {
            true if self.has_errors() => ExitCode::from(plan::EXIT_ERROR),
            true if changes > 0 => ExitCode::from(1),
            false if self.has_errors() => ExitCode::FAILURE,
            _ => ExitCode::SUCCESS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_and_exit_code_reflect_outcomes() {
        let counts = |outcome: &[Outcome]| OutcomeCounts { totals: outcome.iter().map(|c| (*c, 1)).collect(), ..OutcomeCounts::default() };
        let code = |outcome: &[Outcome], dry_run| format!("{:?}", counts(outcome).exit_code(dry_run));
        let expected = |code: u8| format!("{:?}", ExitCode::from(code));
        assert_eq!(counts(&[Outcome::Kept, Outcome::Created]).summary(), "1 created, 1 kept");
        assert_eq!(counts(&[]).summary(), "no jobs are declared, and none is owned");
        for no_changes in [&[][..], &[Outcome::Unchanged], &[Outcome::Kept]] {
            assert_eq!((code(no_changes, false), code(no_changes, true)), (expected(0), expected(0)));
        }
        for change in [Outcome::Created, Outcome::Changed, Outcome::Pruned] {
            assert_eq!((code(&[change], false), code(&[change], true)), (expected(0), expected(1)));
        }
        for failure in [Outcome::Refused, Outcome::Failed] {
            assert_eq!((code(&[failure, Outcome::Created], false), code(&[failure, Outcome::Created], true)), (expected(1), expected(255)));
        }
    }
}
