//! Parses an artifact's `source` and `options`, in the go-getter syntax that Nomad uses.
//!
//! Servers parse them at job registration if they contain no `${...}`; the node parses them again after interpolation.

use crate::{StringMap, report::quoted};
use percent_encoding::percent_decode_str;

/// Maximum length of a source after interpolation, in bytes.
pub const MAX_SOURCE_BYTES: usize = 8 << 10;

/// The protocol used to fetch an artifact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Getter {
    /// An HTTP or HTTPS download.
    Http,
    /// An object in an S3-compatible store.
    S3,
    /// A Git repository.
    Git,
    /// A local file on the node.
    File,
}

/// A parsed artifact source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The protocol used to fetch the artifact.
    pub getter: Getter,
    /// A URL or file path, without the options that floe handles itself.
    pub address: String,
    /// The subdirectory to take from the repository or archive; empty for all of it.
    pub subdir: String,
    /// The options that floe handles itself, by name.
    pub options: StringMap,
}

/// An unusable artifact source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// Valid in Nomad, but not supported by floe yet.
    #[error("not supported yet: {what}: {remedy}")]
    Unsupported {
        /// The unsupported feature.
        what: String,
        /// What to do instead.
        remedy: &'static str,
    },
    /// The source is invalid.
    #[error("{0}")]
    Invalid(String),
}

fn unsupported(what: impl Into<String>, remedy: &'static str) -> SourceError {
    SourceError::Unsupported { what: what.into(), remedy }
}

fn invalid(reason: impl Into<String>) -> SourceError {
    SourceError::Invalid(reason.into())
}

/// Git hosts whose repositories may be written without a scheme.
const GIT_HOSTS: [&str; 3] = ["github.com/", "gitlab.com/", "bitbucket.org/"];

/// The URL prefix of `gcs::` sources, and the prefix that objects are downloaded from, anonymously or with a token.
const GCS_API: &str = "https://www.googleapis.com/storage/v1/";
const GCS_OBJECTS: &str = "https://storage.googleapis.com/";

impl Getter {
    /// The options that floe handles for this getter. Any others stay in the URL.
    fn options(self) -> &'static [&'static str] {
        match self {
            Getter::Http | Getter::File => &["archive", "checksum", "filename"],
            Getter::S3 => &["archive", "checksum", "filename", "region", "aws_access_key_id", "aws_access_key_secret", "aws_access_token"],
            Getter::Git => &["ref", "depth", "sshkey"],
        }
    }
}

/// Parses a source. `options` take precedence over query parameters in the URL.
///
/// # Errors
/// If the source is invalid or not supported yet.
pub fn parse(source: &str, options: &StringMap) -> Result<Source, SourceError> {
    if source.len() > MAX_SOURCE_BYTES {
        return Err(invalid(format!("the source has {} bytes, and at most {MAX_SOURCE_BYTES} are allowed", source.len())));
    }
    if source.chars().any(|c| c.is_control() || c == ' ') {
        return Err(invalid("the source contains a space or a control character; write %20 for a space"));
    }
    let (getter, address) = getter(source)?;
    let (location, query) = address.split_once('?').unwrap_or((&address, ""));
    let (location, subdir) = split_subdir(location);
    let mut query_pairs = Vec::new();
    let mut handled = StringMap::new();
    let decoded = |text: &str| percent_decode_str(&text.replace('+', "%20")).decode_utf8_lossy().into_owned();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if options.contains_key(name) {
            continue;
        }
        match getter.options().contains(&name) {
            // Base64 keys contain plus signs, which users may leave unescaped.
            true if name == "sshkey" => _ = handled.insert(name.to_owned(), percent_decode_str(value).decode_utf8_lossy().into_owned()),
            true => _ = handled.insert(name.to_owned(), decoded(value)),
            false => query_pairs.push(pair.to_owned()),
        }
    }
    for (name, value) in options {
        match getter.options().contains(&name.as_str()) {
            true => _ = handled.insert(name.clone(), value.clone()),
            false if getter == Getter::Http => query_pairs.push(format!("{}={}", percent_encode(name), percent_encode(value))),
            false => return Err(unknown_option(getter, name)),
        }
    }
    if let Some(name) = query_pairs.iter().map(|pair| pair.split('=').next().unwrap_or_default()).find(|_| getter != Getter::Http) {
        return Err(unknown_option(getter, name));
    }
    let separator = if query_pairs.is_empty() { "" } else { "?" };
    let address = format!("{location}{separator}{}", query_pairs.join("&"));
    let source = Source { getter, address, subdir: subdir.to_owned(), options: handled };
    source.check()?;
    Ok(source)
}

