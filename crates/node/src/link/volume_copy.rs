//! The stream to the source of a volume move.

use super::{Link, LinkError, MAX_MESSAGE_BYTES, RESPONSE_TIMEOUT};
use floe_api::{
    node::ByteStream,
    rpc::{self, VolumeRead},
};
use floe_rpc::{StreamedBody, read_body};
use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::{Request, StatusCode, body::Frame};
use std::time::Duration;

/// The timeout for the start of the response. It exceeds the server's timeout for the source.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

impl Link {
    /// Opens a session with the source of a move whose target is this node. Returns the source's output.
    pub async fn read_volume(&self, move_id: &str, read: VolumeRead, input: ByteStream) -> Result<ByteStream, LinkError> {
        let operation = "read the source volume";
        let server = self.servers.first().ok_or(LinkError::NoServer { operation })?;
        // On the shared connection, a session that waits for a disk would use up the flow control window of heartbeats.
        let channels = self.servers.channels().separate();
        let uri = channels.uri(&server, &format!("{}{}/{move_id}/{read:?}", rpc::VOLUME_COPY, self.node_id));
        let request = Request::post(uri).body(StreamedBody::new(StreamBody::new(input.map_ok(Frame::data))));
        let request = request.map_err(|e| LinkError::InvalidResponse { operation, server: server.clone(), cause: e.to_string() })?;
        let response = channels.stream(&server, request, OPEN_TIMEOUT).await.map_err(|e| {
            self.servers.mark_failed(&server);
            LinkError::Unreachable { operation, server: server.clone(), cause: floe_errors::chain(&e) }
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body().into_data_stream().map_err(std::io::Error::other).boxed());
        }
        let message = read_body(response.into_body(), MAX_MESSAGE_BYTES, RESPONSE_TIMEOUT).await.unwrap_or_default();
        let message = String::from_utf8_lossy(&message).into_owned();
        if status == StatusCode::CONFLICT {
            return Err(LinkError::NotReady { operation, server, message });
        }
        if status.is_server_error() {
            self.servers.mark_failed(&server);
        }
        Err(LinkError::Refused { operation, server, status, message })
    }
}
