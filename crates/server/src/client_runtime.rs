//! The runtime that serves a server's connections from clients.
//!
//! A runtime polls its ready tasks in turn. When thousands of nodes report at once, a Raft heartbeat on the same runtime would wait for
//! seconds and cause an election. Separate threads let the kernel share the processors instead.

use floe_model::Nanos;
use floe_os::Work;
use floe_rpc::Stream;
use parking_lot::Mutex;
use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Started by the first connection from a client.
static RUNTIME: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let built = Builder::new_multi_thread().thread_name("client-rpc").enable_all().build();
    let runtime =
        built.inspect_err(|error| tracing::warn!(%error, "failed to start threads for clients; they share those of Raft")).ok()?;
    runtime.spawn(Work::Essential("lag probe").supervise(async {
        loop {
            *PROBE_DUE.lock() = Some(Instant::now() + PROBE_INTERVAL);
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }));
    Some(runtime)
});

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// When the task that measures [`lag`] should run next.
static PROBE_DUE: Mutex<Option<Instant>> = Mutex::new(None);

/// How long a ready task has been waiting for the runtime. Zero if the runtime was never started.
pub(crate) fn lag() -> Nanos {
    PROBE_DUE.lock().map_or(Nanos::ZERO, |due| Nanos::from_std(due.elapsed()))
}

/// Runs `serve` on the clients' runtime, until it ends or this future is dropped.
pub(crate) async fn run<F: Future<Output = ()> + Send + 'static>(mut stream: Stream, serve: impl FnOnce(Stream) -> F) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    #[tokio::test]
    async fn a_busy_connection_does_not_hold_up_the_accepting_runtime() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let mut client = TcpStream::connect(listener.local_addr().expect("address")).await.expect("connect");
        let (accepted, _) = listener.accept().await.expect("accept");
        let (release, released) = mpsc::channel();
        let served = run(Stream::Plain(accepted), |mut stream| async move {
            stream.write_u8(1).await.expect("write");
            // Blocks the thread. This test's runtime has only one.
            let was_released = released.recv_timeout(Duration::from_secs(30)).is_ok();
            stream.write_u8(was_released.into()).await.expect("write");
        });
        let talk = async {
            assert_eq!(client.read_u8().await.expect("read"), 1);
            release.send(()).expect("the connection is still busy");
            assert_eq!(client.read_u8().await.expect("read"), 1);
        };
        tokio::join!(served, talk);
    }

    #[test]
    fn lag_grows_while_all_threads_are_busy() {
        let runtime = RUNTIME.as_ref().expect("runtime");
        let wait_until = |what: &str, is_done: &dyn Fn() -> bool| {
            let start = Instant::now();
            while !is_done() {
                assert!(start.elapsed() < Duration::from_secs(30), "{what}");
                std::thread::sleep(Duration::from_millis(10));
            }
        };
        wait_until("the probe never ran", &|| PROBE_DUE.lock().is_some());
        let block_thread = |_| {
            let (release, released) = mpsc::channel::<()>();
            runtime.spawn(async move { released.recv() });
            release
        };
        let blocked: Vec<_> = (0..runtime.metrics().num_workers()).map(block_thread).collect();
        wait_until("the lag did not grow", &|| lag() > Nanos::from_std(PROBE_INTERVAL));
        drop(blocked);
        wait_until("the lag did not end", &|| lag() == Nanos::ZERO);
    }
}
