//! Runs a reader on a thread of its own, so that decompressing, hashing and writing a layer overlap.

use std::{
    io::{self, Cursor, Read},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread::{Builder, Scope},
};

const CHUNK_BYTES: usize = 128 << 10;
const QUEUED_CHUNKS: usize = 16;

/// Yields the same bytes and the same first error as its source. Dropping it ends the thread.
pub(crate) struct ReadAhead {
    chunks: Receiver<io::Result<Vec<u8>>>,
    current: Cursor<Vec<u8>>,
}

impl ReadAhead {
    pub(crate) fn spawn<'scope>(scope: &'scope Scope<'scope, '_>, source: impl Read + Send + 'scope) -> io::Result<Self> {
        let (sender, chunks) = sync_channel(QUEUED_CHUNKS);
        Builder::new().name("read-ahead".to_owned()).spawn_scoped(scope, move || forward(source, &sender))?;
        Ok(Self { chunks, current: Cursor::default() })
    }
}

/// Returns `None` if the reader was dropped first.
fn forward(mut source: impl Read, sender: &SyncSender<io::Result<Vec<u8>>>) -> Option<()> {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let result = source.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
        sender.send(Ok(chunk)).ok()?;
        match result {
            Ok(CHUNK_BYTES) => {}
            Ok(_) => return Some(()),
            Err(error) => return sender.send(Err(error)).ok(),
        }
    }
}

impl Read for ReadAhead {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64 {
            let Ok(chunk) = self.chunks.recv() else { return Ok(0) };
            self.current = Cursor::new(chunk?);
        }
        self.current.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn an_error_follows_all_bytes_before_it() {
        for length in [0, 1, CHUNK_BYTES, 20 * CHUNK_BYTES + 1] {
            let data: Vec<u8> = (0..=250).cycle().take(length).collect();
            let source = data.as_slice().chain(std::fs::File::open("/").unwrap());
            let mut read = Vec::new();
            let result = std::thread::scope(|scope| ReadAhead::spawn(scope, source)?.read_to_end(&mut read));
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::IsADirectory);
            assert!(read == data);
        }
    }

    #[test]
    fn an_endless_source_is_left_unread() {
        let mut first = [0];
        std::thread::scope(|scope| ReadAhead::spawn(scope, io::repeat(7))?.read_exact(&mut first)).unwrap();
        assert_eq!(first, [7]);
    }
}