fn percent_encode(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

fn unknown_option(getter: Getter, name: &str) -> SourceError {
    let remedy = match (getter, name) {
        (Getter::Git, "checksum") => "a repository has none; name the commit as ref",
        (Getter::S3, "aws_profile") => "set the access keys directly",
        _ => "remove it",
    };
    unsupported(format!("option {}", quoted(name)), remedy)
}

/// Removes user names and passwords from the URLs in `text`.
pub fn strip_credentials(text: &str) -> String {
    let mut parts = text.split("://");
    let mut stripped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|c: char| c == '/' || c.is_whitespace()).unwrap_or(part.len());
        let user = part.get(..end).and_then(|host| host.rfind('@')).map_or(0, |at| at + 1);
        stripped.push_str("://");
        stripped.push_str(part.get(user..).unwrap_or_default());
    }
    stripped
}

/// Detects the getter of a source, and normalizes its address.
fn getter(source: &str) -> Result<(Getter, String), SourceError> {
    let forced = source.split_once("::").filter(|(name, _)| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric()));
    let (name, rest) = forced.map_or((None, source), |(name, rest)| (Some(name), rest));
    let scheme = rest.split_once("://").map(|(scheme, _)| scheme);
    let unchanged = |getter| Ok((getter, rest.to_owned()));
    match (name, scheme) {
        (None | Some("http" | "https"), Some("http" | "https")) => unchanged(Getter::Http),
        (Some("s3"), Some("http" | "https")) => unchanged(Getter::S3),
        (None | Some("git"), Some("git" | "ssh")) | (Some("git"), Some("http" | "https")) => unchanged(Getter::Git),
        (None | Some("file"), Some("file")) => Ok((Getter::File, rest.trim_start_matches("file://").to_owned())),
        (None | Some("file"), None) if rest.starts_with('/') => unchanged(Getter::File),
        (None | Some("git"), None) if GIT_HOSTS.iter().any(|forge| rest.starts_with(forge)) => Ok((Getter::Git, repo_url(rest))),
        (None | Some("git"), None) if rest.starts_with("git@") => match rest.split_once(':') {
            Some((host, path)) => Ok((Getter::Git, format!("ssh://{host}/{path}"))),
            None => Err(invalid("a source such as git@host:path/of/repository.git needs the colon")),
        },
        (Some("gcs"), Some("https")) => match rest.strip_prefix(GCS_API).filter(|object| object.contains('/')) {
            Some(object) => Ok((Getter::Http, format!("{GCS_OBJECTS}{object}"))),
            None => Err(invalid(format!("a source of Google Cloud Storage is written gcs::{GCS_API}BUCKET/OBJECT"))),
        },
        (Some("hg"), _) | (None, Some("hg")) => Err(unsupported("source hg::", "serve the files over https, s3 or git")),
        _ if source.is_empty() => Err(invalid("source is missing; write for example \"https://example.org/app.tar.gz\"")),
        _ => Err(invalid(format!(
            "source {} has no known scheme; write https://, s3::https://, git::https://, git::ssh:// or file://",
            quoted(source)
        ))),
    }
}

/// Expands the shorthand `github.com/owner/name//subdir` to a URL.
fn repo_url(shorthand: &str) -> String {
    let (location, query) =
        shorthand.split_once('?').map_or((shorthand, String::new()), |(location, query)| (location, format!("?{query}")));
    let (repo_url, subdir) =
        location.split_once("//").map_or((location, String::new()), |(location, subdir)| (location, format!("//{subdir}")));
    format!("https://{}.git{subdir}{query}", repo_url.trim_end_matches('/').trim_end_matches(".git"))
}

/// Splits off the subdirectory: the part after the first `//` that does not belong to the scheme.
fn split_subdir(location: &str) -> (&str, &str) {
    let start = location.find("://").map_or(0, |at| at + 3);
    match location.get(start..).and_then(|rest| rest.find("//")) {
        Some(at) => (location.get(..start + at).unwrap_or(location), location.get(start + at + 2..).unwrap_or("").trim_matches('/')),
        None => (location, ""),
    }
}

impl Source {
    /// Validates everything that can be checked before fetching.
    fn check(&self) -> Result<(), SourceError> {
        self.archive_format()?;
        self.checksum()?;
        if self.subdir.split('/').any(|part| part == "..") {
            return Err(invalid(format!("{} escapes the downloaded directory; remove the ..", quoted(&self.subdir))));
        }
        if self.options.get("filename").is_some_and(|name| !is_file_name(name)) {
            return Err(invalid("option filename must be the name of a file, without a path"));
        }
        match self.options.get("depth") {
            Some(depth) if !depth.parse::<u32>().is_ok_and(|n| n > 0) => Err(invalid("option depth must be a number of commits")),
            _ => Ok(()),
        }
    }

