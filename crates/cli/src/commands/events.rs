//! `floe events`: follows the event stream, and resumes it after a lost connection.

use crate::{args::events::EventsArgs, output};
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError,
    events::{Event, EventFrame},
    route::endpoint::EventStream,
};
use futures::StreamExt;
use std::{process::ExitCode, time::Duration};
use tokio::time::{sleep, timeout};

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Reconnect after this long without data, which is three missed heartbeats.
const IDLE_TIMEOUT: Duration = Duration::from_secs(35);

pub(super) async fn follow(client: &ApiClient, args: &EventsArgs) -> anyhow::Result<ExitCode> {
    let (mut next, mut printed, mut was_connected) = (args.index, 0, false);
    loop {
        let start = next.map_or(("live", "true".to_owned()), |index| ("index", index.to_string()));
        let query: Vec<_> = args.topic.iter().map(|topic| ("topic", topic.clone())).chain([start]).collect();
        let mut response = match client.stream_with_index(EventStream, &query).await {
            Err(ApiError::Unreachable { .. } | ApiError::Refused { status: 500.., .. }) if was_connected => {
                sleep(RECONNECT_DELAY).await;
                continue;
            }
            response => response?,
        };
        (was_connected, next) = (true, next.or(Some(response.index + 1)));
        let mut line = Vec::new();
        while let Ok(Some(Ok(chunk))) = timeout(IDLE_TIMEOUT, response.value.next()).await {
            for part in chunk.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if !line.ends_with(b"\n") {
                    continue;
                }
                let frame: EventFrame = serde_json::from_slice(&std::mem::take(&mut line)).context("read the event stream")?;
                next = (frame.index > 0).then_some(frame.index + 1).or(next);
                if let Some(missed) = frame.missed {
                    output::warning(&format!("the server does not have the events of indexes {} to {}", missed.from, missed.to));
                }
                for event in &frame.events {
                    output::line(if args.json { serde_json::to_string(event)? } else { describe(event) });
                    printed += 1;
                    if args.count == Some(printed) {
                        return Ok(ExitCode::SUCCESS);
                    }
                }
            }
        }
        output::warning("the event stream ended; reconnecting");
        sleep(RECONNECT_DELAY).await;
    }
}

fn describe(event: &Event) -> String {
    let field = |name: &&str| event.payload.get(&event.topic)?.get(name)?.as_str().filter(|value| *value != event.key);
    let details = [&["Name", "ServiceName", "JobID"][..], &["ClientStatus", "Status", "Summary"]].map(|names| names.iter().find_map(field));
    let key = if event.namespace.is_empty() { event.key.clone() } else { format!("{}/{}", event.namespace, event.key) };
    let text = [key.as_str()].into_iter().chain(details.into_iter().flatten()).collect::<Vec<_>>().join("  ");
    format!("{:<7} {:<11} {:<22} {}", event.index, event.topic, event.kind, text.escape_debug())
}
