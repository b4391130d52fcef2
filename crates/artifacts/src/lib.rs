//! Downloads and unpacks task artifacts in a sandboxed helper process.
//!
//! Untrusted input is only parsed by the helper: this executable, run as `floe fetch-artifacts` in an unprivileged container with a
//! writable output directory and the node's network. The agent sends a [`FetchRequest`] through a pipe and keeps the pipe open, so the
//! helper exits when the agent does. The agent validates the helper's output before trusting it.
//!
//! | path in the helper's container | contents |
//! |---|---|
//! | [`REQUEST_PIPE`] | the request, with a four-byte length prefix |
//! | [`OUTPUT_DIR`] | the fetched artifacts, named by number: each a directory or a single file |
//! | [`OUTCOME_FILE`] | the result |
#![forbid(unsafe_code)]

mod digest;
mod error;
mod fetch;
mod git;
mod http;
mod request;
mod sandbox;
mod unpack;

pub use error::FetchError;
pub use fetch::fetch;
pub use request::{Artifact, FetchMode, FetchRequest, Limits, MAX_REQUEST_BYTES, Outcome};

use std::{io, path::Path, process::ExitCode};
use tokio::{io::AsyncReadExt, net::unix::pipe};

/// The pipe from which the helper reads its request.
pub const REQUEST_PIPE: &str = "/secrets/order";
/// The directory that receives the fetched artifacts.
pub const OUTPUT_DIR: &str = "/local";
/// The file to which the helper writes its [`Outcome`].
pub const OUTCOME_FILE: &str = "/tmp/outcome";
/// Parent of the mounted host directories that artifacts may be copied from, each named by its index.
pub const SHARED_DIR: &str = "/tmp/shared";

/// Entry point of the helper process.
pub fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            #[allow(clippy::print_stderr)]
            {
                eprintln!("fetch artifacts: {error}");
            }
            ExitCode::FAILURE
        }
    }
}

fn run() -> io::Result<()> {
    // Must run before any other thread starts: existing threads would not be sandboxed.
    sandbox::enter(&[Path::new(OUTPUT_DIR), Path::new("/tmp")])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        // The non-blocking open makes the read hit EOF at once if the agent has already exited.
        let mut pipe = pipe::OpenOptions::new().open_receiver(REQUEST_PIPE)?;
        let request = FetchRequest::read(&mut pipe).await?;
        let outcome = tokio::select! {
            outcome = fetch(&request, Path::new(OUTPUT_DIR)) => outcome,
            // The agent sends nothing after the request, so this only completes when the pipe closes.
            _ = pipe.read_u8() => return Err(io::Error::other("the agent exited or cancelled the download")),
        };
        std::fs::write(OUTCOME_FILE, serde_json::to_vec(&outcome)?)
    })?;
    // Do not wait for an unpack that timed out and is still running.
    runtime.shutdown_background();
    Ok(())
}