    /// The file name: the `filename` option, or else the last segment of the address. Empty if neither gives one.
    pub fn file_name(&self) -> String {
        if let Some(name) = self.options.get("filename") {
            return name.clone();
        }
        let location = self.address.split(['?', '#']).next().unwrap_or_default();
        let location = location.split_once("://").map_or(location, |(_, rest)| rest.split_once('/').map_or("", |(_, path)| path));
        let name = percent_decode_str(location.rsplit('/').next().unwrap_or_default()).decode_utf8_lossy().into_owned();
        if is_file_name(&name) { name } else { String::new() }
    }

    /// The archive format, from the `archive` option or the file extension.
    ///
    /// # Errors
    /// If the `archive` option names an unknown format.
    pub fn archive_format(&self) -> Result<ArchiveFormat, SourceError> {
        let location = self.address.split(['?', '#']).next().unwrap_or_default();
        match self.options.get("archive").map(String::as_str) {
            _ if self.getter == Getter::Git => Ok(ArchiveFormat::File),
            None | Some("" | "true" | "1") => Ok(ArchiveFormat::from_extension(location)),
            Some("false" | "0") => Ok(ArchiveFormat::File),
            Some(kind) => match ArchiveFormat::from_extension(&format!(".{kind}")) {
                ArchiveFormat::File => {
                    Err(invalid(format!("option archive {} must be false, or a format such as tar.gz or zip", quoted(kind))))
                }
                archive_format => Ok(archive_format),
            },
        }
    }

    /// The expected checksum, if any.
    ///
    /// # Errors
    /// If the `checksum` option is malformed.
    pub fn checksum(&self) -> Result<Option<Checksum>, SourceError> {
        self.options.get("checksum").map(|text| Checksum::parse(text)).transpose()
    }
}

fn is_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(['/', '\0']) && name.len() <= 255
}

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Uncompressed.
    None,
    /// gzip.
    Gzip,
    /// bzip2.
    Bzip2,
    /// xz.
    Xz,
    /// Zstandard.
    Zstd,
}

/// The archive format of a downloaded file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveFormat {
    /// A plain file, used as is.
    File,
    /// A single compressed file.
    Single(Compression),
    /// A tar archive.
    Tar(Compression),
    /// A zip archive.
    Zip,
}

impl ArchiveFormat {
    /// Detects the format from a file extension.
    fn from_extension(name: &str) -> ArchiveFormat {
        let ends_with_any = |extensions: &[&str]| extensions.iter().any(|extension| name.ends_with(extension));
        if ends_with_any(&[".tar"]) {
            ArchiveFormat::Tar(Compression::None)
        } else if ends_with_any(&[".tar.gz", ".tgz"]) {
            ArchiveFormat::Tar(Compression::Gzip)
        } else if ends_with_any(&[".tar.bz2", ".tbz2"]) {
            ArchiveFormat::Tar(Compression::Bzip2)
        } else if ends_with_any(&[".tar.xz", ".txz"]) {
            ArchiveFormat::Tar(Compression::Xz)
        } else if ends_with_any(&[".tar.zst", ".tzst"]) {
            ArchiveFormat::Tar(Compression::Zstd)
        } else if ends_with_any(&[".zip"]) {
            ArchiveFormat::Zip
        } else if ends_with_any(&[".gz"]) {
            ArchiveFormat::Single(Compression::Gzip)
        } else if ends_with_any(&[".bz2"]) {
            ArchiveFormat::Single(Compression::Bzip2)
        } else if ends_with_any(&[".xz"]) {
            ArchiveFormat::Single(Compression::Xz)
        } else if ends_with_any(&[".zst"]) {
            ArchiveFormat::Single(Compression::Zstd)
        } else {
            ArchiveFormat::File
        }
    }

    /// Strips the compression extension from the name of a single compressed file.
    pub fn unpacked_name(self, name: &str) -> &str {
        let extensions: &[&str] = if matches!(self, ArchiveFormat::Single(_)) { &[".gz", ".bz2", ".xz", ".zst"] } else { &[] };
        extensions.iter().find_map(|extension| name.strip_suffix(extension)).filter(|name| !name.is_empty()).unwrap_or(name)
    }
}

/// A checksum algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// MD5. Detects corruption, but not tampering.
    Md5,
    /// SHA-1. Detects corruption, but not tampering.
    Sha1,
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
}

