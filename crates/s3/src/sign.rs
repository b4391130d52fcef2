//! Signs requests with Signature Version 4. The signature goes in headers, so that it never appears in a logged URL.

use crate::{config::Config, error::Reason};
use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{
        PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings, UriPathNormalizationMode, sign,
    },
    sign::v4,
};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::SystemTime;

/// Characters to percent-encode in a query value: all but the unreserved ones.
const QUERY_ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Characters to percent-encode in an object key: the same, except for `/`.
const PATH_ENCODE_SET: &AsciiSet = &QUERY_ENCODE_SET.remove(b'/');

/// An unsigned S3 request.
#[derive(Clone, Debug)]
pub(crate) struct Call<'a> {
    /// The operation's name in error messages.
    pub(crate) action: &'static str,
    pub(crate) method: Method,
    /// Empty for the bucket itself.
    pub(crate) key: &'a str,
    pub(crate) query: Vec<(&'static str, String)>,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Bytes,
    /// The body's SHA-256, in hex.
    pub(crate) sha256: String,
}

/// SHA-256 of the empty body.
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

impl<'a> Call<'a> {
    /// A call without a body.
    pub(crate) fn new(action: &'static str, method: Method, key: &'a str) -> Self {
        let sha256 = EMPTY_SHA256.to_owned();
        Self { action, method, key, query: Vec::new(), headers: Vec::new(), body: Bytes::new(), sha256 }
    }

    /// Adds a query parameter.
    pub(crate) fn with_query(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.query.push((name, value.into()));
        self
    }

    fn uri(&self, config: &Config) -> String {
        let path = utf8_percent_encode(&config.path(self.key), PATH_ENCODE_SET).to_string();
        let pairs: Vec<String> =
            self.query.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, QUERY_ENCODE_SET))).collect();
        let separator = if pairs.is_empty() { "" } else { "?" };
        format!("{}://{}{path}{separator}{}", config.endpoint.scheme, config.authority(), pairs.join("&"))
    }

    /// Builds the HTTP request, signed for the time `now`.
    pub(crate) fn request(&self, config: &Config, credentials: &Credentials, now: SystemTime) -> Result<Request<Full<Bytes>>, Reason> {
        let uri = self.uri(config);
        let headers = self.headers.iter().map(|(name, value)| (*name, value.as_str()));
        let mut request = Request::builder().method(&self.method).uri(&uri).header(header::USER_AGENT, "floe");
        for (name, value) in self.headers.iter().chain(&signature(self, &uri, headers, (&config.region, credentials, now))?) {
            request = request.header(*name, value);
        }
        request.body(Full::new(self.body.clone())).map_err(request_error)
    }
}

/// Returns the headers that authorize a GET of `address`, which is `https://bucket.store/key` or `https://store/bucket/key`. The
/// credentials are the access key ID, the secret and a session token, which may be empty.
///
/// # Errors
/// If the address cannot be signed.
pub fn signed_get(address: &str, region: &str, (id, secret, token): (&str, &str, &str)) -> Result<SignedHeaders, Reason> {
    let credentials = Credentials::new(id, secret, Some(token.to_owned()).filter(|t| !t.is_empty()), None, "job");
    signature(&Call::new("read", Method::GET, ""), address, std::iter::empty(), (region, &credentials, SystemTime::now()))
}

type SignedHeaders = Vec<(&'static str, String)>;

/// Computes the signature headers of a request.
fn signature<'a>(
    call: &'a Call<'_>,
    uri: &'a str,
    headers: impl Iterator<Item = (&'a str, &'a str)>,
    (region, credentials, now): (&str, &Credentials, SystemTime),
) -> Result<SignedHeaders, Reason> {
    let mut settings = SigningSettings::default();
    settings.percent_encoding_mode = PercentEncodingMode::Single;
    settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
    settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
    let identity = credentials.clone().into();
    let params = v4::SigningParams::builder().identity(&identity).region(region).name("s3").time(now).settings(settings);
    let params = params.build().map_err(request_error)?.into();
    let body = SignableBody::Precomputed(call.sha256.clone());
    let request = SignableRequest::new(call.method.as_str(), uri, headers, body).map_err(request_error)?;
    // The library logs what it signs, including the session token, so suppress its tracing.
    let silent = tracing::subscriber::NoSubscriber::default();
    let output = tracing::subscriber::with_default(silent, || sign(request, &params)).map_err(request_error)?;
    let (instructions, _) = output.into_parts();
    let (headers, _) = instructions.into_parts();
    Ok(headers.iter().map(|h| (h.name(), h.value().to_owned())).collect())
}

fn request_error(error: impl std::error::Error) -> Reason {
    Reason::Request(error.to_string())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{Endpoint, config::Tuning, credentials::CredentialFiles};
    use std::time::Duration;

    /// The example from Amazon's documentation: listing a bucket with virtual-hosted addressing.
    #[test]
    fn signature_matches_aws_example() {
        let config = Config {
            bucket: "examplebucket".to_owned(),
            region: "us-east-1".to_owned(),
            endpoint: Endpoint::parse("https://s3.amazonaws.com").unwrap(),
            path_style: false,
            key_prefix: String::new(),
            ca_cert: None,
            sse_customer_key_file: None,
            credentials: CredentialFiles::Combined("unused".into()),
            tuning: Tuning::default(),
        };
        let credentials = Credentials::new("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", None, None, "test");
        let call = Call::new("list", Method::GET, "").with_query("max-keys", "2").with_query("prefix", "J");
        let request = call.request(&config, &credentials, SystemTime::UNIX_EPOCH + Duration::from_secs(1_369_353_600)).unwrap();
        assert_eq!(request.uri(), "https://examplebucket.s3.amazonaws.com/?max-keys=2&prefix=J");
        let header = |name: &str| request.headers().get(name).unwrap().to_str().unwrap();
        assert_eq!((header("x-amz-date"), header("x-amz-content-sha256")), ("20130524T000000Z", EMPTY_SHA256));
        let authorization = header("authorization");
        assert!(authorization.contains("Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request"), "{authorization}");
        assert!(authorization.ends_with("Signature=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"), "{authorization}");
    }
}
