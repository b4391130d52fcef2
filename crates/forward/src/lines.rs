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
    open: Vec<u8>,
    /// Number of bytes of `partial` that came from earlier files.
    earlier: usize,
    /// Where `partial` starts.
    begin: Position,
    /// Position up to which input has been consumed.
    at: Position,
}

impl Framer {
    pub(crate) fn new(begin: Position, max_lines: usize) -> Self {
        Self { lines: Vec::new(), max_lines, open: Vec::new(), earlier: 0, begin, at: begin }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.lines.len() >= self.max_lines
    }

    /// Consumes `bytes`, which were read at `from`. Stops once `max_lines` is reached.
    pub(crate) fn push(&mut self, from: Position, bytes: &[u8]) {
        self.at = from;
        self.earlier = self.open.len();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.is_full() {
                return;
            }
            let text = piece.strip_suffix(b"\n").unwrap_or(piece);
            self.open.extend_from_slice(text);
            self.at.offset += text.len() as u64;
            self.cut();
            if text.len() < piece.len() {
                self.at.offset += 1;
                self.end_line();
            }
        }
    }

    /// Splits overlong lines, at a UTF-8 character boundary if possible.
    fn cut(&mut self) {
        while self.open.len() > MAX_LINE_BYTES {
            let is_inside = |at: usize| self.open.get(at).is_some_and(|byte| byte & 0b1100_0000 == 0b1000_0000);
            let between = (MAX_LINE_BYTES - 3..=MAX_LINE_BYTES).rev().find(|at| !is_inside(*at)).unwrap_or(MAX_LINE_BYTES);
            let rest = self.open.split_off(between.max(self.earlier));
            let here = self.at;
            self.at.offset -= rest.len() as u64;
            self.end_line();
            (self.open, self.at) = (rest, here);
        }
    }

    fn end_line(&mut self) {
        self.lines.push((self.at, std::mem::take(&mut self.open)));
        (self.begin, self.earlier) = (self.at, 0);
    }

    /// Returns the lines and the position to resume from. An unterminated line is left for the next read, unless `flush` is set.
    pub(crate) fn finish(mut self, ends_here: bool) -> (Vec<(Position, Vec<u8>)>, Position) {
        if !self.open.is_empty() && ends_here {
            self.end_line();
        }
        let next = if self.open.is_empty() { self.at } else { self.begin };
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

    fn frame(pieces: &[(Position, &[u8])], ends_here: bool) -> (Vec<(Position, Vec<u8>)>, Position) {
        let mut framer = Framer::new(pieces[0].0, 1_000);
        pieces.iter().for_each(|(from, bytes)| framer.push(*from, bytes));
        framer.finish(ends_here)
    }

    #[test]
    fn a_line_without_an_end_waits_for_it() {
        let pieces: &[(Position, &[u8])] = &[(at(3, 10), b"a\n\nb\xffb\nrest")];
        let whole = [(at(3, 12), b"a".to_vec()), (at(3, 13), Vec::new()), (at(3, 17), b"b\xffb".to_vec())];
        assert_eq!(frame(pieces, false), (whole.to_vec(), at(3, 17)));
        let (lines, next) = frame(pieces, true);
        assert_eq!((lines.last().unwrap(), next), (&(at(3, 21), b"rest".to_vec()), at(3, 21)));
        assert_eq!(frame(&[(at(0, 5), b"")], true), (vec![], at(0, 5)));
    }

    #[test]
    fn a_line_may_go_on_in_the_next_file() {
        let (lines, next) = frame(&[(at(1, 7), b"one\ntw"), (at(2, 0), b""), (at(3, 0), b"o\nthr")], false);
        assert_eq!(lines, [(at(1, 11), b"one".to_vec()), (at(3, 2), b"two".to_vec())]);
        assert_eq!(next, at(3, 2));
        let (_, next) = frame(&[(at(1, 0), b"one\n"), (at(2, 0), b"")], false);
        assert_eq!(next, at(2, 0), "a file that is over is left behind");
        assert_eq!(frame(&[(at(1, 0), b"on"), (at(2, 0), b"e")], false).1, at(1, 0));
    }

    #[test]
    fn long_lines_become_several_and_characters_stay_whole() {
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
    fn a_cut_never_goes_back_into_an_earlier_file() {
        let (first, second) = ([vec![b'x'; MAX_LINE_BYTES - 1], vec![0xc3]].concat(), [0xa9, b'y']);
        let (lines, next) = frame(&[(at(0, 0), &first), (at(1, 0), &second)], false);
        assert_eq!((lines.len(), lines[0].0, next), (1, at(1, 0), at(1, 0)));
    }

    #[test]
    fn enough_is_enough() {
        let mut framer = Framer::new(at(0, 0), 2);
        framer.push(at(0, 0), b"a\nb\nc\nd");
        assert!(framer.is_full());
        assert_eq!(framer.finish(true).1, at(0, 4));
    }
}
