//! Splits MessagePack without decoding it: a snapshot into its fields, and a table into batches of rows that can be decoded in parallel.

use crate::encode::DecodeError;
use serde::de::{DeserializeOwned, Error};
use std::collections::BTreeMap;

/// An independent unit of work.
pub type Work<'a> = Box<dyn FnOnce() + Send + 'a>;
/// An executor: runs all work items, in any order or in parallel, and returns when they have finished.
pub type Spread = fn(Vec<Work<'_>>);

/// A [`Spread`] executor that runs the items sequentially.
pub(crate) fn in_turn(work: Vec<Work<'_>>) {
    work.into_iter().for_each(|each| each());
}

/// The number of rows that one work item decodes. A state with no more rows than this is not worth another thread.
pub(crate) const ROWS_AT_ONCE: usize = 8192;

/// The raw fields of a struct that was encoded with field names. A missing field has its default value; unknown fields from other builds
/// are ignored.
pub(crate) struct Fields<'a>(BTreeMap<&'a str, &'a [u8]>);

impl<'a> Fields<'a> {
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let (count, mut rest) = counted(bytes, Kind::Map)?;
        let mut fields = BTreeMap::new();
        for _ in 0..count {
            let (name, after) = split(rest)?;
            let (value, after) = split(after)?;
            fields.insert(floe_model::msgpack::from_slice(name)?, value);
            rest = after;
        }
        Ok(Self(fields))
    }

    pub(crate) fn get<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, DecodeError> {
        self.0.get(name).map_or_else(|| Ok(T::default()), |bytes| Ok(floe_model::msgpack::from_slice(bytes)?))
    }

    /// Decodes the rows of a table and maps each through `convert`, preserving their order.
    pub(crate) fn rows<R: DeserializeOwned, T: Send>(
        &self,
        name: &str,
        spread: Spread,
        make: impl Fn(R) -> Result<T, DecodeError> + Sync,
    ) -> Result<Vec<T>, DecodeError> {
        let parts = self.0.get(name).map_or_else(|| Ok(Vec::new()), |bytes| parts(bytes))?;
        let mut made: Vec<Result<Vec<T>, DecodeError>> = parts.iter().map(|_| Ok(Vec::new())).collect();
        let make = &make;
        let work = parts.into_iter().zip(&mut made).map(|(part, into)| -> Work<'_> { Box::new(move || *into = part.read(make)) });
        spread(work.collect());
        let made = made.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(made.into_iter().flatten().collect())
    }
}

/// Consecutive encoded rows of a table.
struct Part<'a> {
    count: usize,
    bytes: &'a [u8],
}

impl Part<'_> {
    fn read<R: DeserializeOwned, T>(&self, make: impl Fn(R) -> Result<T, DecodeError>) -> Result<Vec<T>, DecodeError> {
        let mut rows = floe_model::msgpack::Reader::new(self.bytes);
        (0..self.count).map(|_| make(R::deserialize(&mut rows)?)).collect()
    }
}

fn parts(table: &[u8]) -> Result<Vec<Part<'_>>, DecodeError> {
    let (mut left, mut rest) = counted(table, Kind::List)?;
    let mut parts = Vec::new();
    while left > 0 {
        let count = left.min(ROWS_AT_ONCE);
        let mut after = rest;
        for _ in 0..count {
            after = split(after)?.1;
        }
        let (bytes, _) = rest.split_at(rest.len() - after.len());
        parts.push(Part { count, bytes });
        (left, rest) = (left - count, after);
    }
    Ok(parts)
}

#[derive(PartialEq)]
enum Kind {
    Map,
    List,
}

/// Reads an array or map header. Returns the length and the remaining bytes.
fn counted(bytes: &[u8], kind: Kind) -> Result<(usize, &[u8]), DecodeError> {
    let wrong = || DecodeError::Body(Error::custom("a list or map is something else"));
    let (marker, rest) = bytes.split_first().ok_or_else(cut)?;
    let is_kind = match marker {
        0x80..=0x8f | 0xde | 0xdf => kind == Kind::Map,
        0x90..=0x9f | 0xdc | 0xdd => kind == Kind::List,
        _ => false,
    };
    let head = head(*marker, rest).filter(|_| is_kind).ok_or_else(wrong)?;
    let each = if kind == Kind::Map { 2 } else { 1 };
    let count = usize::try_from(head.values / each).map_err(|_| cut())?;
    Ok((count, rest.get(head.bytes..).ok_or_else(cut)?))
}

