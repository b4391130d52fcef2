//! The bulky parts of an allocation, which servers keep compressed: its resources, placement metrics and task states.
//!
//! As Rust values they take about 9 KiB, mostly in empty fields and map nodes. Compressed they take a tenth of that, and are copied from
//! the Raft log into the state and on into snapshots without being decoded. The compressed bytes expand to the value's usual MessagePack
//! encoding, so digests and RPC messages do not depend on whether a value is packed.

mod dictionaries;

use crate::{
    alloc::{AllocationMetric, TaskState},
    msgpack,
    resources::AllocatedResources,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Visitor};
use std::{
    any::type_name,
    borrow::Cow,
    collections::BTreeMap,
    fmt,
    marker::PhantomData,
    ops::{Deref, DerefMut},
    sync::{Arc, OnceLock},
};

/// The newtype name by which [`crate::msgpack`] recognizes a packed value.
pub(crate) const NAME: &str = "$floe::Packed";

/// The dictionaries, by the number in the first byte of a packed value. A changed layout of a type needs a new number, and its old values
/// must be packed again when they are read, or their digests would differ from those of new ones.
const DICTIONARIES: [&[u8]; 3] = [dictionaries::RESOURCES, dictionaries::METRICS, dictionaries::TASK_STATES];

/// A type that can be [`Packed`].
pub trait Packable: Clone + Default + PartialEq {
    /// The compressed form.
    #[doc(hidden)]
    fn compress(&self) -> Arc<[u8]>;
    /// The inverse of `compress`.
    #[doc(hidden)]
    fn decompress(bytes: &[u8]) -> Self;
}

macro_rules! packable {
    ($($type:ty = $dictionary:literal),*) => {$(
        impl Packable for $type {
            fn compress(&self) -> Arc<[u8]> {
                let mut plain = Vec::with_capacity(2048);
                msgpack::pack(self, &mut plain);
                let block = lz4_flex::block::compress_prepend_size_with_dict(&plain, DICTIONARIES[$dictionary]);
                [&[$dictionary], block.as_slice()].concat().into()
            }
            fn decompress(bytes: &[u8]) -> Self {
                msgpack::from_slice(&expand(bytes)).expect("invariant: packed bytes are an encoded value")
            }
        }
    )*};
}

packable!(AllocatedResources = 0, AllocationMetric = 1, BTreeMap<String, TaskState> = 2);

/// The MessagePack encoding of a packed value.
pub(crate) fn expand(bytes: &[u8]) -> Vec<u8> {
    let expanded = bytes.split_first().and_then(|(dictionary, block)| {
        lz4_flex::block::decompress_size_prepended_with_dict(block, DICTIONARIES.get(usize::from(*dictionary))?).ok()
    });
    expanded.expect("invariant: packed bytes come from `compress`, through storage that has checksums")
}

/// A value that may be held in compressed form. It dereferences to the value, and serializes like it.
///
/// Dereferencing a compressed value keeps the decoded copy for as long as this instance lives. Code that reads rows of the servers' state
/// must therefore use [`Packed::unpack`].
#[derive(Default)]
pub struct Packed<T> {
    /// Without bytes and a value, it is the default.
    bytes: Option<Arc<[u8]>>,
    value: OnceLock<Box<T>>,
}

impl<T: Packable> Packed<T> {
    /// The value, decoded if necessary. No copy is kept.
    pub fn unpack(&self) -> Cow<'_, T> {
        self.value.get().map_or_else(|| Cow::Owned(self.decode()), |value| Cow::Borrowed(&**value))
    }

    /// The value.
    pub fn into_inner(mut self) -> T {
        self.value.take().map_or_else(|| self.decode(), |value| *value)
    }

    /// Keeps only the compressed form.
    pub fn pack(&mut self) {
        if let Some(value) = self.value.take().filter(|value| self.bytes.is_none() && **value != T::default()) {
            self.bytes = Some(value.compress());
        }
    }

    /// Whether no decoded copy is held.
    pub fn is_packed(&self) -> bool {
        self.value.get().is_none()
    }

    fn decode(&self) -> T {
        self.bytes.as_deref().map(T::decompress).unwrap_or_default()
    }
}

impl<T: Packable> Deref for Packed<T> {
    type Target = T;
    fn deref(&self) -> &T {
        self.value.get_or_init(|| Box::new(self.decode()))
    }
}

impl<T: Packable> DerefMut for Packed<T> {
    fn deref_mut(&mut self) -> &mut T {
        if self.is_packed() {
            self.value = Box::new(self.decode()).into();
        }
        self.bytes = None;
        self.value.get_mut().expect("invariant: the value was just set")
    }
}

impl<T: Packable> Clone for Packed<T> {
    fn clone(&self) -> Self {
        Self { bytes: self.bytes.clone(), value: if self.bytes.is_some() { OnceLock::new() } else { self.value.clone() } }
    }
}

impl<T: Packable> PartialEq for Packed<T> {
    fn eq(&self, other: &Self) -> bool {
        (self.bytes.is_some() && self.bytes == other.bytes) || self.unpack() == other.unpack()
    }
}

impl<T: Packable> PartialEq<T> for Packed<T> {
    fn eq(&self, other: &T) -> bool {
        *self.unpack() == *other
    }
}

