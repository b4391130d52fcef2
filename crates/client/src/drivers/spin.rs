//! The `wasm.spin` driver: runs a Spin application with the host's `spin`, in a container like that of `exec`.

use super::{
    config_string, config_strings,
    executable::{self, Executable},
    wasm::listen_address,
};
use floe_model::{StringMap, Value};
use floe_runtime::TaskSpec;
use floe_tasks::env::TaskEnv;
use std::collections::BTreeMap;

/// The driver's name in jobs. The dot prevents a clash with the name of an external driver.
pub(crate) const NAME: &str = "wasm.spin";
/// The argument that prints the version.
pub(super) const VERSION_ARG: &str = "--version";

/// Locates the host's `spin`.
///
/// # Errors
/// If it is missing or not visible to tasks.
pub(super) fn find() -> Result<Executable, String> {
    executable::require_visible(
        Executable::find("spin").ok_or("there is no spin on this node: install it, or put it into the agent's PATH")?,
        "Spin",
    )
}

/// Parses `spin 3.1.2 (3d37bd8 2025-01-13)`. The commit is required, to reject unrelated programs that are also called `spin`.
pub(super) fn attributes(output: &str) -> Option<StringMap> {
    let (version, _) = output.strip_prefix("spin ")?.split_once(" (")?;
    Some([("version".to_owned(), version.to_owned())].into())
}

/// Makes the task run `spin up`.
///
/// # Errors
/// When the node no longer has Spin, or the port is not allocated.
pub(crate) fn configure(spec: &mut TaskSpec, config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<(), String> {
    spec.command = find()?.host.to_string_lossy().into_owned();
    let app = config_string(config, "app", env).ok_or("config: app is missing")?;
    // Put Spin's cache in the task's local directory, because tasks have no home directory. Disable the state directory, which would
    // collect unrotated copies of the logs.
    let cache = spec.visible_dirs().local.join(".spin").display().to_string();
    let args = ["up", "--from", &app, "--cache-dir", &cache, "--state-dir", "", "--disable-cache"];
    spec.args = args.map(str::to_owned).to_vec();
    if let Some(address) = listen_address(config, env)? {
        spec.args.extend(["--listen".to_owned(), address]);
    }
    spec.args.extend(config_strings(config, "options", env));
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn unrelated_executables_named_spin_are_rejected() {
        let version = |output| super::attributes(output).and_then(|mut found| found.remove("version"));
        assert_eq!(version("spin 3.1.2 (3d37bd8 2025-01-13)\n").as_deref(), Some("3.1.2"));
        assert_eq!([version("spin 0.14\n"), version("Spin Version 6.5.2 -- 6 December 2019\n")], [None, None]);
    }
}
