//! Tests with valid and malicious layers. They need root: whiteouts are device nodes, and opaque directories have an attribute that only
//! root may set.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;
use crate::limits::{MAX_EXTENSION_BYTES, MAX_UNPACKED_BYTES};
use proptest::prelude::*;
use std::{
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt},
};
use tar::{Builder, Header};

/// Builds a layer archive.
struct Layer(Builder<Vec<u8>>);

impl Layer {
    fn new() -> Self {
        Self(Builder::new(Vec::new()))
    }

    /// Writes the path into the header verbatim, because the tar crate would refuse malicious paths.
    fn add(mut self, kind: EntryType, path: &str, link: &str, content: &[u8], change: impl FnOnce(&mut Header)) -> Self {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(if kind.is_dir() { 0o755 } else { 0o644 });
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(1_000_000);
        header.set_size(content.len() as u64);
        header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_gnu_mut().unwrap().linkname[..link.len()].copy_from_slice(link.as_bytes());
        change(&mut header);
        header.set_cksum();
        self.0.append(&header, content).unwrap();
        self
    }
    fn file(self, path: &str, content: &str) -> Self {
        self.add(EntryType::Regular, path, "", content.as_bytes(), |_| {})
    }
    fn dir(self, path: &str, mode: u32, uid: u64) -> Self {
        self.add(EntryType::Directory, path, "", b"", |h| {
            h.set_mode(mode);
            h.set_uid(uid);
        })
    }
    fn link(self, kind: EntryType, path: &str, to: &str) -> Self {
        self.add(kind, path, to, b"", |_| {})
    }
    fn bytes(self) -> Vec<u8> {
        self.0.into_inner().unwrap()
    }
}

/// A stack of unpacked layers, next to a `victim` file that must stay untouched.
struct Stack {
    dir: tempfile::TempDir,
    layers: Vec<PathBuf>,
}

impl Stack {
    fn new() -> Self {
        // Use tmpfs for speed, because each layer is synced when it is unpacked.
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        fs::write(dir.path().join("victim"), "untouched").unwrap();
        Self { dir, layers: Vec::new() }
    }

    fn unpack_bytes(&mut self, bytes: &[u8], format: LayerFormat, diff_id: Digest, budget: u64) -> Result<u64, LayerError> {
        let into = self.dir.path().join(format!("layer{}", self.layers.len()));
        fs::create_dir(&into).unwrap();
        let stop = CancellationToken::new();
        let options = UnpackOptions {
            dest: &into,
            lowers: &self.layers,
            format,
            diff_id,
            blob_digest: Some(Digest::of(bytes)),
            budget,
            keep_setuid: false,
            stop: &stop,
        };
        let outcome = unpack(bytes, &options);
        self.layers.push(into);
        assert_eq!(fs::read_to_string(self.dir.path().join("victim")).unwrap(), "untouched");
        outcome
    }

    fn push(&mut self, layer: Layer) -> Result<u64, LayerError> {
        let bytes = layer.bytes();
        self.unpack_bytes(&bytes, LayerFormat::Plain, Digest::of(&bytes), MAX_UNPACKED_BYTES)
    }

    fn error_of(layer: Layer) -> String {
        Self::new().push(layer).unwrap_err().to_string()
    }

    fn top(&self, path: &str) -> PathBuf {
        self.layers.last().unwrap().join(path)
    }

    fn is_whiteout(&self, path: &str) -> bool {
        fs::symlink_metadata(self.top(path)).is_ok_and(|m| m.file_type().is_char_device() && m.rdev() == 0)
    }

    fn is_opaque(&self, path: &str) -> bool {
        let mut value = [0u8; 8];
        rustix::fs::getxattr(self.top(path), "trusted.overlay.opaque", &mut value[..]).is_ok_and(|n| value[..n] == *b"y")
    }
}

