//! The HTTP check.

use super::probe::{Connection, Outcome};
use bytes::Bytes;
use floe_model::service::{CheckStatus, ServiceCheck};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use std::convert::Infallible;

/// How much of a response is kept.
const OUTPUT_BYTES: usize = 3 << 10;
/// How much of a response is read. A larger one still counts.
const RESPONSE_BYTES: usize = 64 << 10;

/// 2xx and 3xx pass, 429 is a warning, and anything else is critical.
pub(super) async fn call(stream: Box<dyn Connection>, check: &ServiceCheck, to: &str) -> Result<Outcome, String> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|e| e.to_string())?;
    let (status_code, output) = drive(connection, exchange(sender, request(check, to)?)).await.map_err(|e| e.to_string())?;
    let status = match status_code {
        200..400 => CheckStatus::Passing,
        429 => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    };
    Ok(Outcome { status, status_code, output })
}

/// Polls a connection during an exchange. The exchange notices the connection's end itself, after it has read what came before.
pub(super) async fn drive<T>(connection: impl Future, exchange: impl Future<Output = T>) -> T {
    let connection = async {
        drop(connection.await);
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        result = exchange => result,
        never = connection => match never {},
    }
}

async fn exchange(mut sender: http1::SendRequest<Full<Bytes>>, request: Request<Full<Bytes>>) -> Result<(u16, String), hyper::Error> {
    let response = sender.send_request(request).await?;
    let status = response.status().as_u16();
    // The status decides. A body that breaks off or is too large is only not shown.
    let body = Limited::new(response.into_body(), RESPONSE_BYTES).collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let kept = body.get(..OUTPUT_BYTES).unwrap_or(&body);
    Ok((status, String::from_utf8_lossy(kept).into_owned()))
}

fn request(check: &ServiceCheck, to: &str) -> Result<Request<Full<Bytes>>, String> {
    let path = format!("/{}", check.path.trim_start_matches('/'));
    let mut request = Request::builder().method(check.method.as_str()).uri(path);
    let has_host = check.header.keys().any(|name| name.eq_ignore_ascii_case("host"));
    if !has_host {
        request = request.header(header::HOST, to);
    }
    for (name, values) in &check.header {
        for value in values {
            request = request.header(name, value);
        }
    }
    request.body(Full::new(Bytes::from(check.body.clone()))).map_err(|e| format!("cannot run the check: {e}"))
}