/// Splits off the first value.
fn split(bytes: &[u8]) -> Result<(&[u8], &[u8]), DecodeError> {
    let mut rest = bytes;
    let mut left: u64 = 1;
    while left > 0 {
        let (marker, after) = rest.split_first().ok_or_else(cut)?;
        let head = head(*marker, after).ok_or_else(cut)?;
        rest = after.get(head.bytes..).ok_or_else(cut)?;
        left = (left - 1).saturating_add(head.values);
    }
    Ok(bytes.split_at(bytes.len() - rest.len()))
}

fn cut() -> DecodeError {
    DecodeError::Body(Error::custom("it ends within a value"))
}

/// The extent of a value after its marker byte.
struct Head {
    /// The bytes that belong to the value itself.
    bytes: usize,
    /// The number of nested values that follow.
    values: u64,
}

fn head(marker: u8, after: &[u8]) -> Option<Head> {
    let number = |width: usize| after.get(..width).map(|bytes| bytes.iter().fold(0, |n: u64, byte| n << 8 | u64::from(*byte)));
    let plain = |bytes| Some(Head { bytes, values: 0 });
    let sized = |width: usize, more: usize| plain(usize::try_from(number(width)?).ok()?.checked_add(width + more)?);
    let full = |width, each: u64| Some(Head { bytes: width, values: each * number(width)? });
    match marker {
        0x00..=0x7f | 0xc0..=0xc3 | 0xe0..=0xff => plain(0),
        0x80..=0x8f => Some(Head { bytes: 0, values: 2 * u64::from(marker & 0x0f) }),
        0x90..=0x9f => Some(Head { bytes: 0, values: u64::from(marker & 0x0f) }),
        0xa0..=0xbf => plain(usize::from(marker & 0x1f)),
        0xc4 | 0xd9 => sized(1, 0),
        0xc5 | 0xda => sized(2, 0),
        0xc6 | 0xdb => sized(4, 0),
        0xc7 => sized(1, 1),
        0xc8 => sized(2, 1),
        0xc9 => sized(4, 1),
        0xcc | 0xd0 => plain(1),
        0xcd | 0xd1 => plain(2),
        0xca | 0xce | 0xd2 => plain(4),
        0xcb | 0xcf | 0xd3 => plain(8),
        0xd4..=0xd8 => plain(1 + (1 << (marker - 0xd4))),
        0xdc => full(2, 1),
        0xdd => full(4, 1),
        0xde => full(2, 2),
        0xdf => full(4, 2),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_value_ends_where_it_ends() {
        let texts = ["", "short", &"x".repeat(40), &"x".repeat(300), &"x".repeat(70_000)];
        let numbers = [0, 1, -1, 127, 128, -128, 40_000, -40_000, i64::MAX, i64::MIN];
        let map: BTreeMap<String, f64> = (0..20).map(|i| (i.to_string(), 0.5)).collect();
        let bytes = crate::restore::Piece::from(vec![0; 70_000].as_slice());
        let value = rmp_serde::to_vec_named(&(texts, numbers, map, bytes, [None, Some(1.5f32)], vec![(); 70_000])).unwrap();
        let (found, rest) = split(&value).unwrap();
        assert_eq!((found.len(), rest.len()), (value.len(), 0));
        for cut in [0, 1, 100, value.len() - 1] {
            assert!(split(value.get(..cut).unwrap()).is_err(), "{cut}");
        }
        let followed = [value.as_slice(), &[1, 2]].concat();
        assert_eq!(split(&followed).unwrap().1, [1, 2]);
    }

    #[test]
    fn rows_come_in_their_order_however_they_are_read() {
        fn backwards(work: Vec<Work<'_>>) {
            work.into_iter().rev().for_each(|each| each());
        }
        let all: Vec<u64> = (0..3 * ROWS_AT_ONCE as u64 + 1).collect();
        let bytes = rmp_serde::to_vec_named(&BTreeMap::from([("rows", &all)])).unwrap();
        let fields = Fields::read(&bytes).unwrap();
        assert_eq!(fields.rows("rows", backwards, |n: u64| Ok(n)).unwrap(), all);
        assert_eq!(fields.rows("others", backwards, |n: u64| Ok(n)).unwrap(), [0; 0]);
        let refuse = |n: u64| if n == 9000 { Err(DecodeError::NotASnapshot) } else { Ok(n) };
        assert!(matches!(fields.rows("rows", in_turn, refuse), Err(DecodeError::NotASnapshot)));
        assert!(fields.rows("rows", in_turn, |text: String| Ok(text)).is_err());
    }
}
