//! Extraction tests with valid and malicious archives.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]
use super::*;
use bzip2::read::BzEncoder;
use std::process::Command;

const LIMITS: Limits = Limits {
    http_read_timeout: std::time::Duration::ZERO,
    s3_timeout: std::time::Duration::ZERO,
    git_timeout: std::time::Duration::ZERO,
    http_max_size: 0,
    decompression_file_count_limit: 8,
    decompression_size_limit: 10_000,
};

/// Builds a raw tar entry, including ones that no well-behaved tool would write.
fn entry(name: &str, kind: u8, link: &str, content: &[u8]) -> Vec<u8> {
    let mut header = [0u8; 512];
    let mut put = |at: usize, text: &[u8]| header[at..at + text.len()].copy_from_slice(text);
    put(0, name.as_bytes());
    put(100, b"0000755\0");
    put(108, b"0000000\0");
    put(116, b"0000000\0");
    put(124, format!("{:011o}\0", content.len()).as_bytes());
    put(136, b"00000000000\0");
    put(148, b"        ");
    put(156, &[kind]);
    put(157, link.as_bytes());
    put(257, b"ustar\x0000");
    let sum: u32 = header.iter().map(|b| u32::from(*b)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    let mut all = header.to_vec();
    all.extend_from_slice(content);
    all.resize(all.len().div_ceil(512) * 512, 0);
    all
}

fn extract(archive: &[u8], archive_format: ArchiveFormat) -> (tempfile::TempDir, Result<(), String>) {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("packed"), archive).unwrap();
    let result = unpack(&dir.path().join("packed"), archive_format, &dir.path().join("tree"), &LIMITS).map_err(|e| e.to_string());
    (dir, result)
}

fn tar(entries: &[Vec<u8>]) -> (tempfile::TempDir, Result<(), String>) {
    extract(&[entries.concat(), vec![0; 1024]].concat(), ArchiveFormat::Tar(Compression::None))
}

#[test]
fn malicious_archives_cannot_escape_the_destination() {
    let outside = tempfile::tempdir().unwrap();
    let target = outside.path().to_str().unwrap();
    let refused = |entries: &[Vec<u8>]| {
        let (dir, result) = tar(entries);
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "only the archive and its tree");
        result.unwrap_err()
    };
    assert!(refused(&[entry("../x", b'0', "", b"x")]).contains("escapes"));
    assert!(refused(&[entry("a/../../x", b'0', "", b"x")]).contains("escapes"));
    // The symlink collides with the directory that was created for the file.
    assert!(refused(&[entry("a", b'2', target, b""), entry("a/x", b'0', "", b"x")]).contains("a: File exists"));
    assert!(refused(&[entry("a", b'1', "/etc/passwd", b"")]).contains("No such file"));
    assert!(refused(&[entry("a", b'0', "", &[0; 10_001])]).contains("decompression_size_limit"));
    let many: Vec<Vec<u8>> = (0..9).map(|n| entry(&n.to_string(), b'0', "", b"")).collect();
    assert!(refused(&many).contains("more than 8 files"));
    assert!(tar(&many[..8]).1.is_ok());
    assert!(tar(&[entry("a", b'0', "", &[0; 10_000])]).1.is_ok());
    assert!(refused(&[b"no archive".repeat(60)]).contains("unpack: "));
}

#[test]
fn absolute_paths_are_confined_and_devices_skipped() {
    let (dir, result) =
        tar(&[entry("/etc/x", b'0', "", b"x"), entry("dev", b'3', "", b""), entry("pipe", b'6', "", b""), entry("l", b'2', "etc/x", b"")]);
    result.unwrap();
    let tree = dir.path().join("tree");
    assert_eq!(fs::read_to_string(tree.join("l")).unwrap(), "x");
    assert!(!tree.join("dev").exists() && !tree.join("pipe").exists());
}

#[test]
fn all_formats_are_unpacked() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("d")).unwrap();
    fs::write(dir.path().join("d/file"), "content").unwrap();
    symlink("file", dir.path().join("d/link")).unwrap();
    let run =
        |script: &str| assert!(Command::new("sh").args(["-c", script]).current_dir(dir.path()).status().unwrap().success(), "{script}");
    run("tar cf a.tar d && gzip -k a.tar && xz -k a.tar && zstd -q a.tar && zip -qry a.zip d && gzip -k d/file && mv d/file.gz .");
    let mut bzip2 = Vec::new();
    BzEncoder::new(File::open(dir.path().join("a.tar")).unwrap(), bzip2::Compression::fast()).read_to_end(&mut bzip2).unwrap();
    fs::write(dir.path().join("a.tar.bz2"), bzip2).unwrap();
    for (name, archive_format) in [
        ("a.tar", ArchiveFormat::Tar(Compression::None)),
        ("a.tar.bz2", ArchiveFormat::Tar(Compression::Bzip2)),
        ("a.tar.gz", ArchiveFormat::Tar(Compression::Gzip)),
        ("a.tar.xz", ArchiveFormat::Tar(Compression::Xz)),
        ("a.tar.zst", ArchiveFormat::Tar(Compression::Zstd)),
        ("a.zip", ArchiveFormat::Zip),
    ] {
        let archive = fs::read(dir.path().join(name)).unwrap();
        let (output, result) = extract(&archive, archive_format);
        result.unwrap();
        assert_eq!(fs::read_to_string(output.path().join("tree/d/link")).unwrap(), "content", "{name}");
        // Cut the plain tar inside the file's data, because its second half is only zero padding.
        let half = if name == "a.tar" { 1027 } else { archive.len() / 2 };
        let (_output, result) = extract(&archive[..half], archive_format);
        assert!(result.is_err(), "half of {name}");
    }
    let (output, result) = extract(&fs::read(dir.path().join("file.gz")).unwrap(), ArchiveFormat::Single(Compression::Gzip));
    result.unwrap();
    assert_eq!(fs::read_to_string(output.path().join("tree")).unwrap(), "content");
}
