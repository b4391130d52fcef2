//! Copies the reason why wasmtime or Spin could not load a module from the task's standard error into its exit event.

use super::{spin, wasm};
use floe_model::{Allocation, disconnect::group_of};
use floe_node::paths::AllocPaths;
use floe_tasks::Exit;

/// How much of the end of standard error is searched.
const TAIL_BYTES: u64 = 8 << 10;
/// Maximum length of the reason, in characters.
const MAX_CHARS: usize = 500;
/// Prefixes of the runtimes' load errors. Only these are copied: other output may come from the module, and reading that needs the
/// `read-logs` capability.
const LOAD_ERRORS: [&str; 15] = [
    // Errors from wasmtime, which Spin also embeds.
    "failed to compile",
    "failed to parse WebAssembly",
    "failed to run main module",
    "no exported instance named",
    "The serve command",
    "component imports",
    "expected ",
    "running a precompiled module requires",
    // Errors from Spin.
    "TOML parse error",
    "File or directory '",
    "Failed to load manifest",
    "Failed to read Spin app manifest",
    "failed to resolve dependencies for component",
    "provider error: no provider resolved",
    "cannot pull Spin application",
];

/// Adds the reason to the exit of a WebAssembly task that could not load. Other exits are returned unchanged.
pub(crate) async fn add_load_error(mut exit: Exit, alloc: &Allocation, task: &str, paths: AllocPaths) -> Exit {
    let driver = group_of(alloc).and_then(|group| group.task(task)).map(|task| task.driver.as_str());
    if exit.code == 1 && exit.error.is_none() && matches!(driver, Some(wasm::NAME | spin::NAME)) {
        let task = task.to_owned();
        let tail = floe_node::spawn_blocking(move || crate::log_files::stderr_tail(&paths, &task, TAIL_BYTES)).await;
        exit.error = tail.ok().and_then(Result::ok).and_then(|tail| load_error(&String::from_utf8_lossy(&tail)));
    }
    exit
}

/// Joins the last error and its causes into one line. Returns `None` for a trap, or an error that did not come from the runtime.
fn load_error(stderr: &str) -> Option<String> {
    let lines: Vec<&str> = stderr.lines().collect();
    let start = lines.iter().rposition(|line| line.starts_with("Error: "))?;
    let (first, rest) = lines.get(start..)?.split_first()?;
    let first = first.strip_prefix("Error: ").filter(|text| LOAD_ERRORS.iter().any(|known| text.starts_with(known)))?;
    let causes = rest.iter().skip_while(|line| **line != "Caused by:").skip(1).take_while(|line| line.starts_with(' '));
    let parts: Vec<&str> = [first].into_iter().chain(causes.map(|line| without_number(line.trim()))).collect();
    let reason = parts.join(": ");
    (!reason.contains("error while executing")).then(|| reason.chars().take(MAX_CHARS).collect())
}

fn without_number(cause: &str) -> &str {
    cause.split_once(": ").filter(|(number, _)| number.parse::<u8>().is_ok()).map_or(cause, |(_, text)| text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_runtimes_load_errors_are_quoted() {
        let import =
            "earlier output\nError: failed to run main module `a`\n\nCaused by:\n    0: failed to instantiate\n    1: unknown import\n\n";
        assert_eq!(load_error(import).as_deref(), Some("failed to run main module `a`: failed to instantiate: unknown import"));
        let syntax = "Error: expected valid module field\n     --> a.wat:1:2\n      |\n    1 | (modul \"secret\"\n";
        assert_eq!(load_error(syntax).as_deref(), Some("expected valid module field"));
        let spin = "Error: cannot pull Spin application from registry reference \"a:2\"\n\nCaused by:\n      manifest unknown\n";
        assert_eq!(load_error(spin).as_deref(), Some("cannot pull Spin application from registry reference \"a:2\": manifest unknown"));
        let trap = import.replace("unknown import", "error while executing at wasm backtrace:");
        for other in ["", "Error: wrong password hunter2\n", &trap, &format!("{import}Error: the module's own\n")] {
            assert_eq!(load_error(other), None, "{other}");
        }
        assert_eq!(load_error(&format!("Error: expected {}", "é".repeat(MAX_CHARS))).map(|text| text.chars().count()), Some(MAX_CHARS));
    }
}
