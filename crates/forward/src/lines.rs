//! Splits chunks of log files into complete lines, each with its end position.

use serde::{Deserialize, Serialize};

/// Maximum length of a forwarded line. Longer lines are split.
pub const MAX_LINE_BYTES: usize = 32 << 10;

/// A position in a log. Everything before it has been processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    /// File number.
    pub(crate) file: u64,
    pub(crate) offset: u64,
}

/// Assembles lines. A line may start in one file and end in the next.
#[derive(Debug)]
pub(crate) struct Framer {
    lines: Vec<(Position, Vec<u8>)>,
    max_lines: usize,
    /// The current, unterminated line.
    partial: Vec<u8>,
    /// Number of bytes of `partial` that came from earlier files.
    carried_bytes: usize,
    /// Where `partial` starts.
    line_start: Position,
    /// Position up to which input has been consumed.
    position: Position,
}

impl Framer {
    pub(crate) fn new(line_start: Position, max_lines: usize) -> Self {
        Self { lines: Vec::new(), max_lines, partial: Vec::new(), carried_bytes: 0, line_start, position: line_start }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.lines.len() >= self.max_lines
    }

    /// Consumes `bytes`, which were read at `from`. Stops once `max_lines` is reached.
    pub(crate) fn push(&mut self, from: Position, bytes: &[u8]) {
        self.position = from;
        self.carried_bytes = self.partial.len();
        for chunk in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.is_full() {
                return;
            }
            let text = chunk.strip_suffix(b"\n").unwrap_or(chunk);
            self.partial.extend_from_slice(text);
            self.position.offset += text.len() as u64;
            self.split_overlong();
            if text.len() < chunk.len() {
                self.position.offset += 1;
                self.end_line();
            }
        }
    }

    /// Splits overlong lines, at a UTF-8 character boundary if possible.
    fn split_overlong(&mut self) {
        while self.partial.len() > MAX_LINE_BYTES {
            let is_continuation = |at: usize| self.partial.get(at).is_some_and(|byte| byte & 0b1100_0000 == 0b1000_0000);
            let boundary = (MAX_LINE_BYTES - 3..=MAX_LINE_BYTES).rev().find(|at| !is_continuation(*at)).unwrap_or(MAX_LINE_BYTES);
            let rest = self.partial.split_off(boundary.max(self.carried_bytes));
            let here = self.position;
            self.position.offset -= rest.len() as u64;
            self.end_line();
            (self.partial, self.position) = (rest, here);
        }
    }

    fn end_line(&mut self) {
        self.lines.push((self.position, std::mem::take(&mut self.partial)));
        (self.line_start, self.carried_bytes) = (self.position, 0);
    }

    /// Returns the lines and the position to resume from. An unterminated line is left for the next read, unless `flush` is set.
    pub(crate) fn finish(mut self, flush: bool) -> (Vec<(Position, Vec<u8>)>, Position) {
        if !self.partial.is_empty() && flush {
            self.end_line();
        }
        let next = if self.partial.is_empty() { self.position } else { self.line_start };
        (self.lines, next)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn at(file: u64, offset: u64) -> Position {
        Position { file, offset }
    }

    fn frame(chunks: &[(Position, &[u8])], flush: bool) -> (Vec<(Position, Vec<u8>)>, Position) {
        let mut framer = Framer::new(chunks[0].0, 1_000);
        chunks.iter().for_each(|(from, bytes)| framer.push(*from, bytes));
        framer.finish(flush)
    }

    #[test]
    fn unterminated_line_is_held_back() {
        let chunks: &[(Position, &[u8])] = &[(at(3, 10), b"a\n\nb\xffb\nrest")];
        let whole = [(at(3, 12), b"a".to_vec()), (at(3, 13), Vec::new()), (at(3, 17), b"b\xffb".to_vec())];
        assert_eq!(frame(chunks, false), (whole.to_vec(), at(3, 17)));
        let (lines, next) = frame(chunks, true);
        assert_eq!((lines.last().unwrap(), next), (&(at(3, 21), b"rest".to_vec()), at(3, 21)));
        assert_eq!(frame(&[(at(0, 5), b"")], true), (vec![], at(0, 5)));
    }

    #[test]
    fn line_can_span_files() {
        let (lines, next) = frame(&[(at(1, 7), b"one\ntw"), (at(2, 0), b""), (at(3, 0), b"o\nthr")], false);
        assert_eq!(lines, [(at(1, 11), b"one".to_vec()), (at(3, 2), b"two".to_vec())]);
        assert_eq!(next, at(3, 2));
        let (_, next) = frame(&[(at(1, 0), b"one\n"), (at(2, 0), b"")], false);
        assert_eq!(next, at(2, 0), "the position moves past a fully read file");
        assert_eq!(frame(&[(at(1, 0), b"on"), (at(2, 0), b"e")], false).1, at(1, 0));
    }

    #[test]
    fn long_lines_are_split_at_character_boundaries() {
        let exact = [vec![b'x'; MAX_LINE_BYTES], b"\n".to_vec()].concat();
        assert_eq!(frame(&[(at(0, 0), &exact)], false).0.len(), 1);
        let text = format!("{}é{}\n", "x".repeat(MAX_LINE_BYTES - 1), "y".repeat(MAX_LINE_BYTES));
        let (lines, next) = frame(&[(at(0, 0), text.as_bytes())], false);
        let lengths: Vec<usize> = lines.iter().map(|(_, line)| line.len()).collect();
        assert_eq!(lengths, [MAX_LINE_BYTES - 1, MAX_LINE_BYTES, 2]);
        assert!(lines.iter().all(|(_, line)| std::str::from_utf8(line).is_ok()));
        assert_eq!((lines[0].0, next), (at(0, MAX_LINE_BYTES as u64 - 1), at(0, text.len() as u64)));
        let all: Vec<u8> = lines.into_iter().flat_map(|(_, line)| line).collect();
        assert_eq!(all, text.trim_end().as_bytes());
    }

    #[test]
    fn split_never_lands_in_an_earlier_file() {
        let (first, second) = ([vec![b'x'; MAX_LINE_BYTES - 1], vec![0xc3]].concat(), [0xa9, b'y']);
        let (lines, next) = frame(&[(at(0, 0), &first), (at(1, 0), &second)], false);
        assert_eq!((lines.len(), lines[0].0, next), (1, at(1, 0), at(1, 0)));
    }

    #[test]
    fn stops_at_max_lines() {
        let mut framer = Framer::new(at(0, 0), 2);
        framer.push(at(0, 0), b"a\nb\nc\nd");
        assert!(framer.is_full());
        assert_eq!(framer.finish(true).1, at(0, 4));
    }
}