impl<T: Packable + fmt::Debug> fmt::Debug for Packed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.unpack().fmt(f)
    }
}

impl<T: Packable> From<T> for Packed<T> {
    fn from(value: T) -> Self {
        Self { bytes: None, value: Box::new(value).into() }
    }
}

impl<const N: usize> From<[(String, TaskState); N]> for Packed<BTreeMap<String, TaskState>> {
    fn from(states: [(String, TaskState); N]) -> Self {
        BTreeMap::from(states).into()
    }
}

impl<I, T: Packable + FromIterator<I>> FromIterator<I> for Packed<T> {
    fn from_iter<Items: IntoIterator<Item = I>>(items: Items) -> Self {
        T::from_iter(items).into()
    }
}

impl<T: Packable + IntoIterator> IntoIterator for Packed<T> {
    type Item = T::Item;
    type IntoIter = T::IntoIter;
    fn into_iter(self) -> T::IntoIter {
        self.into_inner().into_iter()
    }
}

impl<'a> IntoIterator for &'a Packed<BTreeMap<String, TaskState>> {
    type Item = (&'a String, &'a TaskState);
    type IntoIter = std::collections::btree_map::Iter<'a, String, TaskState>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: Packable + Serialize> Serialize for Packed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Only floe's own encoder understands the bytes. It is recognized by its error type, because serde offers no other way.
        match &self.bytes {
            Some(bytes) if type_name::<S::Error>() == type_name::<msgpack::EncodeError>() => {
                serializer.serialize_newtype_struct(NAME, &Bytes(bytes))
            }
            _ => self.unpack().serialize(serializer),
        }
    }
}

/// Serializes as a byte string.
pub(crate) struct Bytes<'a>(pub(crate) &'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de, T: Packable + Deserialize<'de>> Deserialize<'de> for Packed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_newtype_struct(NAME, PackedVisitor(PhantomData))
    }
}

struct PackedVisitor<T>(PhantomData<T>);

impl<'de, T: Packable + Deserialize<'de>> Visitor<'de> for PackedVisitor<T> {
    type Value = Packed<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<Packed<T>, D::Error> {
        T::deserialize(deserializer).map(Packed::from)
    }

    /// Only [`msgpack::Reader::stored`] calls this.
    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Packed<T>, E> {
        Ok(Packed { bytes: Some(bytes.into()), value: OnceLock::new() })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{Allocation, TaskEvent, alloc::NodeScoreMeta};

    fn alloc() -> Allocation {
        let events = vec![TaskEvent { event_type: "Started".to_owned(), time: 7, ..TaskEvent::default() }; 3];
        let mut alloc =
            Allocation { task_states: [("t".to_owned(), TaskState { events, ..TaskState::default() })].into(), ..Default::default() };
        alloc.metrics.score_meta_data.push(NodeScoreMeta { norm_score: 0.5, ..NodeScoreMeta::default() });
        alloc.allocated_resources.tasks.entry("t".to_owned()).or_default().cpu.cpu_shares = 100;
        alloc
    }

    fn packed() -> Allocation {
        let mut alloc = alloc();
        alloc.pack();
        alloc
    }

    #[test]
    fn packing_changes_no_public_encoding() {
        let (plain, packed) = (alloc(), packed());
        assert_eq!(serde_json::to_string(&packed).unwrap(), serde_json::to_string(&plain).unwrap());
        assert_eq!(msgpack::to_vec(&packed).unwrap(), rmp_serde::to_vec_named(&plain).unwrap());
        assert_eq!(rmp_serde::to_vec_named(&packed).unwrap(), rmp_serde::to_vec_named(&plain).unwrap());
        assert!(packed == plain && packed.is_packed());
    }

    #[test]
    fn only_stored_input_may_hold_packed_bytes() {
        let stored = msgpack::to_stored(&packed()).unwrap();
        assert!(2 * stored.len() < msgpack::to_vec(&alloc()).unwrap().len());
        let read: Allocation = msgpack::from_stored(&stored).unwrap();
        assert!(read.is_packed() && read == alloc());
        assert!(msgpack::from_slice::<Allocation>(&stored).is_err());
        assert_eq!(msgpack::from_stored::<Allocation>(&msgpack::to_vec(&alloc()).unwrap()).unwrap(), alloc());
    }

    #[test]
    fn an_edit_replaces_the_bytes_and_a_clone_drops_the_decoded_copy() {
        let mut alloc = packed();
        assert_eq!(alloc.task_states.len(), 1);
        assert!(!alloc.is_packed() && alloc.clone().is_packed());
        alloc.task_states.clear();
        alloc.pack();
        assert!(alloc.task_states.unpack().is_empty());
    }

    /// When this fails, see [`DICTIONARIES`].
    #[test]
    fn dictionaries_and_layouts_are_frozen() {
        let sum = |bytes: &[u8]| bytes.iter().fold(0u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(*byte)));
        let alloc = alloc();
        let layouts = msgpack::to_vec(&(&alloc.allocated_resources, &alloc.metrics, &alloc.task_states)).unwrap();
        assert_eq!((DICTIONARIES.map(sum), sum(&layouts)), ([3_071_258_710, 1_335_621_382, 720_149_710], 1_085_515_451));
    }
}