#[test]
fn valid_layer_is_unpacked_faithfully() {
    let mut stack = Stack::new();
    let layer = Layer::new()
        .dir("./", 0o755, 0)
        .dir("tmp/", 0o1777, 0)
        .dir("mail", 0o2775, 8)
        .add(EntryType::Regular, "bin/su", "", b"su", |h| h.set_mode(0o4755))
        .add(EntryType::Regular, "home/me", "", b"me", |h| h.set_uid(1000))
        .add(EntryType::Regular, "home/far", "", b"me", |h| h.set_uid(1_000_000))
        .link(EntryType::Symlink, "lib", "usr/lib")
        .link(EntryType::Link, "bin/sudo", "/bin/su")
        .add(EntryType::Fifo, "pipe", "", b"", |_| {})
        .add(EntryType::Char, "dev/mem", "", b"", |h| h.set_device_major(1).unwrap());
    stack.push(layer).unwrap();
    let metadata = |path: &str| fs::symlink_metadata(stack.top(path)).unwrap();
    let mode = |path: &str| metadata(path).permissions().mode() & 0o7777;
    assert_eq!((mode("tmp"), mode("mail"), metadata("mail").uid()), (0o1777, 0o2775, 8));
    assert_eq!((mode("bin/su"), metadata("bin/su").mtime(), metadata("bin/su").nlink()), (0o755, 1_000_000, 2));
    assert_eq!((metadata("home/me").uid(), metadata("home/far").uid()), (1000, 1_000_000));
    assert_eq!(fs::read_link(stack.top("lib")).unwrap(), Path::new("usr/lib"));
    assert_eq!(fs::read_to_string(stack.top("bin/sudo")).unwrap(), "su");
    assert!(metadata("pipe").file_type().is_fifo() && !stack.top("dev/mem").exists());
}

#[test]
fn gnu_and_pax_long_names_are_read_up_to_the_limit() {
    let name = format!("{}/{}", "d".repeat(200), "f".repeat(200));
    let gnu = Layer::new().add(EntryType::GNULongName, "././@LongLink", "", format!("{name}\0").as_bytes(), |_| {}).file("short", "gnu");
    let record = |key: &str, value: &str| {
        let rest = format!(" {key}={value}\n");
        let mut length = rest.len() + 1;
        while length != rest.len() + length.to_string().len() {
            length = rest.len() + length.to_string().len();
        }
        format!("{length}{rest}")
    };
    let pax = |content: &str| Layer::new().add(EntryType::XHeader, "pax", "", content.as_bytes(), |_| {});
    let named = record("path", &name) + &record("SCHILY.xattr.trusted.overlay.opaque", "y") + &record("uid", "7");
    for layer in [gnu, pax(&named).file("short", "pax")] {
        let mut stack = Stack::new();
        stack.push(layer).unwrap();
        assert!(stack.top(&name).is_file());
    }
    let large = vec![b'x'; usize::try_from(MAX_EXTENSION_BYTES).unwrap() + 1];
    assert!(Stack::error_of(Layer::new().add(EntryType::GNULongName, "x", "", &large, |_| {})).contains("at most 1048576"));
    assert!(Stack::error_of(pax(&record("size", "5")).file("x", "y")).contains("size"));
    assert!(Stack::error_of(pax(&record("GNU.sparse.major", "1")).file("x", "y")).contains("sparse"));
    assert!(Stack::error_of(pax(&record("path", "../victim")).file("x", "y")).contains(".."));
}

#[test]
fn pax_records_are_split_by_length() {
    let pax = |records: &[u8]| Layer::new().add(EntryType::XHeader, "pax", "", records, |_| {}).file("short", "x");
    let mut stack = Stack::new();
    // The capability value contains a newline: cap_dac_override and cap_fowner together are the byte 0x0a.
    stack.push(pax(b"42 SCHILY.xattr.security.capability=\x01\0\0\x02\n\n12 path=a\nb\n")).unwrap();
    assert!(stack.top("a\nb").is_file());
    for malformed in ["0 a=b\n", "5 a=b\n", "7 a=b\n", "6 abc\n", "x a=b\n", "6 a=b\n1", "99999999999999999999 a=b\n"] {
        assert!(Stack::error_of(pax(malformed.as_bytes())).contains("damaged"), "{malformed:?}");
    }
}

#[test]
fn a_file_of_8_gib_has_its_size_in_the_extended_header() {
    let head = Layer::new().add(EntryType::XHeader, "pax", "", b"19 size=8589934592\n", |_| {}).file("model", "").bytes();
    let tail = Layer::new().file("next", "x").bytes();
    let archive = head[..1536].chain(File::open("/dev/zero").unwrap().take(8 << 30)).chain(&*tail);
    let (mut seen, mut buffer) = (Vec::new(), vec![0; 1 << 20]);
    let read = tarball::for_each(archive, |item| {
        while item.content.read(&mut buffer).unwrap() > 0 {}
        seen.push((item.path, item.offset, item.size));
        Ok(())
    });
    read.unwrap();
    assert_eq!(seen, [(b"model".to_vec(), 1536, 8 << 30), (b"next".to_vec(), (8 << 30) + 2048, 1)]);
}