impl Algorithm {
    const ALL: [(&'static str, usize, Algorithm); 4] =
        [("md5", 32, Algorithm::Md5), ("sha1", 40, Algorithm::Sha1), ("sha256", 64, Algorithm::Sha256), ("sha512", 128, Algorithm::Sha512)];

    /// The algorithm's name, as written in a `checksum` option.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, _, algorithm)| *algorithm == self).map_or("", |(name, ..)| name)
    }
}

/// The expected checksum of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checksum {
    /// A literal digest, in hex.
    Digest(Algorithm, String),
    /// The URL of a checksum file that contains the digest.
    FileUrl(String),
}

impl Checksum {
    /// Parses `sha256:...`, a bare digest, or `file:` followed by the URL of a checksum file.
    ///
    /// # Errors
    /// If the text has none of these forms.
    pub fn parse(text: &str) -> Result<Checksum, SourceError> {
        if let Some(address) = text.strip_prefix("file:") {
            let is_http = address.starts_with("http://") || address.starts_with("https://");
            let bad = || invalid("option checksum: file: must be followed by the http or https URL of a checksum list");
            return if is_http { Ok(Checksum::FileUrl(address.to_owned())) } else { Err(bad()) };
        }
        let (name, digest) = text.split_once(':').map_or((None, text), |(name, digest)| (Some(name), digest));
        let matches = |(known, digits, _): &&(&str, usize, Algorithm)| name.is_none_or(|name| name == *known) && digest.len() == *digits;
        match Algorithm::ALL.iter().find(matches) {
            Some((_, _, algorithm)) if digest.bytes().all(|b| b.is_ascii_hexdigit()) => {
                Ok(Checksum::Digest(*algorithm, digest.to_ascii_lowercase()))
            }
            _ => Err(invalid(format!(
                "option checksum {} must be md5:, sha1:, sha256: or sha512: with a digest of its length in hexadecimal digits, or file: with an address",
                quoted(text)
            ))),
        }
    }

