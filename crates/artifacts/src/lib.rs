//! Artifacts of tasks: fetched and unpacked by a process that can do nothing else.
//!
//! What comes from outside is read by a helper, this same program run again (`floe fetch-artifacts`) in a container without rights, which has a folder to
//! write to and the node's network. The agent sends it an [`Order`] through a pipe and keeps that open: the helper ends when the agent does. What it leaves
//! in its folder is only believed when the agent has looked at it.
//!
//! | in the helper's container | holds |
//! |---|---|
//! | [`PIPE`] | the order, with a length of four bytes before it |
//! | [`FOLDER`] | what was fetched, by its number: a folder with files, or one file |
//! | [`OUTCOME`] | what came of it |
#![forbid(unsafe_code)]

mod digest;
mod error;
mod fetch;
mod git;
mod http;
mod order;
mod sandbox;
mod unpack;

pub use error::FetchError;
pub use fetch::fetch;
pub use order::{Artifact, Limits, MAX_ORDER_BYTES, Order, Outcome, Shape};

use std::{io, path::Path, process::ExitCode};
use tokio::{io::AsyncReadExt, net::unix::pipe};

/// Where the helper reads what to do.
pub const PIPE: &str = "/secrets/order";
/// Where it puts what it fetched.
pub const FOLDER: &str = "/local";
/// Where it says what came of it.
pub const OUTCOME: &str = "/tmp/outcome";
/// Where folders of the node are that artifacts may come from, by their numbers.
pub const SHARED: &str = "/tmp/shared";

/// The helper's program.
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
    // Before there is another thread, which would be outside.
    sandbox::enter(&[Path::new(FOLDER), Path::new("/tmp")])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        // Opened so, it ends at once if the agent is gone already.
        let mut pipe = pipe::OpenOptions::new().open_receiver(PIPE)?;
        let order = Order::read(&mut pipe).await?;
        let outcome = tokio::select! {
            outcome = fetch(&order, Path::new(FOLDER)) => outcome,
            // Nothing more is sent.
            _ = pipe.read_u8() => return Err(io::Error::other("the agent exited or cancelled the download")),
        };
        std::fs::write(OUTCOME, serde_json::to_vec(&outcome)?)
    })?;
    // An archive may still be worked on that took too long.
    runtime.shutdown_background();
    Ok(())
}
