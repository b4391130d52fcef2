//! The runtime that serves a server's connections from clients.
//!
//! A runtime polls its ready tasks in turn. When thousands of nodes report at once, a Raft heartbeat on the same runtime would wait for
//! seconds and cause an election. Separate threads let the kernel share the processors instead.

use floe_rpc::Stream;
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Started by the first connection from a client.
static RUNTIME: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let built = Builder::new_multi_thread().thread_name("client-rpc").enable_all().build();
    built.inspect_err(|error| tracing::warn!(%error, "failed to start threads for clients; they share those of Raft")).ok()
});

/// Runs `serve` on the clients' runtime, until it ends or this future is dropped.
pub(super) async fn run<F: Future<Output = ()> + Send + 'static>(mut stream: Stream, serve: impl FnOnce(Stream) -> F) {
    let Some(runtime) = &*RUNTIME else { return serve(stream).await };
    let moved = {
        let _guard = runtime.enter();
        stream.move_to_current_runtime()
    };
    if let Err(error) = moved {
        return tracing::warn!(%error, "failed to accept a connection from a client");
    }
    if let Err(error) = AbortOnDropHandle::new(runtime.spawn(serve(stream))).await {
        tracing::error!(%error, "a connection from a client failed");
    }
}
