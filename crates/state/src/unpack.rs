//! Splits MessagePack without decoding it: a snapshot into its fields, and a table into batches of rows that can be decoded in parallel.

use crate::encode::DecodeError;
use floe_model::msgpack::Reader;
use serde::de::{DeserializeOwned, Error};
use std::collections::BTreeMap;

/// An independent unit of work.
pub type WorkItem<'a> = Box<dyn FnOnce() + Send + 'a>;
/// An executor: runs all work items, in any order or in parallel, and returns when they have finished.
pub type Executor = fn(Vec<WorkItem<'_>>);

/// An [`Executor`] that runs the items sequentially.
pub(crate) fn run_serially(work: Vec<WorkItem<'_>>) {
    work.into_iter().for_each(|item| item());
}

/// The number of rows that one work item decodes. A state with no more rows than this is not worth another thread.
pub(crate) const BATCH_ROWS: usize = 8192;

/// The raw fields of a struct that was encoded with field names. A missing field has its default value; unknown fields from other builds
/// are ignored.
pub(crate) struct Fields<'a> {
    by_name: BTreeMap<&'a str, &'a [u8]>,
    /// Creates the reader for a batch of rows.
    reader: fn(&'a [u8]) -> Reader<'a>,
}

impl<'a> Fields<'a> {
    pub(crate) fn read(bytes: &'a [u8], reader: fn(&'a [u8]) -> Reader<'a>) -> Result<Self, DecodeError> {
        let (count, mut rest) = read_len(bytes, Kind::Map)?;
        let mut fields = BTreeMap::new();
        for _ in 0..count {
            let (name, after) = split_value(rest)?;
            let (value, after) = split_value(after)?;
            fields.insert(floe_model::msgpack::from_slice(name)?, value);
            rest = after;
        }
        Ok(Self { by_name: fields, reader })
    }

    pub(crate) fn get<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, DecodeError> {
        self.by_name.get(name).map_or_else(|| Ok(T::default()), |bytes| Ok(floe_model::msgpack::from_slice(bytes)?))
    }

    /// Decodes the rows of a table and maps each through `convert`, preserving their order.
    pub(crate) fn rows<R: DeserializeOwned, T: Send>(
        &self,
        name: &str,
        executor: Executor,
        convert: impl Fn(R) -> Result<T, DecodeError> + Sync,
    ) -> Result<Vec<T>, DecodeError> {
        let batches = self.by_name.get(name).map_or_else(|| Ok(Vec::new()), |bytes| batches(bytes))?;
        let mut results: Vec<Result<Vec<T>, DecodeError>> = batches.iter().map(|_| Ok(Vec::new())).collect();
        let convert = &convert;
        let work = batches
            .into_iter()
            .zip(&mut results)
            .map(|(batch, result)| -> WorkItem<'_> { Box::new(move || *result = batch.read(self.reader, convert)) });
        executor(work.collect());
        let results = results.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(results.into_iter().flatten().collect())
    }
}

/// Consecutive encoded rows of a table.
struct Batch<'a> {
    count: usize,
    bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    fn read<R: DeserializeOwned, T>(
        &self,
        reader: fn(&'a [u8]) -> Reader<'a>,
        convert: impl Fn(R) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut rows = reader(self.bytes);
        (0..self.count).map(|_| convert(R::deserialize(&mut rows)?)).collect()
    }
}

fn batches(table: &[u8]) -> Result<Vec<Batch<'_>>, DecodeError> {
    let (mut remaining, mut rest) = read_len(table, Kind::Array)?;
    let mut batches = Vec::new();
    while remaining > 0 {
        let count = remaining.min(BATCH_ROWS);
        let mut after = rest;
        for _ in 0..count {
            after = split_value(after)?.1;
        }
        let (bytes, _) = rest.split_at(rest.len() - after.len());
        batches.push(Batch { count, bytes });
        (remaining, rest) = (remaining - count, after);
    }
    Ok(batches)
}

#[derive(PartialEq)]
enum Kind {
    Map,
    Array,
}

/// Reads an array or map header. Returns the length and the remaining bytes.
fn read_len(bytes: &[u8], kind: Kind) -> Result<(usize, &[u8]), DecodeError> {
    let wrong_type = || DecodeError::Body(Error::custom("a list or map is something else"));
    let (marker, rest) = bytes.split_first().ok_or_else(truncated)?;
    let is_kind = match marker {
        0x80..=0x8f | 0xde | 0xdf => kind == Kind::Map,
        0x90..=0x9f | 0xdc | 0xdd => kind == Kind::Array,
        _ => false,
    };
    let extent = extent(*marker, rest).filter(|_| is_kind).ok_or_else(wrong_type)?;
    let per_entry = if kind == Kind::Map { 2 } else { 1 };
    let count = usize::try_from(extent.values / per_entry).map_err(|_| truncated())?;
    Ok((count, rest.get(extent.bytes..).ok_or_else(truncated)?))
}

