//! Decides from the output of `cargo test --no-fail-fast` which failed tests are retried in isolation.
//!
//! Tests with real clocks, processes and networks race with other load on the machine. A test that fails in the full run and passes alone
//! is flaky: a bug in the test or in floe that must be fixed, but no reason to reject the change that hit it. Deterministic tests are never
//! retried, and neither are many simultaneous failures, which point to another cause; see docs/decisions/0033-flaky-tests.md.

use std::collections::BTreeSet;

use crate::layers::{Kind, kind_of};

/// Maximum number of flaky tests per run.
const MAX_FLAKY: usize = 3;

/// Tests that detect lost writes or non-linearizable histories, by package and name prefix. Such a bug rarely shows twice, so a retry would hide it.
const NEVER_RETRIED: &[(&str, &[&str])] = &[
    ("floe-store", &[""]),
    ("floe-consensus", &[""]),
    ("floe", &["durability::", "histories::", "grow::", "rolling::", "recover::", "data_dirs::"]),
];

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
            if let Some(test) = tests.iter().find(|test| checks_durability(target_args, test)) {
                return Err(format!("{test} checks durability or linearizability"));
            }
            retries.push(Retry { target, tests });
        }
    }
    match retries.iter().map(|retry| retry.tests.len()).sum() {
        0 => Err("it was no test that failed".to_owned()),
        count if count > MAX_FLAKY => Err(format!("{count} tests failed, and at most {MAX_FLAKY} are run again")),
        _ => Ok(retries),
    }
}

/// The name of the integration test in cargo's target arguments, if its crate does I/O. Unit tests are deterministic, so they are never
/// retried.
fn retryable_target(target: &str) -> Option<String> {
    match target.split_whitespace().collect::<Vec<_>>()[..] {
        ["-p", package, "--test", name] if matches!(kind_of(package), Some(Kind::Io | Kind::Binary)) => Some(name.to_owned()),
        _ => None,
    }
}

fn checks_durability(target: &str, test: &str) -> bool {
    let package = target.split_whitespace().nth(1);
    NEVER_RETRIED.iter().any(|(name, prefixes)| package == Some(name) && prefixes.iter().any(|prefix| test.starts_with(prefix)))
}

/// Whether this `cargo test` output shows that the test ran and passed.
pub(crate) fn has_passed(output: &str, test: &str) -> bool {
    let expected = format!("test {test} ... ok");
    output.lines().any(|line| line == expected)
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn durability_tests_are_not_retried() {
        assert!(plan(&failure_log("floe-store", "--test it", 1)).is_err());
        assert!(plan(&failure_log("floe-consensus", "--test consensus", 1)).is_err());
        for (module, is_retried) in [("durability", false), ("histories", false), ("logs", true)] {
            let log = failure_log("floe", "--test e2e", 1).replace("t0", &format!("{module}::t0"));
            assert_eq!(plan(&log).is_ok(), is_retried, "{module}");
        }
    }

    #[test]
    fn many_failures_are_not_retried() {
        assert!(plan(&failure_log("floe", "--test e2e", MAX_FLAKY)).is_ok());
        assert!(plan(&failure_log("floe", "--test e2e", MAX_FLAKY + 1)).is_err());
        let spread = failure_log("floe", "--test e2e", MAX_FLAKY) + &failure_log("floe-network", "--test machine", 1);
        assert!(plan(&spread).is_err());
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
