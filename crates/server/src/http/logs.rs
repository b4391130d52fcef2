//! Task logs, from the local node or through the agent that has the allocation.

use super::{
    Ctx, proxy,
    reply::{Failure, Reply},
};
use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, Method, StatusCode, header},
    response::Response,
};
use floe_api::node::{LOG_TIMES_HEADER, LogError, LogEvent, LogKind, LogPiece, LogRequest, LogStart, TimedLogChunk};
use floe_model::{AllocId, Timestamp};
use futures::{StreamExt, TryStreamExt};

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = AllocId::from(id);
    let (request, start) = (parse(ctx, id.clone())?, parse_start(ctx)?);
    let path = format!("/v1/client/fs/logs/{}", floe_api::client::escape(id.as_str()));
    if let Some(remote) = proxy::to_alloc_node(ctx, &id, Method::GET, &path).await? {
        return Ok(Reply::Raw(remote));
    }
    let node = ctx.agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks"))?;
    let plain = ctx.query.flag("plain").map_err(Failure::bad)?;
    let bytes = match start {
        Some(start) => node.timed_logs(request, start).await.map(|events| events.map_ok(move |event| encode(&event, plain)).boxed()),
        None => node.logs(request).await.map(|chunks| chunks.map_ok(move |p| if plain { p.data } else { frame(&p, None).into() }).boxed()),
    };
    let bytes = match bytes {
        Ok(bytes) => bytes,
        // The allocation is on another node: forward to a server, which knows where.
        Err(LogError::UnknownAlloc(_)) if ctx.agent.server.is_none() && !ctx.forwarded => {
            return proxy::call_server(ctx, Method::GET, &format!("/v1/client/fs/logs/{}", floe_api::client::escape(id.as_str())))
                .await
                .map(Reply::Raw);
        }
        Err(error) => return Err(failure(&error)),
    };
    let mut response = Response::new(Body::from_stream(bytes.map_err(std::io::Error::other)));
    if start.is_some() {
        response.headers_mut().insert(LOG_TIMES_HEADER, HeaderValue::from_static("true"));
    }
    // The router exempts this content type from compression, which would buffer the stream.
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(Reply::Raw(response))
}

fn parse(ctx: &Ctx, alloc: AllocId) -> Result<LogRequest, Failure> {
    let task = ctx.query.get("task").filter(|t| !t.is_empty()).ok_or_else(|| Failure::bad("must provide task name"))?;
    let kind = match ctx.query.get("type").unwrap_or("stdout") {
        "stdout" | "" => LogKind::Stdout,
        "stderr" => LogKind::Stderr,
        other => return Err(Failure::bad(format!("log type {other:?} must be stdout or stderr"))),
    };
    let from_end = match ctx.query.get("origin").unwrap_or("start") {
        "start" | "" => false,
        "end" => true,
        other => return Err(Failure::bad(format!("origin {other:?} must be start or end"))),
    };
    let offset = ctx.query.number("offset").map_err(Failure::bad)?.unwrap_or(0);
    // Nomad's CLI sends `origin=end&offset=0` to follow a whole log. floe's CLI, which reads plain text, sends it to get only new output.
    let from_end = from_end && (offset > 0 || ctx.query.flag("plain").map_err(Failure::bad)?);
    Ok(LogRequest { alloc, task: task.to_owned(), kind, follow: ctx.query.flag("follow").map_err(Failure::bad)?, offset, from_end })
}

/// Returns `None` unless the request has a parameter that needs times or lines.
fn parse_start(ctx: &Ctx) -> Result<Option<LogStart>, Failure> {
    let since = ctx.query.number("since").map_err(Failure::bad)?.map(|nanos| Timestamp(i64::try_from(nanos).unwrap_or(i64::MAX)));
    let start = LogStart { tail_lines: ctx.query.number("tail_lines").map_err(Failure::bad)?, since };
    Ok((ctx.query.flag("timestamps").map_err(Failure::bad)? || start != LogStart::default()).then_some(start))
}

/// Encodes an event as one frame per line, or as its bare data if `plain` is set.
fn encode(event: &LogEvent, plain: bool) -> Bytes {
    let mut bytes = Vec::new();
    match event {
        LogEvent::CaughtUp if plain => {}
        LogEvent::CaughtUp => bytes.extend_from_slice(b"{\"CaughtUp\":true}\n"),
        LogEvent::Output(chunks) if plain => chunks.iter().for_each(|timed| bytes.extend_from_slice(&timed.chunk.data)),
        LogEvent::Output(chunks) => {
            for TimedLogChunk { chunk, time } in chunks {
                bytes.extend_from_slice(frame(chunk, *time).as_bytes());
                bytes.push(b'\n');
            }
        }
    }
    bytes.into()
}

/// Encodes a chunk as the JSON frame that clients expect, with the data in base64.
fn frame(chunk: &LogPiece, time: Option<Timestamp>) -> String {
    let mut json = serde_json::json!({ "File": chunk.file, "Offset": chunk.offset, "Data": base64(&chunk.data) });
    if let (Some(fields), Some(time)) = (json.as_object_mut(), time) {
        fields.insert("Time".to_owned(), time.0.into());
    }
    json.to_string()
}

fn base64(bytes: &[u8]) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

fn failure(error: &LogError) -> Failure {
    let status = match error {
        LogError::UnknownAlloc(_) | LogError::UnknownTask { .. } | LogError::NotStarted { .. } | LogError::Collected(_) => {
            StatusCode::NOT_FOUND
        }
        LogError::Io { .. } => StatusCode::INTERNAL_SERVER_ERROR,
    };
    Failure::text(status, error.to_string())
}
