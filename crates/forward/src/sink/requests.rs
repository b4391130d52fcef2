//! Splits a batch into requests small enough for the server, and tracks which of them are complete. Does no I/O.

use super::SendResult;
use crate::{Batch, Part, line_count};

/// Requests of this size are not divided further.
const MIN_REQUEST_BYTES: usize = 4 << 10;
/// After this many completed requests a lowered size limit doubles again.
const REQUESTS_BEFORE_GROWTH: u32 = 100;

pub(super) struct RequestSplitter {
    /// Unsent parts of the batch, in reverse order.
    pending: Vec<Batch>,
    configured_bytes: usize,
    limit_bytes: usize,
    completed: u32,
    rejected: Option<(u64, String)>,
}

impl RequestSplitter {
    pub(super) fn new(max_bytes: usize) -> Self {
        let bytes = max_bytes.max(MIN_REQUEST_BYTES);
        Self { pending: Vec::new(), configured_bytes: bytes, limit_bytes: bytes, completed: 0, rejected: None }
    }

    /// Starts a batch, unless this is a retry of one that is partly sent.
    pub(super) fn start(&mut self, batch: impl FnOnce() -> Batch) {
        if self.pending.is_empty() {
            self.pending.push(batch());
        }
    }

    /// The next request's body and line count. Only a single line can exceed the size limit.
    pub(super) fn next(&mut self, encode: impl Fn(&Batch) -> String) -> Option<(String, u64)> {
        loop {
            let batch = self.pending.last()?;
            let (body, lines) = (encode(batch), line_count(batch));
            if body.len() <= self.limit_bytes || lines <= 1 {
                return Some((body, lines));
            }
            let lines_per_request = (lines / body.len().div_ceil(self.limit_bytes) as u64).max(1);
            let chunks = chunks(self.pending.pop()?, usize::try_from(lines_per_request).unwrap_or(1));
            self.pending.extend(chunks.into_iter().rev());
        }
    }

    /// Lowers the size limit to half the size of a request that was too large. Returns `false` if that request cannot be split.
    pub(super) fn shrink(&mut self, bytes: usize, lines: u64) -> bool {
        let is_divisible = lines > 1 && bytes > MIN_REQUEST_BYTES;
        if is_divisible {
            (self.limit_bytes, self.completed) = ((bytes / 2).max(MIN_REQUEST_BYTES), 0);
        }
        is_divisible
    }

    /// Completes the current request, which was accepted or permanently rejected.
    pub(super) fn complete(&mut self, result: SendResult) {
        self.pending.pop();
        if let SendResult::Rejected(lines, reason) = result {
            self.rejected.get_or_insert((0, reason)).0 += lines;
        }
        self.completed += 1;
        if self.completed == REQUESTS_BEFORE_GROWTH {
            (self.limit_bytes, self.completed) = ((self.limit_bytes * 2).min(self.configured_bytes), 0);
        }
    }

    /// The result for the whole batch.
    pub(super) fn finish(&mut self) -> SendResult {
        self.rejected.take().map_or(SendResult::Accepted, |(lines, reason)| SendResult::Rejected(lines, reason))
    }
}

/// Splits `batch` into batches of at most `size` lines, preserving their order.
fn chunks(batch: Batch, size: usize) -> Vec<Batch> {
    let (mut chunks, mut current, mut free) = (Vec::new(), Batch::new(), size);
    for Part { source, stream, lines } in batch {
        let mut rest = lines.into_iter();
        while !rest.as_slice().is_empty() {
            if free == 0 {
                chunks.push(std::mem::take(&mut current));
                free = size;
            }
            let lines: Vec<_> = rest.by_ref().take(free).collect();
            free -= lines.len();
            current.push(Part { source: source.clone(), stream, lines });
        }
    }
    chunks.push(current);
    chunks
}
