//! Executes S3 calls: signs each attempt, retries transient failures, and explains permanent ones.

use crate::{
    encryption::{CustomerKey, md5_base64},
    error::{Reason, S3Error},
    sign::Call,
    store::Store,
    transport::Response,
    xml,
};
use floe_errors::Backoff;
use hyper::Method;
use std::time::{Duration, SystemTime};

/// Maximum delay between attempts.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// Clock skew, in seconds, above which an error message points at the local clock. Stores reject requests with more than 15 minutes of
/// skew.
const SKEW_HINT_SECONDS: i64 = 300;
/// Maximum number of characters quoted from a store's error message.
const MAX_MESSAGE_CHARS: usize = 300;

impl Store {
    /// Retries a call until it succeeds, fails permanently, or runs out of attempts.
    pub(crate) async fn call(&self, call: &Call<'_>) -> Result<Response, S3Error> {
        let tuning = self.config.tuning;
        let mut backoff = Backoff::new(tuning.backoff, MAX_BACKOFF);
        let pause = |reason: &Reason, tries| {
            (tries < tuning.max_attempts && reason.is_transient()).then(|| {
                tracing::debug!(action = call.action, bucket = %self.config.bucket, %reason, tries, "retrying an object store request");
                tokio::time::sleep(backoff.advance())
            })
        };
        floe_errors::retry(|| self.attempt(call), pause).await.map_err(|reason| self.call_error(call.action, call.key, reason))
    }

    /// Makes one attempt.
    pub(crate) async fn attempt(&self, call: &Call<'_>) -> Result<Response, Reason> {
        let mut call = call.clone();
        if call.method == Method::PUT {
            // Buckets with Object Lock reject uploads without a checksum header.
            let body = call.body.clone();
            let md5 = tokio::task::spawn_blocking(move || md5_base64(&body)).await.map_err(|e| Reason::Request(e.to_string()))?;
            call.headers.push(("content-md5", md5));
        }
        if !call.key.is_empty() && call.method != Method::DELETE {
            call.headers.extend(self.customer_key.iter().flat_map(CustomerKey::headers));
        }
        let request = call.request(&self.config, &self.credentials, SystemTime::now())?;
        let response = self.transport.send(request, self.config.tuning.timeout_for(call.body.len())).await?;
        // Check the body too: a store may send a success status before it knows the outcome, and then report an error in the body.
        match response.status {
            200..=299 if xml::error(&response.body).is_none() => Ok(response),
            _ => Err(self.rejection(&response)),
        }
    }

    /// Wraps a failure with its object, bucket and endpoint.
    pub(crate) fn call_error(&self, action: &'static str, key: &str, reason: Reason) -> S3Error {
        let config = &self.config;
        let key = if key.is_empty() { String::new() } else { format!("{key} in ") };
        S3Error::Call { action, location: format!("{key}bucket {} at {}", config.bucket, config.endpoint), reason }
    }

    fn rejection(&self, response: &Response) -> Reason {
        let (code, message) = xml::error(&response.body).unwrap_or_default();
        let code = if code.is_empty() { default_code(response.status).to_owned() } else { self.sanitize(&code) };
        // An error in the body of a 2xx response counts as a server error.
        let status = if response.status < 300 { 500 } else { response.status };
        let hint = self.hint(&code, response);
        Reason::Rejected { status, message: self.sanitize(&message), code, hint }
    }

    /// Sanitizes text from the store: redacts credentials and keys, and removes control characters.
    fn sanitize(&self, text: &str) -> String {
        let customer_key = self.customer_key.as_ref().map(|key| key.base64.as_str());
        let keys = [
            Some(self.credentials.secret_access_key()),
            self.credentials.session_token(),
            Some(self.credentials.access_key_id()),
            customer_key,
        ];
        let text = keys.into_iter().flatten().fold(text.to_owned(), |text, key| text.replace(key, "***"));
        text.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect()
    }

    /// Suggests a remedy for an error response.
    fn hint(&self, code: &str, response: &Response) -> String {
        if let Some(skew) =
            clock_skew(response.header("date")).filter(|skew| skew.abs() > SKEW_HINT_SECONDS || code == "RequestTimeTooSkewed")
        {
            let direction = if skew > 0 { "ahead of" } else { "behind" };
            return format!("; this machine's clock is {} s {direction} the store's: set it right (timedatectl)", skew.abs());
        }
        let region = response.header("x-amz-bucket-region");
        match (code, response.status) {
            (_, 301 | 307) | ("AuthorizationHeaderMalformed", _) if !region.is_empty() => {
                format!("; the bucket is in region {region}: fix s3_region")
            }
            (_, 301 | 307) => "; the bucket is elsewhere: fix s3_endpoint or s3_region".to_owned(),
            ("AuthorizationHeaderMalformed", _) => "; fix s3_region".to_owned(),
            ("NoSuchBucket", _) => "; create the bucket, or fix s3_bucket".to_owned(),
            ("InvalidAccessKeyId" | "SignatureDoesNotMatch", _) => "; check the credential files".to_owned(),
            (_, 401 | 403) => "; let the key list, read, write and delete in this bucket".to_owned(),
            _ => String::new(),
        }
    }
}

/// The error code for a response without a body, such as a response to HEAD.
fn default_code(status: u16) -> &'static str {
    match status {
        401 | 403 => "AccessDenied",
        404 => "NotFound",
        _ => "without a code",
    }
}

/// How many seconds the local clock is ahead of a `Date` header.
fn clock_skew(date: &str) -> Option<i64> {
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok()?;
    Some(i64::try_from(floe_os::unix_time().as_secs()).ok()? - date.as_second())
}
