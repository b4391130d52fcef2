//! Sends one request to several regions, and merges their results.

use crate::http::{Ctx, reply::Failure};
use axum::http::{Method, StatusCode};
use floe_api::{REASON_HEADER, Reason};
use serde::{Serialize, de::DeserializeOwned};

/// Maximum size of another region's response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Calls the API of another region with the caller's credentials.
pub(super) async fn call<R: DeserializeOwned>(
    ctx: &Ctx,
    region: &str,
    (method, path): (Method, &str),
    body: Option<&impl Serialize>,
) -> Result<R, Failure> {
    let body = body.map(serde_json::to_vec).transpose().map_err(Failure::bad)?.unwrap_or_default();
    let response = ctx.in_region(region, method, path, body.into()).await?;
    let status = response.status();
    let reason = response.headers().get(REASON_HEADER).and_then(|value| Reason::parse(value.to_str().ok()?));
    let unreadable = |error: String| Failure::text(StatusCode::BAD_GATEWAY, format!("read the response: {error}"));
    let bytes = axum::body::to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await.map_err(|error| unreadable(error.to_string()))?;
    if !status.is_success() {
        return Err(Failure::text(status, String::from_utf8_lossy(&bytes).trim_end()).with_reason(reason));
    }
    serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))
}

/// Each region's result, in the order of the job's regions.
pub(super) struct Results<'a, T> {
    pub(super) succeeded: Vec<(&'a str, T)>,
    failed: Vec<(&'a str, Failure)>,
}

/// Runs `request` for all regions at once.
pub(super) async fn each<'a, T, F>(regions: &[&'a str], request: impl Fn(&'a str) -> F) -> Results<'a, T>
where
    F: Future<Output = Result<T, Failure>>,
{
    let requests: Vec<F> = regions.iter().copied().map(request).collect();
    let outcomes = futures::future::join_all(requests).await;
    let mut results = Results { succeeded: Vec::new(), failed: Vec::new() };
    for (region, outcome) in regions.iter().copied().zip(outcomes) {
        results.push(region, outcome);
    }
    results
}

impl<'a, T> Results<'a, T> {
    pub(super) fn push(&mut self, region: &'a str, outcome: Result<T, Failure>) {
        match outcome {
            Ok(value) => self.succeeded.push((region, value)),
            Err(failure) => self.failed.push((region, failure)),
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.failed.is_empty()
    }

    /// The results of a read. Any failure fails it, with the first failed region's status and `consequence` as the last line.
    pub(super) fn all(self, consequence: &str) -> Result<Vec<(&'a str, T)>, Failure> {
        let Some(status) = self.failed.first().map(|(_, failure)| failure.status()) else { return Ok(self.succeeded) };
        Err(Failure::text(status, format!("{}\n{consequence}", self.errors()).trim_end()).with_reason(self.doubt()))
    }

    /// The results of a write. A failure also names the regions in which the job was `done`, and the `remedy`.
    pub(super) fn all_written(self, done: &str, remedy: &str) -> Result<Vec<(&'a str, T)>, Failure> {
        if self.succeeded.is_empty() || !self.has_failed() {
            return self.all("");
        }
        let regions = list(self.succeeded.iter().map(|(region, _)| *region));
        let message = format!("{}\nthe job was {done} in {regions}; {remedy}", self.errors());
        Err(Failure::internal(message).with_reason(self.doubt()))
    }

    /// Keeps an unknown outcome in any region visible, so that a caller with an idempotency token retries.
    fn doubt(&self) -> Option<Reason> {
        self.failed.iter().filter_map(|(_, failure)| failure.reason()).find(|reason| *reason == Reason::InDoubt)
    }

    fn errors(&self) -> String {
        let lines = grouped(self.failed.iter().map(|(region, failure)| (*region, failure.to_string())));
        // An error that names its only region keeps its first words, on which clients match.
        let line = |(regions, text): (Vec<&str>, String)| match regions.as_slice() {
            [only] if text.contains(&format!("{only:?}")) && text.contains("region") => text,
            _ => format!("{}: {text}", list(regions.into_iter())),
        };
        lines.into_iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

/// Merges the regions' warnings. One that not all regions gave names those that did.
pub(super) fn merge_warnings(by_region: &[(&str, &str)]) -> Vec<String> {
    let lines = by_region.iter().flat_map(|(region, warnings)| warnings.lines().map(|line| (*region, line.to_owned())));
    let line = |(regions, text): (Vec<&str>, String)| {
        if regions.len() >= by_region.len() { text } else { format!("{}: {text}", list(regions.into_iter())) }
    };
    grouped(lines).into_iter().map(line).collect()
}

/// Groups equal texts, in order of first appearance.
fn grouped<'a>(texts: impl Iterator<Item = (&'a str, String)>) -> Vec<(Vec<&'a str>, String)> {
    let mut groups: Vec<(Vec<&str>, String)> = Vec::new();
    for (region, text) in texts {
        match groups.iter_mut().find(|(_, known)| *known == text) {
            Some((regions, _)) if regions.contains(&region) => {}
            Some((regions, _)) => regions.push(region),
            None => groups.push((vec![region], text)),
        }
    }
    groups
}

fn list<'a>(regions: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<String> = regions.map(|region| format!("{region:?}")).collect();
    format!("region{} {}", if names.len() == 1 { "" } else { "s" }, names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(outcomes: &[(&'static str, Option<&str>)]) -> Results<'static, ()> {
        let mut results = Results { succeeded: Vec::new(), failed: Vec::new() };
        for (region, error) in outcomes {
            results.push(region, error.map_or(Ok(()), |error| Err(Failure::bad(error))));
        }
        results
    }

    #[test]
    fn a_partial_write_names_the_regions_on_both_sides() {
        let partial = results(&[("fsn", None), ("hel", Some("no leader")), ("ash", Some("no leader"))]);
        let failure = partial.all_written("registered", "run it again").err();
        let expected = "regions \"hel\", \"ash\": no leader\nthe job was registered in region \"fsn\"; run it again";
        assert_eq!(failure.map(|f| (f.status(), f.into_message())), Some((StatusCode::INTERNAL_SERVER_ERROR, expected.to_owned())));
    }

    #[test]
    fn an_unknown_outcome_in_one_region_is_reported() {
        for other in [None, Some("no leader")] {
            let mut results = results(&[("fsn", other)]);
            results.push("hel", Err(Failure::bad("link broke").with_reason(Some(Reason::InDoubt))));
            assert_eq!(results.all_written("registered", "run it again").err().and_then(|f| f.reason()), Some(Reason::InDoubt));
        }
    }

    #[test]
    fn only_warnings_of_some_regions_name_them() {
        assert_eq!(merge_warnings(&[("fsn", "a\nb"), ("hel", "a")]), ["a", "region \"fsn\": b"]);
    }
}