/// Splits off the first value.
fn split_value(bytes: &[u8]) -> Result<(&[u8], &[u8]), DecodeError> {
    let mut rest = bytes;
    let mut remaining: u64 = 1;
    while remaining > 0 {
        let (marker, after) = rest.split_first().ok_or_else(truncated)?;
        let extent = extent(*marker, after).ok_or_else(truncated)?;
        rest = after.get(extent.bytes..).ok_or_else(truncated)?;
        remaining = (remaining - 1).saturating_add(extent.values);
    }
    Ok(bytes.split_at(bytes.len() - rest.len()))
}

fn truncated() -> DecodeError {
    DecodeError::Body(Error::custom("it ends within a value"))
}

/// The extent of a value after its marker byte.
struct Extent {
    /// The bytes that belong to the value itself.
    bytes: usize,
    /// The number of nested values that follow.
    values: u64,
}

fn extent(marker: u8, after: &[u8]) -> Option<Extent> {
    let number = |width: usize| after.get(..width).map(|bytes| bytes.iter().fold(0, |n: u64, byte| n << 8 | u64::from(*byte)));
    let fixed = |bytes| Some(Extent { bytes, values: 0 });
    let sized = |width: usize, extra: usize| fixed(usize::try_from(number(width)?).ok()?.checked_add(width + extra)?);
    let container = |width, per_entry: u64| Some(Extent { bytes: width, values: per_entry * number(width)? });
    match marker {
        0x00..=0x7f | 0xc0..=0xc3 | 0xe0..=0xff => fixed(0),
        0x80..=0x8f => Some(Extent { bytes: 0, values: 2 * u64::from(marker & 0x0f) }),
        0x90..=0x9f => Some(Extent { bytes: 0, values: u64::from(marker & 0x0f) }),
        0xa0..=0xbf => fixed(usize::from(marker & 0x1f)),
        0xc4 | 0xd9 => sized(1, 0),
        0xc5 | 0xda => sized(2, 0),
        0xc6 | 0xdb => sized(4, 0),
        0xc7 => sized(1, 1),
        0xc8 => sized(2, 1),
        0xc9 => sized(4, 1),
        0xcc | 0xd0 => fixed(1),
        0xcd | 0xd1 => fixed(2),
        0xca | 0xce | 0xd2 => fixed(4),
        0xcb | 0xcf | 0xd3 => fixed(8),
        0xd4..=0xd8 => fixed(1 + (1 << (marker - 0xd4))),
        0xdc => container(2, 1),
        0xdd => container(4, 1),
        0xde => container(2, 2),
        0xdf => container(4, 2),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn split_finds_value_boundaries() {
        let texts = ["", "short", &"x".repeat(40), &"x".repeat(300), &"x".repeat(70_000)];
        let numbers = [0, 1, -1, 127, 128, -128, 40_000, -40_000, i64::MAX, i64::MIN];
        let map: BTreeMap<String, f64> = (0..20).map(|i| (i.to_string(), 0.5)).collect();
        let bytes = crate::restore::ArchiveChunk::from(vec![0; 70_000].as_slice());
        let value = rmp_serde::to_vec_named(&(texts, numbers, map, bytes, [None, Some(1.5f32)], vec![(); 70_000])).unwrap();
        let (found, rest) = split_value(&value).unwrap();
        assert_eq!((found.len(), rest.len()), (value.len(), 0));
        for len in [0, 1, 100, value.len() - 1] {
            assert!(split_value(value.get(..len).unwrap()).is_err(), "{len}");
        }
        let followed = [value.as_slice(), &[1, 2]].concat();
        assert_eq!(split_value(&followed).unwrap().1, [1, 2]);
    }

    #[test]
    fn rows_keep_their_order_with_any_executor() {
        fn backwards(work: Vec<WorkItem<'_>>) {
            work.into_iter().rev().for_each(|item| item());
        }
        let all: Vec<u64> = (0..3 * BATCH_ROWS as u64 + 1).collect();
        let bytes = rmp_serde::to_vec_named(&BTreeMap::from([("rows", &all)])).unwrap();
        let fields = Fields::read(&bytes, Reader::new).unwrap();
        assert_eq!(fields.rows("rows", backwards, |n: u64| Ok(n)).unwrap(), all);
        assert_eq!(fields.rows("others", backwards, |n: u64| Ok(n)).unwrap(), [0; 0]);
        let refuse = |n: u64| if n == 9000 { Err(DecodeError::NotASnapshot) } else { Ok(n) };
        assert!(matches!(fields.rows("rows", run_serially, refuse), Err(DecodeError::NotASnapshot)));
        assert!(fields.rows("rows", run_serially, |text: String| Ok(text)).is_err());
    }
}
