//! The gRPC check: one call of `grpc.health.v1.Health/Check`. Its two messages have one field each, so no protobuf library is needed.

use super::probe::{Connection, Outcome};
use bytes::Bytes;
use floe_model::service::{CheckStatus, ServiceCheck};
use hyper::{Request, Response, Uri};

/// The maximum response size that is read.
const MAX_RESPONSE_BYTES: usize = 4 << 10;
/// The tags of field 1 as a string and as a varint.
const STRING_FIELD: u8 = 0x0a;
const VARINT_FIELD: u8 = 0x08;

/// Calls the health service at `address`. The check passes only if the status is `SERVING`.
pub(super) async fn call(stream: Box<dyn Connection>, check: &ServiceCheck, address: &str) -> Result<Outcome, String> {
    let scheme = if check.grpc_use_tls { "https" } else { "http" };
    let uri =
        Uri::try_from(format!("{scheme}://{address}/grpc.health.v1.Health/Check")).map_err(|e| format!("cannot run the check: {e}"))?;
    let response = floe_https::direct::grpc(stream, Request::post(uri), &encode(&check.grpc_service), MAX_RESPONSE_BYTES).await;
    let serving = serving_status(&response.map_err(|e| floe_errors::chain(&*e))?)?;
    let status = if serving == "SERVING" { CheckStatus::Passing } else { CheckStatus::Critical };
    Ok(Outcome::new(status, format!("{address} is {serving}")))
}

fn serving_status(response: &Response<Bytes>) -> Result<&'static str, String> {
    let field = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
    match field("grpc-status") {
        Some("0") => {}
        Some(code) => return Err(format!("gRPC status {code}: {}", field("grpc-message").unwrap_or_default())),
        None => return Err(format!("not a gRPC response (HTTP {})", response.status().as_u16())),
    }
    decode(response.body()).ok_or_else(|| "not a gRPC health response".to_owned())
}

/// A `HealthCheckRequest`.
fn encode(service: &str) -> Vec<u8> {
    let mut message = vec![STRING_FIELD];
    let mut length = service.len();
    loop {
        let [low, ..] = length.to_le_bytes();
        length >>= 7;
        message.push(if length == 0 { low } else { low | 0x80 });
        if length == 0 {
            break;
        }
    }
    message.extend(service.as_bytes());
    message
}

/// The status in a framed `HealthCheckResponse`.
fn decode(frame: &[u8]) -> Option<&'static str> {
    match frame.strip_prefix(&[0])?.get(4..)? {
        [] | [VARINT_FIELD, 0, ..] => Some("UNKNOWN"),
        [VARINT_FIELD, 1, ..] => Some("SERVING"),
        [VARINT_FIELD, 2, ..] => Some("NOT_SERVING"),
        [VARINT_FIELD, 3, ..] => Some("SERVICE_UNKNOWN"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use http_body_util::BodyExt;
    use http_body_util::StreamBody;
    use hyper::{HeaderMap, Response, body::Frame, body::Incoming, server, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use std::convert::Infallible;

    /// Calls a server for which `up` is serving, `down` is not, and other services are not found.
    async fn check_service(service: &str) -> Result<(CheckStatus, String), String> {
        let (client_io, server_io) = tokio::io::duplex(1 << 16);
        let respond = service_fn(|request: Request<Incoming>| async {
            assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
            let (message, code): (&[u8], _) = match &*request.into_body().collect().await.unwrap().to_bytes() {
                b"\0\0\0\0\x04\x0a\x02up" => (b"\0\0\0\0\x02\x08\x01", "0"),
                b"\0\0\0\0\x06\x0a\x04down" => (b"\0\0\0\0\x02\x08\x02", "0"),
                _ => (b"", "5"),
            };
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", code.parse().unwrap());
            let frames = [Frame::data(Bytes::from_static(message)), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
            Ok::<_, Infallible>(Response::new(StreamBody::new(futures::stream::iter(frames))))
        });
        tokio::spawn(server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(server_io), respond));
        let check = ServiceCheck { grpc_service: service.to_owned(), ..ServiceCheck::default() };
        call(Box::new(client_io), &check, "app:1").await.map(|outcome| (outcome.status, outcome.output))
    }

    #[tokio::test]
    async fn only_a_serving_service_passes() {
        assert_eq!(check_service("up").await, Ok((CheckStatus::Passing, "app:1 is SERVING".to_owned())));
        assert_eq!(check_service("down").await, Ok((CheckStatus::Critical, "app:1 is NOT_SERVING".to_owned())));
        assert_eq!(check_service("other").await, Err("gRPC status 5: ".to_owned()));
    }

    #[test]
    fn encodes_long_names_and_rejects_malformed_responses() {
        assert!(encode(&"x".repeat(300)).starts_with(b"\x0a\xac\x02x"));
        assert_eq!([&b""[..], b"\x01\0\0\0\x02\x08\x01", b"<html>"].map(decode), [None; 3]);
    }
}
