//! Copies one output stream to journald, one entry per line. Lines that a stalled journal does not accept appear only in the log files.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::Duration;

use crate::JournalSpec;

/// Maximum length of an entry's message. Longer lines are split.
const MAX_LINE_BYTES: usize = 16 << 10;
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
    fields: Vec<u8>,
    line: Vec<u8>,
}

impl Journal {
    pub(super) fn open(spec: &JournalSpec, priority: &str) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        let fields = spec
            .fields
            .iter()
            .flat_map(|(name, value)| encode_field(name, value.as_bytes()))
            .chain(encode_field("PRIORITY", priority.as_bytes()));
        Ok(Self { socket, path: spec.socket.clone(), fields: fields.collect(), line: Vec::new() })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            if byte == b'\n' || self.line.len() == MAX_LINE_BYTES {
                self.send();
            }
            if byte != b'\n' {
                self.line.push(byte);
            }
        }
    }

    fn send(&mut self) {
        let entry = [self.fields.clone(), encode_field("MESSAGE", self.line.strip_suffix(b"\r").unwrap_or(&self.line))].concat();
        let failed = self.socket.send_to(&entry, &self.path).is_err();
        // After a failed send, make the socket non-blocking until a send succeeds, so that a stalled journal delays the task only once.
        drop(self.socket.set_nonblocking(failed));
        self.line.clear();
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        if !self.line.is_empty() {
            self.send();
        }
    }
}

/// Encodes a journal field in the length-prefixed form, which is safe for any value.
fn encode_field(name: &str, value: &[u8]) -> Vec<u8> {
    let name: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' }).collect();
    [name.trim_start_matches('_').as_bytes(), b"\n", &(value.len() as u64).to_le_bytes(), value, b"\n"].concat()
}
