//! Standalone shim executable for this crate's tests and benchmark. In production the shim is a mode of the agent binary.

use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args = std::env::args_os().skip(1);
    match (args.next(), args.next()) {
        (Some(mode), Some(dir)) if mode == "shim" => floe_runtime::shim::main(&PathBuf::from(dir)),
        _ => ExitCode::from(2),
    }
}
