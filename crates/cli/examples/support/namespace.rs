//! Runs a benchmark in a private network namespace, and locates the binary under test.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Environment variable that is set inside the namespace.
const INNER: &str = "FLOE_BENCH_INNER";

/// Re-executes this program with `args` in new namespaces. Returns only in the re-executed process. Requires the floe binary that `./dev
/// bench` builds.
pub(crate) fn enter(args: &[String]) {
    enter_for(&floe(), args);
}

/// Like [`enter`], for a benchmark of the binary `program`.
pub(crate) fn enter_for(program: &Path, args: &[String]) {
    if std::env::var_os(INNER).is_some() {
        return;
    }
    assert!(program.exists(), "{} does not exist: run this with ./dev bench", program.display());
    let in_namespace = ["--net", "--mount", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"];
    let exe = std::env::current_exe().expect("this program has a path");
    let status = Command::new("unshare").args(in_namespace).arg(exe).args(args).env(INNER, "1").status();
    std::process::exit(status.expect("unshare is installed").code().unwrap_or(1));
}

/// Path of the built floe binary, in the parent of this example's directory.
pub(crate) fn floe() -> PathBuf {
    let exe = std::env::current_exe().expect("this program has a path");
    exe.ancestors().nth(2).expect("examples are in target/PROFILE/examples").join("floe")
}
