//! Streams the agent's own log.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use crate::monitor::{Line, Reader};
use axum::{body::Body, http::header, response::IntoResponse};
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use floe_api::types::MonitorFrame;
use serde_json::json;
use std::{convert::Infallible, time::Duration};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

fn check_target(ctx: &Ctx) -> Result<(), Failure> {
    let param = |name| ctx.query.get(name).filter(|id| !id.is_empty());
    let is_own_node = |id: &str| ctx.agent.node.get().is_some_and(|node| node.node_id() == *id);
    let is_own_server = |id: &str| {
        let Some(server) = &ctx.agent.server else { return false };
        let name = id.strip_suffix(&format!(".{}", server.config().region)).unwrap_or(id);
        server.consensus().status().id.as_str() == id || server.config().name == name || id == "leader" && server.is_leader()
    };
    if param("node_id").is_none_or(is_own_node) && param("server_id").is_none_or(is_own_server) {
        return Ok(());
    }
    Err(Failure::bad("not supported yet: monitoring another agent; send the request to that agent"))
}

fn format(line: Result<&Line, u64>, as_json: bool) -> String {
    match (line, as_json) {
        (Ok(line), false) => format!("{} [{}] {}: {}\n", line.time, line.level, line.module, line.message),
        (Ok(line), true) => {
            let level = line.level.as_str().to_lowercase();
            format!("{}\n", json!({"@timestamp": line.time, "@level": level, "@module": line.module, "@message": line.message}))
        }
        (Err(missed), false) => format!("[WARN] the monitor fell behind and missed {missed} lines\n"),
        (Err(missed), true) => format!("{}\n", json!({"@level": "warn", "@message": "the monitor fell behind", "missed": missed})),
    }
}

pub(super) fn stream(ctx: &Ctx) -> Result<Reply, Failure> {
    check_target(ctx)?;
    let level = ctx.query.get("log_level").filter(|level| !level.is_empty()).unwrap_or("info");
    let level = level.parse().map_err(|_| Failure::bad(format!("Unknown log level {level:?}: use error, warn, info, debug or trace")))?;
    let (as_json, is_plain) = (ctx.query.flag("log_json").map_err(Failure::bad)?, ctx.query.flag("plain").map_err(Failure::bad)?);
    let start = (Reader::new(level), Duration::ZERO);
    let chunks = futures::stream::unfold(start, move |(mut reader, timeout)| async move {
        let next = tokio::time::timeout(timeout, reader.next()).await;
        let text = next.map(|line| format(line.as_deref().map_err(|missed| *missed), as_json)).unwrap_or_default();
        let chunk = if is_plain { text } else { format!("{}\n", json!(MonitorFrame { data: BASE64.encode(text) })) };
        Some((Ok::<_, Infallible>(chunk), (reader, HEARTBEAT_INTERVAL)))
    });
    let kind = if is_plain { "text/plain; charset=utf-8" } else { "application/json" };
    // Setting the encoding bypasses the compressor, which would buffer the lines.
    Ok(Reply::Raw(([(header::CONTENT_TYPE, kind), (header::CONTENT_ENCODING, "identity")], Body::from_stream(chunks)).into_response()))
}
