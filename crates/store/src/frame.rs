//! Record framing: a checksum before every record.
//!
//! CRC-32 detects every error burst of up to 32 bits, and misses other corruption with probability 2^-32. It runs at many GB/s with the
//! carry-less multiplication of any 64-bit CPU, and `crc32fast` (MIT or Apache-2.0) is already a dependency. xxh3 would be as fast, but
//! guarantees nothing about bursts. No such checksum protects against forged records; the data directory is private. The checksum covers
//! the key, so a record stored under the wrong key does not verify.

/// Size of the checksum that precedes the body.
pub(crate) const HEADER_BYTES: usize = 4;

/// The checksum of a body that is stored under `key`.
pub(crate) fn checksum(key: &[u8], parts: &[&[u8]]) -> [u8; HEADER_BYTES] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&u64::try_from(key.len()).unwrap_or(u64::MAX).to_be_bytes());
    hasher.update(key);
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().to_be_bytes()
}

/// Prefixes the body with its checksum.
pub(crate) fn encode(key: &[u8], body: &[u8]) -> Vec<u8> {
    let mut record = Vec::with_capacity(HEADER_BYTES + body.len());
    record.extend(checksum(key, &[body]));
    record.extend(body);
    record
}

/// Returns the body if its checksum matches.
pub(crate) fn decode<'a>(key: &[u8], record: &'a [u8]) -> Option<&'a [u8]> {
    let (sum, body) = record.split_first_chunk::<HEADER_BYTES>()?;
    (*sum == checksum(key, &[body])).then_some(body)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn bit_flips_and_truncation_are_detected() {
        let record = encode(b"key", b"some body");
        assert_eq!(decode(b"key", &record), Some(b"some body".as_slice()));
        assert_eq!(decode(b"kez", &record), None);
        for bit in 0..record.len() * 8 {
            let mut bad = record.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(b"key", &bad), None, "bit {bit}");
        }
        for end in 0..record.len() {
            assert_eq!(decode(b"key", &record[..end]), None, "cut at {end}");
        }
    }
}
