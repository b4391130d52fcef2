//! When a token or secret is renewed, and when it is replaced. `jitter` is a random number from 0 to 1000.

use floe_model::{Nanos, Timestamp};
use floe_template::{VaultOperation, VaultRequest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::time::Duration;

/// How often a secret without a lifetime is re-read if it is not in a KV engine.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(300);
/// Lifetimes are capped at this, so that no arithmetic overflows.
const MAX_SECONDS: i64 = 10 * 366 * 24 * 3600;
/// Minimum time between two attempts.
const MIN_WAIT: Nanos = Nanos::from_secs(1);

/// The lifetime of a token or secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lease {
    /// The duration that was first granted.
    seconds: i64,
    /// Whether it is renewed when it is due; otherwise it is replaced.
    renewable: bool,
    due: Option<Timestamp>,
    expires: Option<Timestamp>,
}

/// A duration in a response; zero when there is none.
pub(super) fn seconds(response: &Value, pointer: &str) -> i64 {
    response.pointer(pointer).and_then(Value::as_i64).unwrap_or(0).clamp(0, MAX_SECONDS)
}

/// The lifetime of an AppRole secret ID that expires. It has no lease.
pub(super) fn secret_id_ttl(response: &Value) -> Option<i64> {
    response.pointer("/data/secret_id").map(|_| seconds(response, "/data/secret_id_ttl")).filter(|ttl| *ttl > 0)
}

/// The time after this many thousandths of `seconds`.
fn after(now: Timestamp, seconds: i64, thousandths: u16) -> Timestamp {
    now.plus(Nanos(seconds * 1_000_000 * i64::from(thousandths)).max(MIN_WAIT))
}

impl Lease {
    /// A renewable lease is due after 40 to 50% of its duration, and any other after 75 to 85%. Zero seconds means that it never expires.
    pub fn granted(now: Timestamp, seconds: i64, renewable: bool, jitter: u16) -> Lease {
        if seconds <= 0 {
            return Lease::default();
        }
        let (seconds, share) = (seconds.min(MAX_SECONDS), if renewable { 400 } else { 750 } + jitter / 10);
        Lease { seconds, renewable, due: Some(after(now, seconds, share)), expires: Some(after(now, seconds, 1_000)) }
    }

    /// The lease after a renewal that granted `seconds`. A duration shorter than the original means that the maximum TTL is near, so the
    /// lease is replaced when it is next due.
    pub(super) fn renewed(self, now: Timestamp, seconds: i64, jitter: u16) -> Lease {
        // Allow one second of slack, because Vault rounds to seconds.
        Lease { seconds: self.seconds, ..Lease::granted(now, seconds.max(1), seconds + 1 >= self.seconds && seconds > 0, jitter) }
    }

    /// A value that does not expire, and is read again after `interval`.
    pub(super) fn polled(now: Timestamp, interval: Duration) -> Lease {
        Lease { due: Some(now.plus(Nanos::from_std(interval))), ..Lease::default() }
    }

    /// The lifetime of a response that is not from a KV engine.
    pub(super) fn for_response(request: &VaultRequest, response: &Value, now: Timestamp, jitter: u16) -> Lease {
        let has = |pointer: &str| response.pointer(pointer).is_some_and(|value| !value.is_null());
        let leased = seconds(response, "/lease_duration");
        if let Some(expiration) = response.pointer("/data/expiration").and_then(Value::as_i64).filter(|_| has("/data/certificate")) {
            Lease::granted(now, expiration.saturating_sub(now.0 / 1_000_000_000).max(1), false, jitter)
        } else if has("/auth") {
            // A renewal would spend one of a token's limited uses.
            let is_unlimited = response.pointer("/auth/num_uses").is_none_or(|uses| uses == 0);
            let renewable = is_unlimited && response.pointer("/auth/renewable") == Some(&Value::Bool(true));
            Lease::granted(now, seconds(response, "/auth/lease_duration"), renewable, jitter)
        } else if let Some(ttl) = secret_id_ttl(response) {
            Lease::granted(now, ttl, false, jitter)
        } else if has("/data/ttl") && (has("/data/rotation_period") || has("/data/rotation_schedule")) {
            // A static role's password changes only when its TTL has run out.
            Lease::polled(now, Duration::from_secs(seconds(response, "/data/ttl").unsigned_abs() + 1))
        } else if leased > 0 {
            Lease::granted(now, leased, response.get("renewable") == Some(&Value::Bool(true)), jitter)
        } else if request.operation == VaultOperation::Write {
            Lease::default()
        } else {
            Lease::polled(now, DEFAULT_INTERVAL)
        }
    }

