//! JSON encoding for OTLP/HTTP. Attribute names follow OpenTelemetry's semantic conventions where they exist.

use super::SendResult;
use crate::{Batch, Stream};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) fn encode(batch: &Batch, labels: &BTreeMap<String, String>) -> Value {
    let attribute = |(name, value): (&str, &str)| json!({ "key": name, "value": { "stringValue": value } });
    let parts = batch.iter().map(|part| {
        let source = &part.source;
        let known = [
            ("service.name", source.job.as_str()),
            ("service.namespace", &source.namespace),
            ("service.instance.id", source.alloc.as_str()),
            ("host.name", &source.node),
            ("floe.group", &source.group),
            ("floe.task", &source.task),
        ];
        let labels = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let container_labels = source.labels.iter().map(|(name, value)| attribute((&format!("container.label.{name}"), value)));
        let resource: Vec<Value> = known.into_iter().chain(labels).map(attribute).chain(container_labels).collect();
        // The stream says nothing about a line's severity, so no severity is set.
        let stream = attribute(("log.iostream", if part.stream == Stream::Stdout { "stdout" } else { "stderr" }));
        let lines = part.lines.iter().map(|line| {
            let time = line.time.0.to_string();
            json!({
                "timeUnixNano": time,
                "observedTimeUnixNano": time,
                "body": { "stringValue": String::from_utf8_lossy(&line.text) },
                "attributes": [stream],
            })
        });
        let scope = json!({ "scope": { "name": "floe" }, "logRecords": lines.collect::<Vec<_>>() });
        json!({ "resource": { "attributes": resource }, "scopeLogs": [scope] })
    });
    json!({ "resourceLogs": parts.collect::<Vec<_>>() })
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Response {
    partial_success: PartialSuccess,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PartialSuccess {
    /// A number or a string, because JSON numbers cannot hold the full range.
    rejected_log_records: Value,
    error_message: String,
}

/// Parses a successful response, which may still report rejected lines.
pub(super) fn parse_response(body: &[u8]) -> SendResult {
    let partial = serde_json::from_slice::<Response>(body).unwrap_or_default().partial_success;
    let rejected = partial.rejected_log_records;
    match rejected.as_u64().or_else(|| rejected.as_str()?.parse().ok()).unwrap_or(0) {
        0 => SendResult::Accepted,
        lines => SendResult::Rejected(lines, partial.error_message),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing)]
    use super::{super::tests::batch, *};

    #[test]
    fn lines_are_records_of_a_resource() {
        let found = encode(&batch(), &[("site".to_owned(), "x".to_owned())].into());
        let text = |name: &str, value: &str| json!({ "key": name, "value": { "stringValue": value } });
        let resource = [
            text("service.name", "web"),
            text("service.namespace", "default"),
            text("service.instance.id", "a1"),
            text("host.name", "n1"),
            text("floe.group", "front"),
            text("floe.task", "server"),
            text("site", "x"),
            text("container.label.com.example/team", "web"),
        ];
        let time = "1700000000000000000";
        let record = json!({
            "timeUnixNano": time, "observedTimeUnixNano": time, "body": { "stringValue": "bad" }, "attributes": [text("log.iostream", "stderr")],
        });
        let expected = json!({
            "resource": { "attributes": resource }, "scopeLogs": [{ "scope": { "name": "floe" }, "logRecords": [record] }],
        });
        assert_eq!((found["resourceLogs"].as_array().map(Vec::len), &found["resourceLogs"][1]), (Some(2), &expected));
    }

    #[test]
    fn rejected_lines_are_counted() {
        for accepted in ["", "{}", "\x0a", r#"{"partialSuccess":{}}"#, r#"{"partialSuccess":{"errorMessage":"slow down"}}"#] {
            assert_eq!(parse_response(accepted.as_bytes()), SendResult::Accepted, "{accepted}");
        }
        for refused in [
            r#"{"partialSuccess":{"rejectedLogRecords":"3","errorMessage":"no"}}"#,
            r#"{"partialSuccess":{"rejectedLogRecords":3,"errorMessage":"no"}}"#,
        ] {
            assert_eq!(parse_response(refused.as_bytes()), SendResult::Rejected(3, "no".to_owned()));
        }
    }
}
