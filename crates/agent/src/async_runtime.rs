//! The agent's threads, and their memory allocator.

use floe_runtime::Allocator;
use std::{io, time::Duration};
use tokio::runtime::{Builder, Runtime};

const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) fn start() -> io::Result<Runtime> {
    Allocator::use_mimalloc();
    let runtime = Builder::new_multi_thread()
        .on_thread_start(Allocator::thread_started)
        .on_thread_stop(Allocator::thread_stopped)
        .enable_all()
        .build()?;
    // On its own thread, because releasing gigabytes would delay heartbeats.
    std::thread::Builder::new().name("release-memory".to_owned()).spawn(|| {
        floe_os::Work::Reported("memory release").supervise_call(|| {
            loop {
                std::thread::sleep(floe_os::until_tick(RELEASE_INTERVAL));
                Allocator::release_free_memory();
            }
        })
    })?;
    Ok(runtime)
}