    /// Finds a file's digest in a checksum file in `sha256sum` or BSD format. A lone digest without a name applies to any file.
    pub fn find(list: &str, file: &str) -> Option<Checksum> {
        let digest = |text: &str| Checksum::parse(text).ok().filter(|c| matches!(c, Checksum::Digest(..)));
        let named = list.lines().find_map(|line| {
            if let Some((kind, rest)) = line.split_once(" (") {
                let (name, value) = rest.split_once(") = ")?;
                return (name == file).then(|| digest(&format!("{}:{}", kind.to_ascii_lowercase(), value.trim())))?;
            }
            let (value, name) = line.split_once(char::is_whitespace)?;
            let name = name.trim().trim_start_matches('*');
            (name.rsplit('/').next() == Some(file)).then(|| digest(value))?
        });
        named.or_else(|| digest(list.trim()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;

    fn parsed(source: &str) -> Source {
        parse(source, &StringMap::new()).unwrap_or_else(|e| panic!("{source}: {e}"))
    }

    fn parse_error(source: &str) -> String {
        parse(source, &StringMap::new()).unwrap_err().to_string()
    }

    #[test]
    fn getter_is_detected_from_prefix_and_scheme() {
        let parts = |source: &str| {
            let source = parsed(source);
            (source.getter, source.address, source.subdir)
        };
        let want = |getter, address: &str, subdir: &str| (getter, address.to_owned(), subdir.to_owned());
        assert_eq!(parts("https://x/a.tgz"), want(Getter::Http, "https://x/a.tgz", ""));
        assert_eq!(parts("https://x/a.tgz//bin/?archive=tgz&sig=a%2Fb"), want(Getter::Http, "https://x/a.tgz?sig=a%2Fb", "bin"));
        assert_eq!(parts("s3::http://h:9000/b/k"), want(Getter::S3, "http://h:9000/b/k", ""));
        assert_eq!(parts("git::https://h/r.git//sub?ref=v1"), want(Getter::Git, "https://h/r.git", "sub"));
        assert_eq!(parts("github.com/o/r//sub?ref=v1"), want(Getter::Git, "https://github.com/o/r.git", "sub"));
        assert_eq!(parts("git@h:o/r.git"), want(Getter::Git, "ssh://git@h/o/r.git", ""));
        assert_eq!(parts("git::ssh://git@h/o/r.git"), want(Getter::Git, "ssh://git@h/o/r.git", ""));
        let object = "gcs::https://www.googleapis.com/storage/v1/bucket/a/b.tgz//bin?archive=tgz";
        assert_eq!(parts(object), want(Getter::Http, "https://storage.googleapis.com/bucket/a/b.tgz", "bin"));
        assert_eq!(parts("file:///srv/a"), want(Getter::File, "/srv/a", ""));
        assert_eq!(parts("/srv/a"), want(Getter::File, "/srv/a", ""));
    }

    #[test]
    fn invalid_and_unsupported_sources_are_rejected() {
        for (source, expected) in [
            ("hg::https://x/r", "not supported yet: source hg::"),
            (
                "gcs::https://example.com/b/o",
                "a source of Google Cloud Storage is written gcs::https://www.googleapis.com/storage/v1/BUCKET/OBJECT",
            ),
            ("gcs::https://www.googleapis.com/storage/v1/b", "a source of Google Cloud Storage is written"),
            ("git::https://x/r?checksum=md5:x", "not supported yet: option \"checksum\""),
            ("s3::https://x/b/k?aws_profile=x", "not supported yet: option \"aws_profile\""),
            ("git::file:///srv/r", "no known scheme"),
            ("x/y", "no known scheme"),
            ("", "source is missing"),
            ("https://x/a b", "a space"),
            ("https://x/a//../b", "remove the .."),
            ("https://x/a?filename=a%2Fb", "filename"),
            ("git::https://x/r?depth=0", "depth"),
            ("https://x/a?archive=rar", "archive"),
            ("https://x/a?checksum=md5:12", "hexadecimal digits"),
            ("https://x/a?checksum=file:/etc/passwd", "http or https"),
        ] {
            assert!(parse_error(source).contains(expected), "{source}: {}", parse_error(source));
        }
        assert!(parse(&format!("https://x/{}", "a".repeat(MAX_SOURCE_BYTES - 10)), &StringMap::new()).is_ok());
        assert!(parse_error(&format!("https://x/{}", "a".repeat(MAX_SOURCE_BYTES - 9))).contains("at most 8192"));
    }

    #[test]
    fn options_override_query_parameters() {
        let options: StringMap =
            [("archive", "false"), ("token", "a b"), ("checksum", "file:https://x/SUMS")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        let source = parse("https://x/a.tgz?archive=zip&token=old", &options).unwrap();
        assert_eq!((source.address.as_str(), source.archive_format()), ("https://x/a.tgz?token=a%20b", Ok(ArchiveFormat::File)));
        assert_eq!(source.checksum().unwrap(), Some(Checksum::FileUrl("https://x/SUMS".to_owned())));
    }

    #[test]
    fn archive_format_and_file_name_are_detected() {
        let detect = |source: &str| (parsed(source).archive_format().unwrap(), parsed(source).file_name());
        assert_eq!(detect("https://x/d/a%20b.tar.gz?x=y.zip"), (ArchiveFormat::Tar(Compression::Gzip), "a b.tar.gz".to_owned()));
        assert_eq!(detect("https://x/a?archive=txz&filename=b"), (ArchiveFormat::Tar(Compression::Xz), "b".to_owned()));
        assert_eq!(detect("https://x"), (ArchiveFormat::File, String::new()));
        assert_eq!(detect("https://x/a%2Fb"), (ArchiveFormat::File, String::new()));
        assert_eq!(detect("https://x/a.gz"), (ArchiveFormat::Single(Compression::Gzip), "a.gz".to_owned()));
        assert_eq!(ArchiveFormat::Single(Compression::Gzip).unpacked_name("a.gz"), "a");
        assert_eq!(ArchiveFormat::File.unpacked_name("a.gz"), "a.gz");
    }

    #[test]
    fn credentials_are_stripped_from_urls() {
        for (text, want) in [
            ("git::https://u:hush@h/a@b", "git::https://h/a@b"),
            ("access 'https://hu@sh@h:1/' or ssh://git@h", "access 'https://h:1/' or ssh://h"),
            ("plain@text", "plain@text"),
        ] {
            assert_eq!(strip_credentials(text), want);
        }
    }

    #[test]
    fn digests_are_found_in_lists() {
        let (a, b) = ("A".repeat(64), "b".repeat(32));
        let sha = Some(Checksum::Digest(Algorithm::Sha256, "a".repeat(64)));
        assert_eq!(Checksum::parse(&a).ok(), sha);
        assert_eq!(Checksum::find(&format!("{b}  other\n{a} *./d/app\n"), "app"), sha);
        assert_eq!(Checksum::find(&format!("MD5 (other) = {b}\nSHA256 (app) = {a}\n"), "app"), sha);
        assert_eq!(Checksum::find(&format!("{a}\n"), "app"), sha);
        assert_eq!(Checksum::find(&format!("{b}  other\n"), "app"), None);
    }
}
