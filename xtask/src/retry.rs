//! Decides from the output of `cargo test --no-fail-fast` which failed tests are retried in isolation.
//!
//! Only the tests in tests/retries.txt are; see docs/decisions/0033-flaky-tests.md.

use std::collections::BTreeSet;

use crate::layers::{Kind, kind_of};

const LIST: &str = include_str!("../../tests/retries.txt");

/// The tests to retry in one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Retry {
    /// The name of the integration test target.
    pub(crate) target: String,
    /// The full test names.
    pub(crate) tests: BTreeSet<String>,
}

/// Returns the tests to retry, or the reason why the failure is final.
pub(crate) fn plan(log: &str) -> Result<Vec<Retry>, String> {
    plan_with(LIST, log)
}

fn plan_with(list: &str, log: &str) -> Result<Vec<Retry>, String> {
    let mut retries: Vec<Retry> = Vec::new();
    let mut failed = BTreeSet::new();
    for line in log.lines() {
        if line.trim_start().starts_with("Running ") || line.trim_start().starts_with("Doc-tests ") {
            failed = BTreeSet::new();
        } else if let Some(name) = line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED")) {
            failed.insert(name.to_owned());
        } else if let Some((_, target)) = line.split_once("to rerun pass `") {
            let target_args = target.trim_end_matches('`');
            let tests = std::mem::take(&mut failed);
            if tests.is_empty() {
                return Err(format!("{target_args} ended without saying which test failed"));
            }
            let target = retryable_target(target_args).ok_or_else(|| format!("{target_args} failed, whose tests have no clock"))?;
            if let Some(test) = tests.iter().find(|test| !is_listed(list, target_args, test)) {
                return Err(format!("{test} is not in tests/retries.txt"));
            }
            retries.push(Retry { target, tests });
        }
    }
    if retries.is_empty() { Err("it was no test that failed".to_owned()) } else { Ok(retries) }
}

/// The name of the integration test in cargo's target arguments, if its crate does I/O. Unit tests are deterministic, so they are never
/// retried.
fn retryable_target(target: &str) -> Option<String> {
    match target.split_whitespace().collect::<Vec<_>>()[..] {
        ["-p", package, "--test", name] if matches!(kind_of(package), Some(Kind::Io | Kind::Binary)) => Some(name.to_owned()),
        _ => None,
    }
}

/// The name and the reason of each entry.
fn entries(list: &str) -> impl Iterator<Item = (&str, &str)> {
    list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| line.split_once(" | ").unwrap_or((line, "")))
}

fn is_listed(list: &str, target: &str, test: &str) -> bool {
    let package = target.split_whitespace().nth(1).unwrap_or_default();
    entries(list).any(|(name, _)| name.split_once(' ') == Some((package, test)))
}

