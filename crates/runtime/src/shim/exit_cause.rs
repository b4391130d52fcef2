//! Names the restriction that a failed task ran into, for its exit event.

use crate::records::ExitStatus;
use crate::spec::TaskSpec;

/// The exit code of a shell whose command was killed by SIGSYS.
const SHELL_SIGSYS: i32 = 128 + libc::SIGSYS;

/// Explains a failure. `denied_port` is a privileged port that the task tried to bind.
pub(super) fn explain(status: &ExitStatus, spec: &TaskSpec, denied_port: Option<u16>) -> Option<String> {
    if spec.is_filtered() && !spec.runs_32_bit() && (status.signal == libc::SIGSYS || status.exit_code == SHELL_SIGSYS) {
        let remedy = if cfg!(target_arch = "x86_64") { "set client.allow_32_bit = true on the node" } else { "use a 64-bit build" };
        return Some(format!("the seccomp filter kills 32-bit programs with SIGSYS: {remedy}"));
    }
    denied_port.filter(|_| status.exit_code != 0).map(|port| {
        format!(
            "the task was not allowed to bind port {port} in the node's network: declare it as a static port of the group, or set \
             client.images.allow_low_ports = true on the node"
        )
    })
}
