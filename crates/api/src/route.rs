//! The routes of the HTTP API. Each is declared once, in [`endpoint`]. Routing, permission checks and the API reference are derived from
//! that table.

#[macro_use]
mod macros;

#[path = "route/table/mod.rs"]
pub mod endpoint;
mod matcher;
#[cfg(test)]
mod reference;
mod spec;

pub use endpoint::Route;
pub use spec::{Endpoint, Lines, Options, Permission, Raw, RouteSpec, ServedBy};

/// The `User-Agent` of typed calls, which get `[]` and `{}` in every field. Released versions send none, and get the same.
pub const TYPED_USER_AGENT: &str = "floe-api";

/// Response fields that list failures. As in Nomad, they are `null` if there are none, except for [`TYPED_USER_AGENT`].
pub const NULL_ON_SUCCESS: &[&str] = &["FailedTGAllocs", "PreemptedAllocs", "ValidationErrors"];

/// Every entry of the route table.
pub fn specs() -> impl Iterator<Item = &'static RouteSpec> {
    endpoint::ENTRIES.iter().map(|(spec, _)| *spec)
}

/// The HTTP methods that routes distinguish. PUT and POST are equivalent, because Nomad clients use either.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Reads.
    Get,
    /// Writes (PUT and POST).
    Put,
    /// Deletes.
    Delete,
}

impl Method {
    /// The method name, as written in an HTTP request line.
    pub fn as_str(self) -> &'static str {
        match self {
            Method::Get => "GET",
            Method::Put => "PUT",
            Method::Delete => "DELETE",
        }
    }

    /// Parses an HTTP method. Returns `None` for methods that no route accepts.
    pub fn parse(name: &str) -> Option<Method> {
        match name {
            "GET" | "HEAD" => Some(Method::Get),
            "PUT" | "POST" => Some(Method::Put),
            "DELETE" => Some(Method::Delete),
            _ => None,
        }
    }
}

/// An operation on the allocation file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant is a segment of the path")]
pub enum FileAction {
    List,
    Stat,
    Cat,
    ReadAt,
    Stream,
}

impl FileAction {
    /// The path segment.
    pub fn as_str(self) -> &'static str {
        match self {
            FileAction::List => "ls",
            FileAction::Stat => "stat",
            FileAction::Cat => "cat",
            FileAction::ReadAt => "readat",
            FileAction::Stream => "stream",
        }
    }
}

/// Why a request matches no route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteError {
    /// No such path.
    NotFound,
    /// The path exists, but not with this method.
    MethodNotAllowed,
    /// Nomad has this route, but floe does not support it yet.
    NotSupportedYet,
}

impl Route {
    /// Finds a request's route. `path` is still escaped and excludes the query.
    ///
    /// # Errors
    /// If no route matches.
    pub fn parse(method: Method, path: &str) -> Result<Route, RouteError> {
        matcher::find(method, path)
    }

    /// Whether a node serves the route, so a server only has to locate that node.
    pub fn is_of_node(&self) -> bool {
        matches!(self.spec().served_by, ServedBy::Node | ServedBy::Owner)
    }

    /// Whether the route accepts an idempotency token.
    pub fn takes_request_id(&self) -> bool {
        self.spec().options.idempotent
    }

    /// Whether the response is a list that supports `filter`.
    pub fn is_list(&self) -> bool {
        self.spec().options.list
    }

    /// Maximum request body size in bytes.
    pub fn max_body(&self) -> usize {
        self.spec().options.max_body
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn get(path: &str) -> Result<Route, RouteError> {
        Route::parse(Method::Get, path)
    }

    #[test]
    fn job_ids_may_contain_raw_or_escaped_slashes() {
        let id = "a/dispatch-1".to_owned();
        assert_eq!(get("/v1/job/a/dispatch-1"), Ok(Route::Job(id.clone())));
        assert_eq!(get("/v1/job/a%2Fdispatch-1"), Ok(Route::Job(id.clone())));
        assert_eq!(get("/v1/job/a/dispatch-1/allocations"), Ok(Route::JobAllocations(id.clone())));
        assert_eq!(get("/v1/job/a%2fdispatch-1/summary/"), Ok(Route::JobSummary(id)));
        assert_eq!(get("/v1/job/x%2Fallocations"), Ok(Route::Job("x/allocations".to_owned())));
        assert_eq!(get("/v1/job/a%20b"), Ok(Route::Job("a b".to_owned())));
    }

    #[test]
    fn put_and_post_are_equivalent() {
        for name in ["PUT", "POST"] {
            let method = Method::parse(name).unwrap_or(Method::Get);
            assert_eq!(Route::parse(method, "/v1/jobs"), Ok(Route::RegisterJob));
            assert_eq!(Route::parse(method, "/v1/job/a"), Ok(Route::UpdateJob("a".to_owned())));
        }
        assert_eq!(Method::parse("PATCH"), None);
    }

    #[test]
    fn unmatched_requests_get_specific_errors() {
        assert_eq!(get("/v1/jobs/parse"), Err(RouteError::MethodNotAllowed));
        assert_eq!(Route::parse(Method::Put, "/v1/quota/a"), Err(RouteError::NotSupportedYet));
        assert_eq!(Route::parse(Method::Put, "/v1/job/a/scale"), Ok(Route::ScaleJob("a".to_owned())));
        assert_eq!(Route::parse(Method::Put, "/v1/job/a/b/plan"), Ok(Route::PlanJob("a/b".to_owned())));
        assert_eq!(get("/v1/job/a/plan"), Err(RouteError::MethodNotAllowed));
        assert_eq!(Route::parse(Method::Put, "/v1/job/a/b/versions/x/tag"), Ok(Route::TagJobVersion("a/b".to_owned(), "x".to_owned())));
        assert_eq!(get("/v1/job/periodic/force"), Ok(Route::Job("periodic/force".to_owned())));
        assert_eq!(get("/v1/job/a/force"), Ok(Route::Job("a/force".to_owned())));
        assert_eq!(Route::parse(Method::Delete, "/v1/evaluations"), Ok(Route::DeleteEvaluations));
        assert_eq!(get("/v1/vars"), Ok(Route::Variables));
        assert_eq!(get("/v1/var/a/b%20c"), Ok(Route::Variable("a/b c".to_owned())));
        assert_eq!(get("/v1/volumes"), Ok(Route::Volumes));
        assert_eq!(Route::parse(Method::Put, "/v1/volumes"), Err(RouteError::NotSupportedYet));
        assert_eq!(get("/v1/volume/csi/a"), Ok(Route::CsiVolume("a".to_owned())));
        assert_eq!(Route::parse(Method::Delete, "/v1/volume/host/a/delete"), Ok(Route::DeleteHostVolume("a".to_owned())));
        assert_eq!(get("/v1/quotas"), Err(RouteError::NotSupportedYet));
        assert_eq!(get("/v1/acl/token/self"), Ok(Route::OwnAclToken));
        assert_eq!(get("/v1/scaling/policy/"), Err(RouteError::NotFound));
        assert_eq!(get("/v1/nonsense"), Err(RouteError::NotFound));
        assert_eq!(get("/"), Err(RouteError::NotFound));
    }

    proptest! {
        #[test]
        fn arbitrary_paths_never_panic(path in "(/v1)?(/[a-z%0-9]{0,8}){0,5}|.{0,40}") {
            for m in [Method::Get, Method::Put, Method::Delete] {
                let _ = Route::parse(m, &path);
            }
        }
    }
}
