//! Handler results: a value with its index, or a plain-text error.

use super::{json::Writer, list_body, nulls::Nulls};
pub(crate) use crate::core::failure::{Failure, Meta};
use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::Response,
};
use floe_api::NEXT_TOKEN_HEADER;
use serde::Serialize;

/// A successful response.
pub(crate) enum Reply {
    Json {
        body: Vec<u8>,
        /// The further rows of a long list.
        rest: Option<list_body::Receiver>,
        meta: Option<Meta>,
        status: StatusCode,
        next_token: Option<String>,
    },
    Raw(Response),
}

/// The form of JSON that a caller wants.
#[derive(Clone, Copy)]
pub(super) struct Format {
    pub(super) nulls: Nulls,
    pub(super) is_pretty: bool,
}

impl Format {
    /// Converts a compact JSON value.
    pub(super) fn apply(self, json: Vec<u8>) -> Vec<u8> {
        let json = self.nulls.apply(json);
        if self.is_pretty { pretty_print(json) } else { json }
    }
}

impl Reply {
    fn json(body: Vec<u8>, meta: Option<Meta>) -> Reply {
        Reply::Json { body, rest: None, meta, status: StatusCode::OK, next_token: None }
    }
    /// A response without index headers, for a value that is not from the state.
    pub(crate) fn plain(value: &impl Serialize) -> Result<Reply, Failure> {
        Ok(Reply::json(to_json(value)?, None))
    }
    /// A response to a state read.
    pub(crate) fn read(value: &impl Serialize, meta: Meta) -> Result<Reply, Failure> {
        Ok(Reply::json(to_json(value)?, Some(meta)))
    }
    /// A response to a write.
    pub(crate) fn written(value: &impl Serialize, index: u64) -> Result<Reply, Failure> {
        Ok(Reply::json(to_json(value)?, Some(Meta { index, known_leader: true, last_contact_ms: 0 })))
    }
    /// A list that starts with the JSON array `body`.
    pub(super) fn list(body: Vec<u8>, rest: Option<list_body::Receiver>, meta: Meta, next_token: Option<String>) -> Reply {
        Reply::Json { body, rest, meta: Some(meta), status: StatusCode::OK, next_token }
    }
    pub(crate) fn with_status(mut self, code: StatusCode) -> Reply {
        if let Reply::Json { status, .. } = &mut self {
            *status = code;
        }
        self
    }

    pub(super) fn into_response(self, format: Format) -> Response {
        let (body, meta, status, next_token) = match self {
            Reply::Raw(response) => return response,
            Reply::Json { body, rest: None, meta, status, next_token } => (Body::from(format.apply(body)), meta, status, next_token),
            Reply::Json { body, rest: Some(rest), meta, status, next_token } => (rest.into_body(body, format), meta, status, next_token),
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        // The caller decides which empty values are `null`.
        headers.insert(header::VARY, HeaderValue::from_static("user-agent, accept-encoding"));
        if let Some(meta) = meta {
            meta.write(headers);
        }
        if let Some(token) = next_token.and_then(|t| HeaderValue::from_str(&t).ok()) {
            headers.insert(HeaderName::from_static(NEXT_TOKEN_HEADER), token);
        }
        response
    }
}

/// Pretty-prints JSON, with a trailing newline. Reparses the body, so that requests without `pretty` pay nothing for this feature.
fn pretty_print(json: Vec<u8>) -> Vec<u8> {
    match serde_json::from_slice::<serde_json::Value>(&json) {
        Ok(value) => format!("{value:#}\n").into_bytes(),
        Err(_) => json,
    }
}

/// Has space for a typical job, so that the buffer seldom grows.
const INITIAL_BODY_BYTES: usize = 4 << 10;

fn to_json(value: &impl Serialize) -> Result<Vec<u8>, Failure> {
    let mut out = Writer::new(INITIAL_BODY_BYTES, None);
    value.serialize(&mut out).map_err(Failure::unwritable)?;
    Ok(out.into_bytes())
}
