//! Makes the panic of a lasting task or thread known to the agent. Without this, the work would be gone and the agent would look healthy.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    sync::OnceLock,
};

/// Background work, by what its panic leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// The agent exits, so that its service manager restarts it. Workloads keep running.
    Essential(&'static str),
    /// The agent goes on, and has a problem until it is restarted. For work whose repeated panic must not take the whole agent down.
    Reported(&'static str),
}

static HANDLER: OnceLock<fn(Work)> = OnceLock::new();

/// Sets the function that learns of panics in this process. The first one stays.
pub fn on_panic(handler: fn(Work)) {
    HANDLER.get_or_init(|| handler);
}

impl Work {
    /// The name in logs and problems.
    pub fn name(self) -> &'static str {
        let (Self::Essential(name) | Self::Reported(name)) = self;
        name
    }

    /// Wraps a future before it is spawned.
    pub fn supervise<T: 'static>(self, future: impl Future<Output = T> + Send + 'static) -> Pin<Box<dyn Future<Output = T> + Send>> {
        self.supervise_boxed(Box::pin(future))
    }

    /// Compiled once for each output, instead of for each future.
    fn supervise_boxed<T: 'static>(self, mut future: Pin<Box<dyn Future<Output = T> + Send>>) -> Pin<Box<dyn Future<Output = T> + Send>> {
        Box::pin(std::future::poll_fn(move |context| self.supervise_call(|| future.as_mut().poll(context))))
    }

    /// Runs the body of a thread. A panic goes on after it is reported.
    pub fn supervise_call<T>(self, call: impl FnOnce() -> T) -> T {
        let result = catch_unwind(AssertUnwindSafe(|| {
            #[cfg(debug_assertions)]
            self.panic_if_selected();
            call()
        }));
        result.unwrap_or_else(|panic| {
            if let Some(handler) = HANDLER.get() {
                handler(self);
            }
            resume_unwind(panic)
        })
    }

    /// Tests plant panics with `FLOE_CRASH_AT="panic: NAME,NAME"`.
    #[cfg(debug_assertions)]
    fn panic_if_selected(self) {
        static SELECTED: OnceLock<String> = OnceLock::new();
        let selected = SELECTED.get_or_init(|| std::env::var("FLOE_CRASH_AT").unwrap_or_default());
        if selected.strip_prefix("panic: ").is_some_and(|names| names.split(',').any(|name| name == self.name())) {
            resume_unwind(Box::new("a planted panic"));
        }
    }
}
