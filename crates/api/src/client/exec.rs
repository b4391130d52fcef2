//! Exec sessions over WebSocket.

use super::{ApiClient, ApiError, escape};
use crate::node::{ExecInput, ExecOutput, MAX_EXEC_FRAME_BYTES};
use futures::{
    SinkExt, StreamExt,
    stream::{SplitSink, SplitStream},
};
use reqwest::{Method, StatusCode, Upgraded, header};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        handshake::{client::generate_key, derive_accept_key},
        protocol::{Role, WebSocketConfig},
    },
};

pub(super) type Socket = WebSocketStream<Upgraded>;

/// The sending half of an exec session.
#[derive(Debug)]
pub struct ExecSender(SplitSink<Socket, Message>);

/// The receiving half of an exec session.
#[derive(Debug)]
pub struct ExecReceiver {
    stream: SplitStream<Socket>,
    path: String,
}

impl ApiClient {
    /// Runs a command in a task and returns once it has started. `query` has `command`, a JSON list, and optionally `task` and `tty`.
    ///
    /// # Errors
    /// If the agent is unreachable or rejects the request.
    pub async fn exec(&self, alloc: &str, query: &[(&str, String)]) -> Result<(ExecSender, ExecReceiver), ApiError> {
        self.open_session(format!("/v1/client/allocation/{}/exec", escape(alloc)), query).await
    }

    /// Runs a job action in a task and returns once it has started. `query` has `action`, and optionally `group`, `task`, `allocID` and
    /// `tty`.
    ///
    /// # Errors
    /// If the agent is unreachable or rejects the request.
    pub async fn run_action(&self, job: &str, query: &[(&str, String)]) -> Result<(ExecSender, ExecReceiver), ApiError> {
        self.open_session(format!("/v1/job/{}/action", escape(job)), query).await
    }

    async fn open_session(&self, path: String, query: &[(&str, String)]) -> Result<(ExecSender, ExecReceiver), ApiError> {
        // The request starts a command, so it is not repeatable.
        let (sink, stream) = self.open_socket(path.clone(), query, false).await?.split();
        Ok((ExecSender(sink), ExecReceiver { stream, path }))
    }

    /// Opens a WebSocket.
    pub(super) async fn open_socket(&self, path: String, query: &[(&str, String)], is_repeatable: bool) -> Result<Socket, ApiError> {
        let key = generate_key();
        let response = self.send_with_token(is_repeatable, |connection| {
            let request = self.request(connection, Method::GET, &path, query);
            let request = request.header(header::CONNECTION, "Upgrade").header(header::UPGRADE, "websocket");
            request.header(header::SEC_WEBSOCKET_VERSION, "13").header(header::SEC_WEBSOCKET_KEY, &key)
        });
        let response = response.await?;
        let invalid = |cause: &str| ApiError::BadAnswer { path: path.clone(), cause: cause.to_owned() };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(if response.status().is_success() {
                invalid("not a websocket")
            } else {
                super::error_from_response(response, &path).await
            });
        }
        let accepted =
            response.headers().get(header::SEC_WEBSOCKET_ACCEPT).is_some_and(|accept| *accept == *derive_accept_key(key.as_bytes()));
        if !accepted {
            return Err(invalid("the websocket handshake does not match the request"));
        }
        let upgraded = response.upgrade().await.map_err(|source| self.unreachable(source))?;
        // Base64 encoding makes a message larger than its payload.
        let config =
            WebSocketConfig::default().max_message_size(Some(2 * MAX_EXEC_FRAME_BYTES)).max_frame_size(Some(2 * MAX_EXEC_FRAME_BYTES));
        Ok(WebSocketStream::from_raw_socket(upgraded, Role::Client, Some(config)).await)
    }
}

impl ExecSender {
    /// Sends a frame. Returns false if the connection is closed.
    pub async fn send(&mut self, frame: &ExecInput) -> bool {
        let Ok(text) = serde_json::to_string(frame) else { return false };
        self.0.send(Message::text(text)).await.is_ok()
    }
}

impl ExecReceiver {
    /// Receives the next frame, or `None` once the peer has closed the session.
    ///
    /// # Errors
    /// If the connection fails or the peer reports an error.
    pub async fn next(&mut self) -> Result<Option<ExecOutput>, ApiError> {
        let invalid = |cause: String| ApiError::BadAnswer { path: self.path.clone(), cause };
        loop {
            let text = match self.stream.next().await {
                Some(Ok(Message::Text(text))) => text,
                Some(Ok(Message::Close(Some(close)))) if !close.reason.is_empty() => return Err(invalid(close.reason.to_string())),
                None | Some(Ok(Message::Close(_))) => return Ok(None),
                Some(Ok(_)) => continue,
                Some(Err(error)) => return Err(invalid(error.to_string())),
            };
            return serde_json::from_str(&text).map(Some).map_err(|e| invalid(e.to_string()));
        }
    }
}