    /// The same lease, but neither renewed nor replaced.
    pub(super) fn without_renewal(self) -> Lease {
        Lease { renewable: false, due: None, ..self }
    }

    /// Brings the next renewal forward to `now`.
    pub fn make_due(&mut self, now: Timestamp) {
        self.due = Some(now);
    }

    /// When it is next renewed, if ever.
    pub fn due(&self) -> Option<Timestamp> {
        self.due
    }

    /// Whether it should be renewed now.
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// Whether it is due, and runs out unless it is renewed or replaced.
    pub fn is_at_risk(&self, now: Timestamp) -> bool {
        self.is_due(now) && self.expires.is_some()
    }

    /// Whether it has run out.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Whether it is renewed or replaced before it expires.
    pub(super) fn is_maintained(&self) -> bool {
        self.due.is_some() || self.expires.is_none()
    }

    pub(super) fn is_renewable(&self) -> bool {
        self.renewable
    }

    pub(super) fn seconds(&self) -> i64 {
        self.seconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const START: Timestamp = Timestamp(0);

    /// Whether the lease is renewable, when it is due, and when it expires.
    fn schedule(lease: Lease) -> (bool, Option<i64>, Option<i64>) {
        let seconds = |time: Option<Timestamp>| time.map(|time| time.0 / 1_000_000_000);
        (lease.renewable, seconds(lease.due), seconds(lease.expires))
    }

    #[test]
    fn a_lease_is_renewed_until_its_maximum_and_then_replaced() {
        let lease = Lease::granted(START, 100, true, 1_000);
        assert_eq!(schedule(lease), (true, Some(50), Some(100)));
        assert_eq!(schedule(lease.renewed(START, 99, 0)), (true, Some(39), Some(99)));
        assert_eq!(schedule(lease.renewed(START, 40, 0)), (false, Some(30), Some(40)));
        assert_eq!(schedule(lease.renewed(START, 0, 0)), (false, Some(1), Some(1)));
        assert_eq!(schedule(lease.without_renewal()), (false, None, Some(100)));
        assert_eq!(schedule(Lease::granted(START, i64::MAX, false, 0)).2, Some(MAX_SECONDS));
    }

    #[test]
    fn each_kind_of_response_has_its_schedule() {
        let of = |operation, response| {
            schedule(Lease::for_response(&VaultRequest { operation, ..VaultRequest::default() }, &response, START, 0))
        };
        let (read, write) = (VaultOperation::Read, VaultOperation::Write);
        assert_eq!(of(read, json!({ "lease_duration": 100, "renewable": true, "auth": null })), (true, Some(40), Some(100)));
        assert_eq!(of(write, json!({ "data": { "certificate": "", "expiration": 100 } })), (false, Some(75), Some(100)));
        assert_eq!(of(write, json!({ "auth": { "lease_duration": 100 } })), (false, Some(75), Some(100)));
        assert_eq!(of(read, json!({ "data": { "ttl": 7, "rotation_period": 60 } })), (false, Some(8), None));
        let token = |uses: u8| of(write, json!({ "auth": { "lease_duration": 100, "renewable": true, "num_uses": uses } }));
        assert_eq!([token(0), token(5)], [(true, Some(40), Some(100)), (false, Some(75), Some(100))]);
        let secret_id = |ttl: u8| of(write, json!({ "data": { "secret_id": "a", "secret_id_ttl": ttl } }));
        assert_eq!([secret_id(100), secret_id(0)], [(false, Some(75), Some(100)), (false, None, None)]);
        assert_eq!(of(read, json!({ "data": {} })), (false, Some(300), None));
        assert_eq!(of(write, json!({ "data": { "ciphertext": "" } })), (false, None, None));
    }
}