/// Whether this `cargo test` output shows that the test ran and passed.
pub(crate) fn has_passed(output: &str, test: &str) -> bool {
    let expected = format!("test {test} ... ok");
    output.lines().any(|line| line == expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_ENTRIES: usize = 8;
    /// Steps, and prefixes of Rust tests, that do not check stored data. Every other test counts as a test of data.
    const STEPS_WITHOUT_DATA: &[&str] = &["scenario stack", "scenario upgrade", "Nomad's Go client", "UI: smoke test", "UI: browser tests"];
    const TESTS_WITHOUT_DATA: &[&str] = &["floe https::", "floe-network "];

    fn may_be_listed(name: &str) -> bool {
        STEPS_WITHOUT_DATA.contains(&name) || TESTS_WITHOUT_DATA.iter().any(|prefix| name.starts_with(prefix))
    }

    fn plan(log: &str) -> Result<Vec<Retry>, String> {
        plan_with("floe-server two\nfloe t0\nfloe t1\nfloe a\nfloe-runtime t0\nfloe-scheduler t0\nfloe-consensus t0\nxtask t0", log)
    }

    const SAMPLE_LOG: &str = "
     Running tests/recover.rs (target/debug/deps/recover-fb)
test one ... ok
test two ... FAILED
test three - should panic ... ok
test result: FAILED. 2 passed; 1 failed
error: test failed, to rerun pass `-p floe-server --test recover`
     Running tests/snapshots.rs (target/debug/deps/snapshots-fb)
test two ... ok
";

    fn failure_log(package: &str, kind: &str, count: usize) -> String {
        let tests: String = (0..count).map(|n| format!("test t{n} ... FAILED\n")).collect();
        format!("     Running x (y)\n{tests}error: test failed, to rerun pass `-p {package} {kind}`\n")
    }

    #[test]
    fn only_failed_integration_test_is_retried() {
        let tests = BTreeSet::from(["two".to_owned()]);
        assert_eq!(plan(SAMPLE_LOG), Ok(vec![Retry { target: "recover".to_owned(), tests }]));
    }

    #[test]
    fn tests_of_several_targets_are_kept_apart() {
        let log = failure_log("floe", "--test e2e", 2) + &failure_log("floe-runtime", "--test lifecycle", 1);
        let counts: Vec<usize> = plan(&log).unwrap_or_default().iter().map(|retry| retry.tests.len()).collect();
        assert_eq!(counts, [2, 1]);
    }

    #[test]
    fn deterministic_tests_are_not_retried() {
        for (package, kind) in
            [("floe-scheduler", "--test properties"), ("floe-consensus", "--lib"), ("floe", "--bin floe"), ("xtask", "--test x")]
        {
            assert!(plan(&failure_log(package, kind, 1)).is_err(), "{package} {kind}");
        }
        let mixed = failure_log("floe", "--test e2e", 1) + &failure_log("floe-model", "--lib", 1);
        assert!(plan(&mixed).is_err());
    }

    #[test]
    fn one_unlisted_failure_is_final() {
        assert_eq!(plan(&failure_log("floe", "--test e2e", 3)), Err("t2 is not in tests/retries.txt".to_owned()));
        assert!(plan(&failure_log("floe-store", "--test it", 1)).is_err());
    }

    #[test]
    fn list_is_short_gives_reasons_and_has_no_test_of_data() {
        assert!(entries(LIST).count() <= MAX_ENTRIES, "tests/retries.txt is full: fix one of its tests");
        for (name, reason) in entries(LIST) {
            assert!(!reason.trim().is_empty(), "{name} has no reason");
            assert!(may_be_listed(name), "{name} counts as a test of data, so it may not be retried");
        }
    }

    #[test]
    fn tests_of_data_cannot_be_listed() {
        let modules =
            ["durability", "histories", "rolling", "data_dirs", "volume_faults", "volume_moves", "total_loss", "backup", "points"];
        assert!(!modules.iter().any(|module| may_be_listed(&format!("floe {module}::t"))));
        for name in ["floe-store t", "floe-consensus t", "scenario raft", "scenario total-loss", "VM: a cluster", "tests", "slow tests"] {
            assert!(!may_be_listed(name), "{name}");
        }
    }

    #[test]
    fn crashes_and_compile_errors_are_not_retried() {
        assert!(plan("error: could not compile `floe-store` (lib)\n").is_err());
        assert!(plan("     Running x (y)\ntest a ... ok\nerror: test failed, to rerun pass `-p floe --test e2e`\n").is_err());
        // A failure from an earlier target does not count for this one.
        let crashed = "     Running x (y)\ntest a ... FAILED\n     Running z (y)\nerror: test failed, to rerun pass `-p floe --test e2e`\n";
        assert!(plan(crashed).is_err());
    }

    #[test]
    fn test_that_did_not_run_has_not_passed() {
        assert!(has_passed(SAMPLE_LOG, "one"));
        assert!(!has_passed("test two ... FAILED\n", "two"));
        assert!(!has_passed(SAMPLE_LOG, "on") && !has_passed("running 0 tests\n", "one"));
    }
}
