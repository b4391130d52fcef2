//! File checksum verification.

use crate::error::FetchError;
use floe_model::artifact::Algorithm;
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest, Sha256, Sha512};
use std::{fs::File, io::Read, path::Path};

/// Fails unless the file's digest equals `expected`, which must be lower-case hex.
pub(crate) fn verify(file: &Path, algorithm: Algorithm, expected: &str) -> Result<(), FetchError> {
    let actual = match algorithm {
        Algorithm::Md5 => hex_digest::<Md5>(file),
        Algorithm::Sha1 => hex_digest::<Sha1>(file),
        Algorithm::Sha256 => hex_digest::<Sha256>(file),
        Algorithm::Sha512 => hex_digest::<Sha512>(file),
    };
    let actual = actual.map_err(FetchError::io("read the download"))?;
    if actual == expected {
        Ok(())
    } else {
        Err(FetchError::Checksum { algorithm: algorithm.name(), actual, expected: expected.to_owned() })
    }
}

fn hex_digest<D: Digest>(file: &Path) -> std::io::Result<String> {
    let (mut file, mut hash, mut buffer) = (File::open(file)?, D::new(), vec![0; 64 << 10]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hash.finalize())),
            n => hash.update(buffer.get(..n).unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;

    #[test]
    fn verifies_all_algorithms() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "abc").unwrap();
        for (algorithm, prefix) in [
            (Algorithm::Md5, "900150983cd24fb0"),
            (Algorithm::Sha1, "a9993e364706816a"),
            (Algorithm::Sha256, "ba7816bf8f01cfea"),
            (Algorithm::Sha512, "ddaf35a193617aba"),
        ] {
            let Err(FetchError::Checksum { actual, .. }) = verify(file.path(), algorithm, "") else { panic!("{algorithm:?}") };
            assert!(actual.starts_with(prefix), "{actual}");
            verify(file.path(), algorithm, &actual).unwrap();
        }
    }
}
