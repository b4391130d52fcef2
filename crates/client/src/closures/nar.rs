//! Unpacks a Nix archive (NAR). The input is untrusted: every file is created anew, in a directory that this archive has just created, so
//! no name or link can lead elsewhere.

use nix::sys::{
    stat::{UtimensatFlags, utimensat},
    time::TimeSpec,
};
use std::{
    ffi::OsStr,
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::{
        ffi::OsStrExt,
        fs::{PermissionsExt, symlink},
    },
    path::Path,
};

/// Maximum nesting of directories.
const MAX_DEPTH: usize = 64;
/// Maximum length of a file name or link target.
const MAX_STRING_BYTES: u64 = 4_096;

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid Nix archive: {reason}"))
}

/// Creates `path` from the archive, with the modes and times of the Nix store. Reads `input` to its end.
pub(super) fn unpack(input: impl Read, path: &Path) -> io::Result<()> {
    let mut nar = Nar(input);
    nar.expect(&["nix-archive-1"])?;
    nar.node(path, 0)?;
    if nar.0.read(&mut [0])? == 0 { Ok(()) } else { Err(invalid("data after its end")) }
}

struct Nar<R>(R);

impl<R: Read> Nar<R> {
    /// Copies one string, which is stored as its length, its bytes and padding to a multiple of eight.
    fn copy_string(&mut self, max_bytes: u64, output: &mut impl io::Write) -> io::Result<()> {
        let mut length = [0; 8];
        self.0.read_exact(&mut length)?;
        let length = Some(u64::from_le_bytes(length)).filter(|length| *length <= max_bytes).ok_or_else(|| invalid("a name is too long"))?;
        let padding = length.wrapping_neg() % 8;
        let read = (io::copy(&mut self.0.by_ref().take(length), output)?, io::copy(&mut self.0.by_ref().take(padding), &mut io::sink())?);
        if read == (length, padding) { Ok(()) } else { Err(invalid("it is truncated")) }
    }

    fn string(&mut self) -> io::Result<Vec<u8>> {
        let mut string = Vec::new();
        self.copy_string(MAX_STRING_BYTES, &mut string).map(|()| string)
    }

    fn expect(&mut self, words: &[&str]) -> io::Result<()> {
        words
            .iter()
            .try_for_each(|word| if self.string()? == word.as_bytes() { Ok(()) } else { Err(invalid(&format!("{word:?} is missing"))) })
    }

    fn node(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        self.expect(&["(", "type"])?;
        match self.string()?.as_slice() {
            b"regular" => self.file(path)?,
            b"symlink" => {
                self.expect(&["target"])?;
                symlink(OsStr::from_bytes(&self.string()?), path)?;
                self.expect(&[")"])?;
            }
            b"directory" if depth < MAX_DEPTH => self.directory(path, depth)?,
            b"directory" => return Err(invalid("directories are nested too deeply")),
            _ => return Err(invalid("unknown file type")),
        }
        let time = TimeSpec::new(1, 0);
        Ok(utimensat(nix::fcntl::AT_FDCWD, path, &time, &time, UtimensatFlags::NoFollowSymlink)?)
    }

    fn file(&mut self, path: &Path) -> io::Result<()> {
        let mode = match self.string()?.as_slice() {
            b"contents" => 0o444,
            b"executable" => self.expect(&["", "contents"]).map(|()| 0o555)?,
            _ => return Err(invalid("a file has no contents")),
        };
        let mut file = File::create_new(path)?;
        self.copy_string(u64::MAX, &mut file)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        self.expect(&[")"])
    }

    fn directory(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        fs::create_dir(path)?;
        loop {
            match self.string()?.as_slice() {
                b"entry" => self.expect(&["(", "name"])?,
                // The owner may write, so that the agent can remove the directory. Tasks get a read-only mount.
                b")" => return fs::set_permissions(path, Permissions::from_mode(0o755)),
                _ => return Err(invalid("unknown directory entry")),
            }
            let name = self.string()?;
            if matches!(name.as_slice(), b"" | b"." | b"..") || name.contains(&b'/') {
                return Err(invalid("a file name is not allowed"));
            }
            self.expect(&["node"])?;
            self.node(&path.join(OsStr::from_bytes(&name)), depth + 1)?;
            self.expect(&[")"])?;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::MetadataExt;

    fn encode(words: &str) -> Vec<u8> {
        let encode = |word: &str| [&(word.len() as u64).to_le_bytes(), word.as_bytes(), &vec![0; word.len().wrapping_neg() % 8]].concat();
        format!("nix-archive-1 {words}").split(' ').flat_map(encode).collect()
    }

    fn directory(entries: &[(&str, &str)]) -> String {
        entries.iter().fold("( type directory".to_owned(), |text, (name, node)| format!("{text} entry ( name {name} node {node} )")) + " )"
    }

    const FILE: &str = "( type regular contents hello )";

    #[test]
    fn files_get_the_modes_and_times_of_the_store() {
        let dir = tempfile::tempdir().unwrap();
        let nar =
            encode(&directory(&[("a", FILE), ("b", "( type regular executable  contents x )"), ("c", "( type symlink target /etc )")]));
        unpack(nar.as_slice(), &dir.path().join("out")).unwrap();
        let stat = |name: &str| dir.path().join("out").join(name).symlink_metadata().map(|m| (m.mode(), m.mtime(), m.len())).unwrap();
        assert_eq!([stat("a"), stat("b"), stat("c")], [(0o100_444, 1, 5), (0o100_555, 1, 1), (0o120_777, 1, 4)]);
        for length in 0..nar.len() {
            assert!(unpack(nar.get(..length).unwrap(), &dir.path().join(length.to_string())).is_err(), "truncated to {length}");
        }
    }

    #[test]
    fn nothing_is_written_outside() {
        let outside = tempfile::tempdir().unwrap();
        let link = |name: &str| format!("( type symlink target {} )", outside.path().join(name).display());
        let nested = (0..=MAX_DEPTH).fold(FILE.to_owned(), |node, _| directory(&[("d", &node)]));
        for archive in [
            directory(&[("a", &link("")), ("a", &directory(&[("x", FILE)]))]),
            directory(&[("a", &link("x")), ("a", FILE)]),
            directory(&[("a", &link("")), ("a/x", FILE)]),
            directory(&[("..", &directory(&[("x", FILE)]))]),
            directory(&[(outside.path().join("x").to_str().unwrap(), FILE)]),
            format!("{FILE} more"),
            nested,
        ] {
            let dir = tempfile::tempdir().unwrap();
            assert!(unpack(encode(&archive).as_slice(), &dir.path().join("out")).is_err(), "{archive}");
            assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0, "{archive}");
        }
    }
}
