//! File checksum verification.

use crate::error::FetchError;
use floe_model::artifact::Algorithm;
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest, Sha256, Sha512};
use std::{fs::File, io::Read, path::Path};

/// Fails unless the file's digest equals `expected`, which must be lower-case hex.
pub(crate) fn check(file: &Path, algorithm: Algorithm, wanted: &str) -> Result<(), FetchError> {
    let found = match algorithm {
        Algorithm::Md5 => of::<Md5>(file),
        Algorithm::Sha1 => of::<Sha1>(file),
        Algorithm::Sha256 => of::<Sha256>(file),
        Algorithm::Sha512 => of::<Sha512>(file),
    };
    let found = found.map_err(FetchError::io("read the download"))?;
    if found == wanted { Ok(()) } else { Err(FetchError::Checksum { algorithm: algorithm.name(), found, wanted: wanted.to_owned() }) }
}

fn of<D: Digest>(file: &Path) -> std::io::Result<String> {
    let (mut file, mut hash, mut piece) = (File::open(file)?, D::new(), vec![0; 64 << 10]);
    loop {
        match file.read(&mut piece)? {
            0 => return Ok(hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()),
            n => hash.update(piece.get(..n).unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;

    #[test]
    fn all_algorithms() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "abc").unwrap();
        for (algorithm, begins) in [
            (Algorithm::Md5, "900150983cd24fb0"),
            (Algorithm::Sha1, "a9993e364706816a"),
            (Algorithm::Sha256, "ba7816bf8f01cfea"),
            (Algorithm::Sha512, "ddaf35a193617aba"),
        ] {
            let Err(FetchError::Checksum { found, .. }) = check(file.path(), algorithm, "") else { panic!("{algorithm:?}") };
            assert!(found.starts_with(begins), "{found}");
            check(file.path(), algorithm, &found).unwrap();
        }
    }
}
