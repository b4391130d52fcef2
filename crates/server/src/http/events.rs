//! The event stream: one line of JSON per Raft entry, filtered by topic, namespace and permission.

use super::{
    Agent, Ctx,
    access::{Principal, RequestCredentials},
    reply::{Failure, Reply},
    viewer::{Guard, READ_JOB, Viewer},
};
use crate::core::{
    Server,
    events::{Event, Item, Reader, Selection, Start},
};
use axum::{body::Body, http::header, response::IntoResponse};
use bytes::Bytes;
use floe_api::events::EventFrame;
use floe_model::acl::Capability;
use futures::StreamExt;
use std::{collections::VecDeque, convert::Infallible, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};

/// An idle stream sends a heartbeat at this interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// After a stream catches up, it pauses this long per open stream. That bounds the socket writes per second of all streams together.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(250);
/// Maximum number of bytes that a stream passes to its connection at once.
const CHUNK_BYTES: usize = 32 << 10;

const TOPICS: &[(&str, Guard)] = &[
    ("Job", READ_JOB),
    ("Allocation", READ_JOB),
    ("Evaluation", READ_JOB),
    ("Deployment", READ_JOB),
    ("Service", READ_JOB),
    ("Problem", Guard::Problem),
    ("HostVolume", Guard::Capability(Capability::HostVolumeRead)),
    ("Variable", Guard::Variable),
    ("Node", Guard::Node),
    ("NodePool", Guard::NodePool),
    ("ACLPolicy", Guard::Management),
    ("ACLToken", Guard::Management),
    ("ACLRole", Guard::Management),
    ("ACLAuthMethod", Guard::Management),
    ("ACLBindingRule", Guard::Management),
];

fn guards(topic: &str) -> impl Iterator<Item = Guard> {
    TOPICS.iter().filter(move |(name, _)| topic == "*" || topic == *name).map(|(_, guard)| *guard)
}

fn selection(ctx: &Ctx) -> Result<Selection, Failure> {
    let mut topics = Vec::new();
    for text in ctx.query.all("topic").chain(ctx.query.get("topic").is_none().then_some("*")) {
        let (topic, key) = text.split_once(':').unwrap_or((text, "*"));
        if guards(topic).next().is_none() || key.is_empty() || key.starts_with(':') {
            let known = TOPICS.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
            return Err(Failure::bad(format!(
                "Invalid key value pair for topic {text:?}: use TOPIC or TOPIC:KEY, with * or one of {known}"
            )));
        }
        topics.push((topic.to_owned(), key.to_owned()));
    }
    Ok(Selection { namespace: ctx.query.namespace(), topics })
}

fn authorize(viewer: &Viewer, selection: &Selection) -> Result<(), Failure> {
    selection.topics.iter().try_for_each(|(topic, _)| viewer.check_any(guards(topic), selection.namespace.as_str()))
}

pub(super) async fn stream(ctx: &Ctx) -> Result<Reply, Failure> {
    let (server, viewer, selection) = (ctx.server()?.clone(), Viewer::new(ctx), selection(ctx)?);
    authorize(&viewer, &selection)?;
    let is_live = ctx.query.flag("live").map_err(Failure::bad)?;
    let current_index = if is_live { ctx.current_state().await?.index() } else { server.view().index() };
    let start = match ctx.query.number("index").map_err(Failure::bad)?.unwrap_or(0) {
        0 if is_live => Start::At(current_index + 1),
        0 => Start::Recent,
        index => Start::At(index),
    };
    let (meta, stopped) = (ctx.meta(current_index)?, server.stopping().clone().cancelled_owned());
    let stream = Stream {
        reader: server.events().read(selection, start),
        server,
        agent: Agent::clone(&ctx.agent),
        credentials: ctx.credentials.clone(),
        viewer,
        output: VecDeque::new(),
        is_caught_up: false,
        heartbeat_at: Instant::now(),
    };
    let chunks =
        futures::stream::unfold(stream, |mut stream| async move { Some((Ok::<_, Infallible>(stream.next_chunk().await?), stream)) });
    // Setting the encoding bypasses the compressor, which would need far more memory than the stream itself.
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CONTENT_ENCODING, "identity"), (header::CACHE_CONTROL, "no-cache")];
    let mut response = (headers, Body::from_stream(chunks.take_until(stopped))).into_response();
    meta.write(response.headers_mut());
    Ok(Reply::Raw(response))
}

struct Stream {
    server: Server,
    agent: Agent,
    credentials: RequestCredentials,
    viewer: Viewer,
    reader: Reader,
    /// The unsent parts of the current line. The event buffers are shared with other streams.
    output: VecDeque<Bytes>,
    is_caught_up: bool,
    heartbeat_at: Instant,
}

impl Stream {
    /// The next bytes to send. The stream ends when the caller loses access, or this server leaves the cluster.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            if self.is_caught_up {
                sleep(PAUSE_PER_STREAM * u32::try_from(self.server.events().readers()).ok()?).await;
                if timeout_at(self.heartbeat_at, self.reader.ready()).await.is_err() && self.server.consensus().status().is_removed {
                    return None;
                }
            }
            // Take the index before re-authenticating, so that the permissions are at least as new as the events that they filter.
            let limit = self.server.view().index();
            self.viewer.principal = Box::pin(Principal::authenticate(&self.agent, self.credentials.clone())).await.ok()?;
            authorize(&self.viewer, &self.reader.selection).ok()?;
            let bytes = self.fill(limit);
            if !bytes.is_empty() || Instant::now() >= self.heartbeat_at {
                self.heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
                return Some(if bytes.is_empty() { "{}\n".into() } else { bytes.into() });
            }
        }
    }

    fn fill(&mut self, limit: u64) -> Vec<u8> {
        let mut chunk = Vec::new();
        self.is_caught_up = false;
        while chunk.len() < CHUNK_BYTES && !self.is_caught_up {
            if let Some(mut part) = self.output.pop_front() {
                if part.len() > CHUNK_BYTES - chunk.len() {
                    self.output.push_front(part.split_off(CHUNK_BYTES - chunk.len()));
                }
                chunk.extend_from_slice(&part);
                continue;
            }
            match self.reader.take(limit) {
                Some(Item::Entry(index, events)) => self.output = self.encode_line(index, &events),
                Some(Item::Missed(missed)) => {
                    let frame = EventFrame { index: missed.to, events: Vec::new(), missed: Some(missed) };
                    self.output.push_back(format!("{}\n", serde_json::json!(frame)).into());
                }
                None => self.is_caught_up = true,
            }
        }
        chunk
    }

    fn encode_line(&self, index: u64, events: &[Event]) -> VecDeque<Bytes> {
        let mut parts = VecDeque::new();
        for event in events.iter().filter(|event| self.reader.selection.matches(event)) {
            if guards(event.topic()).any(|guard| self.viewer.can_see(guard, event.namespace().as_str(), event.key())) {
                let prefix: Bytes = if parts.is_empty() { format!("{{\"Index\":{index},\"Events\":[").into() } else { ",".into() };
                parts.extend([prefix, event.json()]);
            }
        }
        if !parts.is_empty() {
            parts.push_back("]}\n".into());
        }
        parts
    }
}
