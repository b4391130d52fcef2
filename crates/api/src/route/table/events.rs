//! Routes: Events, search and overviews.

routes! {
    events "Events, search and overviews";

    /// Stream the [events](../reference/events.md) of the objects that the token may read.
    EventStream: Get "/v1/event/stream", Handler, Server,
        () => Lines<crate::events::EventFrame>, [query("topic:list index:int live:bool stale:bool")], events::stream().await;

    /// [Search](../reference/events.md#search) the objects that the token may read by ID prefix.
    Search: Put "/v1/search", Handler, Server,
        crate::search::SearchRequest => crate::search::SearchResponse, [query("stale:bool")], search::prefix().await;

    /// Search the objects that the token may read for text in their names.
    FuzzySearch: Put "/v1/search/fuzzy", Handler, Server,
        crate::search::FuzzySearchRequest => crate::search::FuzzySearchResponse, [query("stale:bool")], search::fuzzy().await;

    /// List jobs with their allocations and latest deployment, the last modified first. `include_children` adds child jobs.
    JobStatuses: Get "/v1/jobs/statuses", Namespace(Cap::ReadJob), Server,
        () => Vec<crate::statuses::JobOverview>, [list, query("include_children:bool")], statuses::list().await;

    /// List the statuses of the jobs in the body's `Jobs` field on which the token has `read-job`.
    SelectedJobStatuses: Put "/v1/jobs/statuses", Handler, Server,
        crate::statuses::JobStatusesRequest => Vec<crate::statuses::JobOverview>,
        [list, query("include_children:bool")], statuses::list().await;

    /// Read the OpenAPI 3.1 description of this API.
    OpenApi: Get "/v1/openapi.json", Public, Agent,
        () => Value, [], openapi::document();
}
