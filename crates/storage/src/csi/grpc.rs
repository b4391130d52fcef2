//! Unary gRPC calls over a plugin's Unix socket. Each call has its own connection, and dropping the future cancels it.

use bytes::Bytes;
use floe_api::rpc::CsiError;
use hyper::{HeaderMap, Request};
use prost::Message;
use std::{
    os::{fd::AsRawFd, unix::fs::OpenOptionsExt},
    path::Path,
    time::Duration,
};

/// How long a plugin may take for a volume operation.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum response size, equal to gRPC's default.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// How much of a plugin's error message is kept.
const MAX_MESSAGE_BYTES: usize = 1_024;
/// The status codes, by number.
const CODES: &str = "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists PermissionDenied ResourceExhausted \
                     FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable DataLoss Unauthenticated";

/// A failed call.
#[derive(Debug)]
pub(super) struct Status {
    method: &'static str,
    pub(super) code: &'static str,
    message: String,
}

impl From<Status> for CsiError {
    fn from(Status { method, code, message }: Status) -> Self {
        let in_doubt = ["Canceled", "Unknown", "DeadlineExceeded", "Aborted", "Internal", "Unavailable", "DataLoss"].contains(&code);
        let in_doubt = in_doubt && !is_hetzner_rejection(&message);
        CsiError { message: format!("{} failed: {code}: {message}", method.rsplit('/').next().unwrap_or(method)), in_doubt }
    }
}

/// Whether the message is a definite rejection from Hetzner's driver, which reports its API's refusals as `Internal`, in the form `failed
/// to create volume: TEXT (CODE)` or `(CODE, REQUEST_ID)`. A rate limit does not count: it can also occur while the driver waits for a
/// volume that already exists.
fn is_hetzner_rejection(message: &str) -> bool {
    let codes = ["unauthorized", "forbidden", "token_readonly", "invalid_input", "resource_limit_exceeded", "no_space_left_in_location"];
    let details = message.strip_prefix("failed to create volume: ").and_then(|rest| rest.strip_suffix(')')?.rsplit_once(" ("));
    details.and_then(|(_, details)| details.split(',').next()).is_some_and(|code| codes.contains(&code))
}

/// Treats a missing volume or snapshot as success, for calls that remove something.
pub(super) fn ignore_not_found(result: Result<super::proto::Empty, Status>) -> Result<(), CsiError> {
    match result {
        Err(status) if status.code != "NotFound" => Err(status.into()),
        _ => Ok(()),
    }
}

/// Calls a method such as `Node/NodeGetInfo`.
pub(super) async fn call<R: Message + Default>(
    socket: &Path,
    method: &'static str,
    request: &impl Message,
    timeout: Duration,
) -> Result<R, Status> {
    let failed = |code, message| Status { method, code, message };
    let (metadata, body) = match tokio::time::timeout(timeout, exchange(socket, method, request.encode_to_vec(), timeout)).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return Err(failed("Unavailable", floe_errors::chain(&*error))),
        Err(_) => return Err(failed("DeadlineExceeded", format!("the plugin did not respond within {timeout:?}"))),
    };
    let text = |name: &str| metadata.get(name).map(|value| percent_encoding::percent_decode(value.as_bytes()).decode_utf8_lossy());
    let code = text("grpc-status").and_then(|code| CODES.split(' ').nth(code.parse().ok()?)).unwrap_or("Unknown");
    if code != "OK" {
        let mut message = text("grpc-message").unwrap_or_default().replace(char::is_control, " ");
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        return Err(failed(code, message));
    }
    match body.split_first_chunk::<5>() {
        Some(([0, ..], message)) => R::decode(message).map_err(|error| failed("Internal", error.to_string())),
        _ => Err(failed("Internal", "the response has no uncompressed message".to_owned())),
    }
}

/// Sends one request. Returns the response headers merged with the trailers, and the body.
async fn exchange(
    socket: &Path,
    method: &str,
    message: Vec<u8>,
    timeout: Duration,
) -> Result<(HeaderMap, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    // The task controls the directory, so symlinks are not followed. Connecting through the descriptor also avoids the socket path length
    // limit.
    let socket_file = std::fs::File::options().read(true).custom_flags(nix::libc::O_PATH | nix::libc::O_NOFOLLOW).open(socket);
    let socket_file = socket_file.map_err(|error| format!("open csi.sock in the task's mount_dir: {error}"))?;
    let stream = tokio::net::UnixStream::connect(format!("/proc/self/fd/{}", socket_file.as_raw_fd())).await?;
    let request = Request::post(format!("http://localhost/csi.v1.{method}")).header("grpc-timeout", format!("{}m", timeout.as_millis()));
    let (head, body) = floe_https::direct::grpc(stream, request, &message, MAX_RESPONSE_BYTES).await?.into_parts();
    Ok((head.headers, body))
}