#[test]
fn whiteouts_become_overlayfs_markers() {
    let mut stack = Stack::new();
    stack.push(Layer::new().file("a/one", "1").file("a/two", "2").file("b/x", "x").file("c/y", "y").file("gone/z", "z")).unwrap();
    let layer = Layer::new()
        .file("a/.wh.one", "")
        .file("b/.wh..wh..opq", "")
        .file("b/new", "n")
        .file("c/new", "n")
        .file(".wh.c", "")
        .file(".wh.gone", "")
        .file("gone/back", "b")
        .file(".wh..wh.aufs", "");
    stack.push(layer).unwrap();
    assert!(stack.is_whiteout("a/one") && !stack.top("a/two").exists());
    assert!(stack.is_opaque("b") && stack.top("b/new").is_file());
    // The layer's own entries stay: whiteouts only apply to lower layers.
    assert!(stack.is_opaque("c") && stack.top("c/new").is_file());
    assert!(stack.is_opaque("gone") && stack.top("gone/back").is_file());
    assert!(!stack.is_opaque("a") && !stack.top(".wh..wh.aufs").exists());
}

#[test]
fn an_opaque_root_hides_everything_by_name() {
    let mut stack = Stack::new();
    stack.push(Layer::new().file("a", "1").file("b/c", "2")).unwrap();
    stack.push(Layer::new().file("b/d", "3").file(".wh..wh..opq", "")).unwrap();
    assert!(stack.is_whiteout("a") && stack.is_opaque("b") && stack.top("b/d").is_file());
}

#[test]
fn implicit_dirs_inherit_from_lower_layers() {
    let mut stack = Stack::new();
    let base =
        Layer::new().dir("tmp", 0o1777, 0).dir("home/me", 0o700, 1000).dir("usr/lib", 0o755, 0).link(EntryType::Symlink, "lib", "/usr/lib");
    stack.push(base).unwrap();
    stack.push(Layer::new().file("tmp/x", "x").file("home/me/x", "x").file("lib/deep/x", "x")).unwrap();
    let metadata = |path: &str| fs::symlink_metadata(stack.top(path)).unwrap();
    assert_eq!(metadata("tmp").permissions().mode() & 0o7777, 0o1777);
    assert_eq!((metadata("home/me").uid(), metadata("home/me").permissions().mode() & 0o7777), (1000, 0o700));
    assert!(stack.top("usr/lib/deep/x").is_file() && !stack.top("lib").exists());
}

#[test]
fn links_cannot_escape_the_layer() {
    // Each case tries to overwrite the `victim` file next to the layer.
    for target in ["../victim", "/../../victim", "../../../../../../../tmp"] {
        let mut stack = Stack::new();
        let through =
            Layer::new().link(EntryType::Symlink, "out", "..").link(EntryType::Symlink, "file", target).file("out/victim", "changed");
        stack.push(through).unwrap();
        // `..` at the root resolves to the root, so the write stays inside the layer.
        assert_eq!(fs::read_to_string(stack.top("victim")).unwrap(), "changed");
        stack.push(Layer::new().link(EntryType::Symlink, "file", target).file("file", "changed")).unwrap();
        assert!(fs::symlink_metadata(stack.top("file")).unwrap().is_file(), "the link is replaced, not followed");
    }
    assert!(Stack::error_of(Layer::new().file("../victim", "changed")).contains(".."));
    assert!(Stack::error_of(Layer::new().link(EntryType::Link, "x", "../victim")).contains(".."));
    assert!(Stack::error_of(Layer::new().link(EntryType::Link, "x", "absent")).contains("not a file in the same layer"));
    assert!(
        Stack::error_of(Layer::new().link(EntryType::Symlink, "a", "b").link(EntryType::Symlink, "b", "a").file("a/x", ""))
            .contains("links")
    );
    assert!(Stack::error_of(Layer::new().file("a", "").file("a/b", "")).contains("not a directory"));
    let own = Layer::new().link(EntryType::Symlink, "self", "..").link(EntryType::Link, "x", "self/victim");
    assert!(Stack::error_of(own).contains("not a file in the same layer"));
    // An absolute path starts at the image's root.
    let mut stack = Stack::new();
    stack.push(Layer::new().file("/etc/passwd", "root")).unwrap();
    assert!(stack.top("etc/passwd").is_file());
}

#[test]
fn later_entry_replaces_earlier_one() {
    let mut stack = Stack::new();
    let layer = Layer::new()
        .file("a/b/c", "1")
        .link(EntryType::Symlink, "a", "z")
        .file("z/y", "2")
        .file("f", "old")
        .file("f", "new")
        .dir("f2", 0o700, 0);
    stack.push(layer.file("f2", "file")).unwrap();
    assert_eq!(fs::read_link(stack.top("a")).unwrap(), Path::new("z"));
    assert_eq!(
        (fs::read_to_string(stack.top("f")).unwrap(), fs::read_to_string(stack.top("f2")).unwrap()),
        ("new".to_owned(), "file".to_owned())
    );
}

