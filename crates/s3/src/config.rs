//! Bucket configuration: name, endpoint, timeouts and sizes.

use crate::credentials::CredentialFiles;
use std::{fmt, net::IpAddr, path::PathBuf, time::Duration};

/// The configuration of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The bucket name.
    pub bucket: String,
    /// The region that requests are signed for. Stores without regions document which name to use; most accept `us-east-1`.
    pub region: String,
    /// The store's endpoint.
    pub endpoint: Endpoint,
    /// `https://store/bucket/key` rather than `https://bucket.store/key`.
    pub path_style: bool,
    /// Prefix of every object key. Ends with a slash, unless it is empty.
    pub key_prefix: String,
    /// PEM file of CAs to trust instead of the system trust store.
    pub ca_cert: Option<PathBuf>,
    /// The credential files.
    pub credentials: CredentialFiles,
    /// The file with the customer-provided key for server-side encryption (SSE-C).
    pub sse_customer_key_file: Option<PathBuf>,
    /// Timeouts, retries and sizes.
    pub tuning: Tuning,
}

/// Timeouts, retries and sizes. Only tests change the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// Objects larger than this many bytes use a multipart upload.
    pub multipart_threshold: usize,
    /// Part size. Stores require at least 5 MiB per part, and allow at most 10,000 parts.
    pub part_bytes: usize,
    /// Maximum number of attempts per call.
    pub max_attempts: u32,
    /// Delay before the first retry. It doubles with each retry, up to ten seconds.
    pub backoff: Duration,
    /// Timeout per attempt, excluding the extra time allowed for sending the request body.
    pub timeout: Duration,
    /// Number of keys requested per list page.
    pub page_size: u16,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            multipart_threshold: 32 << 20,
            part_bytes: 16 << 20,
            max_attempts: 5,
            backoff: Duration::from_millis(500),
            timeout: Duration::from_secs(30),
            page_size: 500,
        }
    }
}

/// The slowest supported upload rate: the timeout grows by one second per this many bytes.
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;

impl Tuning {
    /// The timeout for an attempt that sends `bytes` bytes.
    pub(crate) fn timeout_for(&self, bytes: usize) -> Duration {
        self.timeout + Duration::from_secs(bytes as u64 / MIN_BYTES_PER_SECOND)
    }
}

/// An invalid bucket configuration.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The endpoint is not a URL with only a host and port.
    #[error("{0:?} is not an endpoint: write https://HOST or https://HOST:PORT")]
    Endpoint(String),
    /// The endpoint is remote and does not use TLS.
    #[error("{0:?} is without TLS, so data would be sent in plaintext: use https:// (set ca_cert for a private CA)")]
    Plaintext(String),
    /// The bucket name is invalid.
    #[error("{0:?} is not a valid bucket name: use 3 to 63 lower-case letters, digits, - and .")]
    Bucket(String),
    /// The region name is invalid.
    #[error("{0:?} is not a valid region name: use letters, digits and -, such as eu-central-1")]
    Region(String),
    /// The key prefix is invalid.
    #[error("{0:?} is not a valid key prefix: use at most 512 letters, digits, -, _, . and /, with no leading /")]
    KeyPrefix(String),
}

/// A store's address: `https://HOST`, with an optional port. Plain HTTP is allowed only for loopback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub(crate) scheme: &'static str,
    pub(crate) authority: String,
}

impl Endpoint {
    /// Parses an endpoint URL.
    ///
    /// # Errors
    /// If it is invalid, or would send data in plaintext to another machine.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let invalid = || ConfigError::Endpoint(text.to_owned());
        let uri: hyper::Uri = text.parse().map_err(|_| invalid())?;
        let authority = uri.authority().ok_or_else(invalid)?;
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() || authority.as_str().contains('@') || authority.host().is_empty() {
            return Err(invalid());
        }
        let scheme = match uri.scheme_str() {
            Some("https") => "https",
            Some("http") if is_loopback(authority.host()) => "http",
            Some("http") => return Err(ConfigError::Plaintext(text.to_owned())),
            _ => return Err(invalid()),
        };
        Ok(Self { scheme, authority: authority.as_str().to_owned() })
    }

    /// The Amazon S3 endpoint of a region.
    pub fn amazon(region: &str) -> Self {
        Self { scheme: "https", authority: format!("s3.{region}.amazonaws.com") }
    }
}

fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.authority)
    }
}

impl Config {
    /// Validates the bucket name, region and key prefix without contacting the store.
    ///
    /// # Errors
    /// Names the invalid value and its rules.
    pub fn check(&self) -> Result<(), ConfigError> {
        let is_bucket_char = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
        let (bucket, region, prefix) = (&self.bucket, &self.region, &self.key_prefix);
        if !(3..=63).contains(&bucket.len())
            || !bucket.chars().all(is_bucket_char)
            || bucket.starts_with(['.', '-'])
            || bucket.contains("..")
        {
            return Err(ConfigError::Bucket(bucket.clone()));
        }
        if region.is_empty() || region.len() > 64 || !region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
            return Err(ConfigError::Region(region.clone()));
        }
        let is_key_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/');
        let has_dot_segment = prefix.split('/').any(|part| part == "." || part == "..");
        if prefix.len() > 512 || !prefix.chars().all(is_key_char) || prefix.starts_with('/') || prefix.contains("//") || has_dot_segment {
            return Err(ConfigError::KeyPrefix(prefix.clone()));
        }
        Ok(())
    }

    /// The host and port of requests.
    pub(crate) fn authority(&self) -> String {
        let store = &self.endpoint.authority;
        if self.path_style { store.clone() } else { format!("{}.{store}", self.bucket) }
    }

    /// The unescaped request path of a key. An empty key gives the bucket's path.
    pub(crate) fn path(&self, key: &str) -> String {
        if self.path_style { format!("/{}/{key}", self.bucket) } else { format!("/{key}") }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn config(bucket: &str, region: &str, key_prefix: &str) -> Config {
        Config {
            bucket: bucket.to_owned(),
            region: region.to_owned(),
            endpoint: Endpoint::amazon(region),
            path_style: false,
            key_prefix: key_prefix.to_owned(),
            ca_cert: None,
            sse_customer_key_file: None,
            credentials: CredentialFiles::Combined("x".into()),
            tuning: Tuning::default(),
        }
    }

    #[test]
    fn endpoint_must_be_a_host_with_tls() {
        for good in
            ["https://fsn1.your-objectstorage.com", "https://10.0.0.1:9000/", "http://127.0.0.1:9000", "http://[::1]:1", "http://localhost"]
        {
            assert_eq!(Endpoint::parse(good).unwrap().to_string(), good.trim_end_matches('/'));
        }
        for bad in ["", "fsn1.example.com", "https://a/b", "https://a?b", "https://key@a", "ftp://a", "https://", "/a"] {
            assert_eq!(Endpoint::parse(bad), Err(ConfigError::Endpoint(bad.to_owned())), "{bad}");
        }
        assert!(matches!(Endpoint::parse("http://10.0.0.1:9000"), Err(ConfigError::Plaintext(_))));
        assert!(matches!(Endpoint::parse("http://127.0.0.1.example.com"), Err(ConfigError::Plaintext(_))));
    }

    #[test]
    fn invalid_names_are_rejected() {
        config("my-bucket.1", "eu-central-1", "floe/prod/").check().unwrap();
        config("abc", "garage", "").check().unwrap();
        for bucket in ["", "ab", &"a".repeat(64), "A-bucket", "a/b", "a..b", ".ab", "a_b"] {
            assert_eq!(config(bucket, "r", "").check(), Err(ConfigError::Bucket(bucket.to_owned())));
        }
        for region in ["", "eu/1", "eu central", &"r".repeat(65)] {
            assert_eq!(config("abc", region, "").check(), Err(ConfigError::Region(region.to_owned())));
        }
        for prefix in ["/a", "a//b", "a b", "../", "a/./b", &"p".repeat(513)] {
            assert_eq!(config("abc", "r", prefix).check(), Err(ConfigError::KeyPrefix(prefix.to_owned())));
        }
    }

    #[test]
    fn supports_path_and_virtual_host_style() {
        let mut bucket = config("abc", "eu-central-1", "");
        assert_eq!((bucket.authority().as_str(), bucket.path("k").as_str()), ("abc.s3.eu-central-1.amazonaws.com", "/k"));
        bucket.path_style = true;
        assert_eq!((bucket.authority().as_str(), bucket.path("k").as_str()), ("s3.eu-central-1.amazonaws.com", "/abc/k"));
    }
}
