//! Executes S3 calls: signs each attempt, retries transient failures, and explains permanent ones.

use crate::{
    encryption::{CustomerKey, md5_base64},
    error::{Reason, S3Error},
    sign::Call,
    store::Store,
    transport::Answer,
    xml,
};
use hyper::Method;
use std::time::{Duration, SystemTime};

/// Maximum delay between attempts.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// Clock skew above which an error blames the clock. Stores reject more than 15 minutes.
const SKEW_SECONDS: i64 = 300;
/// Maximum number of characters quoted from a store's error message.
const MAX_MESSAGE_CHARS: usize = 300;

impl Store {
    /// Retries a call until it succeeds, fails permanently, or runs out of attempts.
    pub(crate) async fn call(&self, call: &Call<'_>) -> Result<Answer, S3Error> {
        let tuning = self.config.tuning;
        let mut pause = tuning.backoff;
        let mut tries = 1;
        loop {
            let reason = match self.once(call).await {
                Ok(answer) => return Ok(answer),
                Err(reason) => reason,
            };
            if tries >= tuning.tries || !reason.is_passing() {
                return Err(self.failed(call.action, call.key, reason));
            }
            tracing::debug!(action = call.action, bucket = %self.config.bucket, %reason, tries, "retrying an object store request");
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_BACKOFF);
            tries += 1;
        }
    }

    /// Makes one attempt.
    pub(crate) async fn once(&self, call: &Call<'_>) -> Result<Answer, Reason> {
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
        let request = call.request(&self.config, &self.keys, SystemTime::now())?;
        let answer = self.transport.send(request, self.config.tuning.deadline_for(call.body.len())).await?;
        // A store may send a success status before it knows the outcome, and then report an error in the body.
        match answer.status {
            200..=299 if xml::error(&answer.body).is_none() => Ok(answer),
            _ => Err(self.refused(&answer)),
        }
    }

    /// Wraps a failure with its object, bucket and endpoint.
    pub(crate) fn failed(&self, action: &'static str, key: &str, reason: Reason) -> S3Error {
        let config = &self.config;
        let key = if key.is_empty() { String::new() } else { format!("{key} in ") };
        S3Error::Call { action, place: format!("{key}bucket {} at {}", config.bucket, config.endpoint), reason }
    }

    fn refused(&self, answer: &Answer) -> Reason {
        let (code, message) = xml::error(&answer.body).unwrap_or_default();
        let code = if code.is_empty() { default_code(answer.status).to_owned() } else { self.shown(&code) };
        // An error in the body of a 2xx response counts as a server error.
        let status = if answer.status < 300 { 500 } else { answer.status };
        let advice = self.advice(&code, answer);
        Reason::Refused { status, message: self.shown(&message), code, advice }
    }

    /// Sanitizes text from the store: redacts credentials and keys, and removes control characters.
    fn shown(&self, text: &str) -> String {
        let customer_key = self.customer_key.as_ref().map(|key| key.base64.as_str());
        let keys = [Some(self.keys.secret_access_key()), self.keys.session_token(), Some(self.keys.access_key_id()), customer_key];
        let text = keys.into_iter().flatten().fold(text.to_owned(), |text, key| text.replace(key, "***"));
        text.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect()
    }

    /// Suggests a remedy for an error response.
    fn advice(&self, code: &str, answer: &Answer) -> String {
        if let Some(apart) = apart(answer.header("date")).filter(|apart| apart.abs() > SKEW_SECONDS || code == "RequestTimeTooSkewed") {
            let which = if apart > 0 { "ahead of" } else { "behind" };
            return format!("; this machine's clock is {} s {which} the store's: set it right (timedatectl)", apart.abs());
        }
        let region = answer.header("x-amz-bucket-region");
        match (code, answer.status) {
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
fn apart(date: &str) -> Option<i64> {
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok()?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs();
    Some(i64::try_from(now).ok()? - date.as_second())
}
