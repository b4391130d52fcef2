//! The storage of identifiers.

use std::{cmp::Ordering, sync::Arc};

/// The longest text that needs no allocation. A UUID has 36 bytes.
const INLINE_BYTES: usize = 38;

/// An immutable string that is cheap to clone. Short ones are stored inline, so that searching or copying a node of a large table touches
/// no other memory.
#[derive(Clone)]
pub(crate) enum CompactStr {
    /// The unused bytes are zero.
    Inline {
        len: u8,
        bytes: [u8; INLINE_BYTES],
    },
    Shared(Arc<str>),
}

impl CompactStr {
    pub(crate) fn new(text: &str) -> Self {
        let mut bytes = [0; INLINE_BYTES];
        match (bytes.get_mut(..text.len()), u8::try_from(text.len())) {
            (Some(start), Ok(len)) => {
                start.copy_from_slice(text.as_bytes());
                Self::Inline { len, bytes }
            }
            _ => Self::Shared(text.into()),
        }
    }

    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => bytes.get(..usize::from(*len)).unwrap_or_default(),
            Self::Shared(text) => text.as_bytes(),
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Inline { len: 0, .. } => "",
            Self::Inline { .. } => str::from_utf8(self.as_bytes()).expect("invariant: the bytes were copied from a string"),
            Self::Shared(text) => text,
        }
    }
}

impl Default for CompactStr {
    #[inline]
    fn default() -> Self {
        Self::Inline { len: 0, bytes: [0; INLINE_BYTES] }
    }
}

impl PartialEq for CompactStr {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for CompactStr {}

impl PartialOrd for CompactStr {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for CompactStr {
    /// The order of strings. The first eight bytes, compared as one number, decide between nearly all UUIDs and between short names.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if let (Self::Inline { len, bytes }, Self::Inline { len: other_len, bytes: other_bytes }) = (self, other) {
            let start = |bytes: &[u8; INLINE_BYTES]| bytes.first_chunk().copied().map_or(0, u64::from_be_bytes);
            let order = start(bytes).cmp(&start(other_bytes));
            if order.is_ne() || *len <= 8 {
                return order.then(len.cmp(other_len));
            }
        }
        self.as_bytes().cmp(other.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn behaves_like_a_string(prefix in "[aé\\x00]{0,30}", a in "[abé\\x00]{0,20}", b in "[abé\\x00]{0,20}") {
            let (a, b) = (format!("{prefix}{a}"), format!("{prefix}{b}"));
            let (left, right) = (CompactStr::new(&a), CompactStr::new(&b));
            assert_eq!((left.as_str(), left.cmp(&right), left == right), (a.as_str(), a.cmp(&b), a == b));
        }
    }
}