#[test]
fn bombs_and_corruption_are_reported() {
    let layer = || Layer::new().file("a", "0123456789").bytes();
    let digest = Digest::of(&layer());
    let unpack =
        |bytes: &[u8], digest, budget| Stack::new().unpack_bytes(bytes, LayerFormat::Plain, digest, budget).map_err(|e| e.to_string());
    // The size covers the entry, its content and the data after the end marker.
    let needed = unpack(&layer(), digest, 1 << 20).unwrap();
    assert_eq!(unpack(&layer(), digest, needed), Ok(needed));
    assert!(unpack(&layer(), digest, needed - 1).unwrap_err().contains("bomb"));
    assert!(unpack(&layer(), digest, ENTRY_BYTES + 9).unwrap_err().contains("bomb"));
    assert!(unpack(&layer(), Digest::of(b""), 1 << 20).unwrap_err().contains("instead of"));
    // The content is required; the padding and the end marker are optional.
    assert!(unpack(&layer()[..521], Digest::of(&layer()[..521]), 1 << 20).unwrap_err().contains("damaged"));
    assert!(unpack(&layer()[..522], Digest::of(&layer()[..522]), 1 << 20).is_ok());
    assert!(unpack(b"no archive", Digest::of(b"no archive"), 1 << 20).is_err());
    let zeros = {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        std::io::copy(&mut std::io::repeat(0).take(8 << 20), &mut gzip).unwrap();
        gzip.finish().unwrap()
    };
    let outcome = Stack::new().unpack_bytes(&zeros, LayerFormat::Gzip, Digest::of(b""), 1 << 20);
    assert!(outcome.unwrap_err().to_string().contains("bomb"), "data after the end marker counts against the budget");
}

#[test]
fn cancellation_stops_unpacking() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = Layer::new().file("a", "b").bytes();
    let stop = CancellationToken::new();
    stop.cancel();
    let options = UnpackOptions {
        dest: dir.path(),
        lowers: &[],
        format: LayerFormat::Plain,
        diff_id: Digest::of(&bytes),
        blob_digest: None,
        budget: 1 << 20,
        keep_setuid: false,
        stop: &stop,
    };
    assert!(matches!(unpack(bytes.as_slice(), &options), Err(LayerError::Cancelled)));
}

#[test]
fn entry_count_is_limited() {
    let layer = Layer::new().file("a", "").file("b", "").file("c", "").bytes();
    assert!(tarball::for_each_up_to(3, &*layer, |_| Ok(())).is_ok());
    assert!(matches!(tarball::for_each_up_to(2, &*layer, |_| Ok(())), Err(LayerError::TooManyEntries)));
}

/// Paths made of few distinct names, so that entries and links collide.
fn path() -> impl Strategy<Value = String> {
    let name = prop_oneof![8 => "[ab]", 2 => Just("..".to_owned()), 1 => Just(String::new()), 1 => Just(".wh.a".to_owned()),
        1 => Just(".wh..wh..opq".to_owned()), 1 => Just("victim".to_owned())];
    proptest::collection::vec(name, 1..5).prop_map(|names| names.join("/"))
}

fn layer() -> impl Strategy<Value = Vec<u8>> {
    let kinds = vec![EntryType::Regular, EntryType::Directory, EntryType::Symlink, EntryType::Link, EntryType::Fifo, EntryType::Block];
    let entry = (proptest::sample::select(kinds), path(), path());
    proptest::collection::vec(entry, 1..12).prop_map(|entries| {
        let add = |layer: Layer, (kind, path, link): (EntryType, String, String)| match kind {
            EntryType::Regular => layer.file(&path, "changed"),
            kind => layer.link(kind, &path, &link),
        };
        entries.into_iter().fold(Layer::new(), add).bytes()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]
    #[test]
    fn no_generated_layer_escapes_its_dir(layers in proptest::collection::vec(layer(), 1..3), cut in 0usize..4_096) {
        let mut stack = Stack::new();
        for bytes in &layers {
            // Some archives are truncated. Each is unpacked on top of the previous results, even of rejected layers.
            let bytes = &bytes[..bytes.len() - cut.saturating_sub(2_048).min(bytes.len())];
            drop(stack.unpack_bytes(bytes, LayerFormat::Plain, Digest::of(bytes), 1 << 20));
        }
        prop_assert_eq!(fs::read_dir(stack.dir.path()).unwrap().count(), 1 + layers.len());
    }
}
