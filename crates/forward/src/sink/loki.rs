//! JSON encoding for Loki's push API. Low-cardinality fields become stream labels. The allocation ID is per-line metadata, because each
//! label set is a separate stream and Loki limits the number of streams.

use crate::{Batch, Part};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Timestamp, text and structured metadata of a line.
type Entry<'a> = (i64, String, Value);

pub(super) fn encode(batch: &Batch, labels: &BTreeMap<String, String>) -> Value {
    let mut streams: BTreeMap<BTreeMap<&str, &str>, Vec<Entry<'_>>> = BTreeMap::new();
    for part in batch {
        let fields = part.source.fields().into_iter().filter(|(name, _)| *name != "alloc");
        let labels = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let stream = fields.chain(labels).chain([("stream", part.stream.as_str())]).collect();
        let metadata = part.source.sanitized_labels().map(|(name, value)| (name, json!(value)));
        let metadata: Value = metadata.chain([("alloc".to_owned(), json!(part.source.alloc))]).collect::<serde_json::Map<_, _>>().into();
        let lines = part.lines.iter().map(|line| (line.time.0, String::from_utf8_lossy(&line.text).into_owned(), metadata.clone()));
        streams.entry(stream).or_default().extend(lines);
    }
    let streams = streams.into_iter().map(|(stream, mut lines)| {
        lines.sort_by_key(|(time, ..)| *time);
        let values: Vec<Value> = lines.into_iter().map(|(time, text, metadata)| json!([time.to_string(), text, metadata])).collect();
        json!({ "stream": stream, "values": values })
    });
    json!({ "streams": streams.collect::<Vec<_>>() })
}

/// Gives each line of a stream a distinct timestamp, because Loki deduplicates identical lines with the same timestamp. Applied to the
/// whole batch before it is split into requests.
pub(super) fn with_distinct_times(mut batch: Batch) -> Batch {
    let mut streams: BTreeMap<_, Vec<&mut i64>> = BTreeMap::new();
    for Part { source, stream, lines } in &mut batch {
        let key = ([&source.namespace, &source.job, &source.group, &source.task].map(String::clone), *stream);
        streams.entry(key).or_default().extend(lines.iter_mut().map(|line| &mut line.time.0));
    }
    for mut times in streams.into_values() {
        times.sort();
        let mut last = i64::MIN;
        for time in times {
            *time = (*time).max(last.saturating_add(1));
            last = *time;
        }
    }
    batch
}

#[cfg(test)]
mod tests {
    use super::{
        super::tests::{START_TIME, batch, part},
        *,
    };
    use crate::Stream;

    #[test]
    fn equal_lines_of_two_allocations_are_both_kept() {
        let mut batch = batch();
        batch.push(part("a2", Stream::Stdout, &[b"one"]));
        let found = encode(&with_distinct_times(batch), &[("site".to_owned(), "x".to_owned())].into());
        let stream = |stream: &str| json!({ "site": "x", "node": "n1", "namespace": "default", "job": "web", "group": "front", "task": "server", "stream": stream });
        let value = |after: i64, text: &str, alloc: &str| json!([(START_TIME + after).to_string(), text, { "alloc": alloc, "label_com_example_team": "web" }]);
        let expected = json!({ "streams": [
            { "stream": stream("stderr"), "values": [value(0, "bad", "a1")] },
            { "stream": stream("stdout"), "values": [value(0, "one", "a1"), value(1, "one", "a2"), value(2, "tw\u{fffd}o", "a1")] },
        ] });
        assert_eq!(found, expected);
    }
}
