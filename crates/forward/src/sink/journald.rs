//! journald sink. Uses the native protocol with one datagram per line; lines are short enough to fit.

use super::SendResult;
use crate::{Batch, Line, Part, Stream};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{net::UnixDatagram, time::timeout};

/// Timeout for sending one line.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Journald {
    path: PathBuf,
    socket: Option<UnixDatagram>,
    /// Number of lines of the current batch that were already sent.
    sent_lines: usize,
}

impl Journald {
    pub(super) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), socket: None, sent_lines: 0 }
    }

    pub(super) async fn send(&mut self, batch: &Batch, labels: &BTreeMap<String, String>) -> SendResult {
        let socket = match self.socket.take().map_or_else(UnixDatagram::unbound, Ok) {
            Ok(socket) => socket,
            Err(error) => return SendResult::Unavailable(format!("make a socket: {error}")),
        };
        let mut line_number = 0;
        for part in batch {
            for line in &part.lines {
                line_number += 1;
                if line_number <= self.sent_lines {
                    continue;
                }
                let sent = timeout(SEND_TIMEOUT, socket.send_to(&datagram(part, line, labels), &self.path)).await;
                if let Err(error) = sent.map_err(std::io::Error::from).flatten() {
                    return SendResult::Unavailable(format!("the journal at {}: {error}", self.path.display()));
                }
                self.sent_lines = line_number;
            }
        }
        (self.sent_lines, self.socket) = (0, Some(socket));
        SendResult::Accepted
    }
}

fn datagram(part: &Part, line: &Line, labels: &BTreeMap<String, String>) -> Vec<u8> {
    let source = &part.source;
    let mut text = Vec::with_capacity(512 + line.text.len());
    append_field(&mut text, "MESSAGE", &line.text);
    // As in Docker's journald log driver: 6 is info, 3 is error.
    append_field(&mut text, "PRIORITY", if part.stream == Stream::Stdout { b"6" } else { b"3" });
    append_field(&mut text, "SYSLOG_IDENTIFIER", format!("{}/{}", source.job, source.task).as_bytes());
    append_field(&mut text, "FLOE_STREAM", part.stream.as_str().as_bytes());
    append_field(&mut text, "FLOE_TIME", line.time.to_string().as_bytes());
    let labels = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    for (name, value) in source.fields().into_iter().chain(labels) {
        append_field(&mut text, &format!("FLOE_{}", name.to_ascii_uppercase()), value.as_bytes());
    }
    for (name, value) in source.sanitized_labels() {
        append_field(&mut text, &format!("FLOE_{}", name.to_ascii_uppercase()), value.as_bytes());
    }
    text
}

/// Appends a field in the binary-safe format: name, 8-byte value length, value.
fn append_field(text: &mut Vec<u8>, name: &str, value: &[u8]) {
    text.extend_from_slice(name.as_bytes());
    text.push(b'\n');
    text.extend_from_slice(&(value.len() as u64).to_le_bytes());
    text.extend_from_slice(value);
    text.push(b'\n');
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::{super::tests::batch, *};

    fn fields(mut text: &[u8]) -> BTreeMap<String, Vec<u8>> {
        let mut found = BTreeMap::new();
        while let Some(end) = text.iter().position(|b| *b == b'\n') {
            let name = String::from_utf8(text[..end].to_vec()).unwrap();
            let length = usize::try_from(u64::from_le_bytes(text[end + 1..end + 9].try_into().unwrap())).unwrap();
            found.insert(name, text[end + 9..end + 9 + length].to_vec());
            text = &text[end + 10 + length..];
        }
        assert!(text.is_empty());
        found
    }

    #[tokio::test]
    async fn each_line_is_sent_once_across_an_outage() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let (mut sink, labels) = (Journald::new(&path), BTreeMap::from([("site".to_owned(), "a\nb".to_owned())]));
        assert!(matches!(sink.send(&batch(), &labels).await, SendResult::Unavailable(reason) if reason.contains("No such file")));
        let journal = UnixDatagram::bind(&path).unwrap();
        // Simulates an outage after the first line.
        sink.sent_lines = 1;
        assert_eq!(sink.send(&batch(), &labels).await, SendResult::Accepted);
        assert_eq!(sink.send(&batch(), &labels).await, SendResult::Accepted);
        let mut lines = Vec::new();
        for _ in 0..5 {
            let mut buffer = vec![0; 65_536];
            let length = journal.recv(&mut buffer).await.unwrap();
            lines.push(fields(&buffer[..length]));
        }
        let messages: Vec<&[u8]> = lines.iter().map(|line| line["MESSAGE"].as_slice()).collect();
        assert_eq!(messages, [&b"tw\xffo"[..], b"bad", b"one", b"tw\xffo", b"bad"]);
        let stderr_fields: Vec<String> =
            lines[1].iter().map(|(name, value)| format!("{name}={}", String::from_utf8_lossy(value))).collect();
        let expected = [
            "FLOE_ALLOC=a1",
            "FLOE_GROUP=front",
            "FLOE_JOB=web",
            "FLOE_LABEL_COM_EXAMPLE_TEAM=web",
            "FLOE_NAMESPACE=default",
            "FLOE_NODE=n1",
            "FLOE_SITE=a\nb",
            "FLOE_STREAM=stderr",
            "FLOE_TASK=server",
            "FLOE_TIME=2023-11-14T22:13:20Z",
            "MESSAGE=bad",
            "PRIORITY=3",
            "SYSLOG_IDENTIFIER=web/server",
        ];
        assert_eq!(stderr_fields, expected);
    }
}
