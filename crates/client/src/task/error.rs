//! The errors of a task's launch.

/// Why a launch failed.
#[derive(Debug)]
pub(crate) struct LaunchError {
    pub(crate) message: String,
    /// Whether a retry would fail the same way.
    pub(crate) fatal: bool,
}

/// Errors are fatal by default.
impl From<String> for LaunchError {
    fn from(message: String) -> Self {
        LaunchError { message, fatal: true }
    }
}

impl LaunchError {
    /// An error that the task's restart policy may retry.
    pub(crate) fn retryable(message: String) -> Self {
        LaunchError { message, fatal: false }
    }
}

/// The stage at which a launch failed.
pub(crate) enum LaunchFailure {
    /// An artifact download failed.
    Download(LaunchError),
    Start(LaunchError),
}

impl From<LaunchError> for LaunchFailure {
    fn from(error: LaunchError) -> Self {
        LaunchFailure::Start(error)
    }
}

impl From<String> for LaunchFailure {
    fn from(message: String) -> Self {
        LaunchFailure::Start(message.into())
    }
}

/// Runs disk I/O on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, LaunchError> + Send + 'static) -> Result<T, LaunchError> {
    floe_node::spawn_blocking(work).await.unwrap_or_else(|e| Err(LaunchError::retryable(format!("start the task: {e}"))))
}
