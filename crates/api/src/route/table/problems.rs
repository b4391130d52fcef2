//! Routes: Problems and notifications.

routes! {
    problems "Problems and notifications";

    /// List the open [problems](../reference/problems.md) that the token may read. `job` selects those of one job.
    Problems: Get "/v1/problems", Handler, Server,
        () => Vec<model::problem::Problem>, [list, query("job")], problems::list().await;

    /// List the problems that were open at any time after `since`, which is a time or an age such as `12h`. Open ones are included.
    ProblemHistory: Get "/v1/problems/history", Handler, Server,
        () => Vec<model::problem::Problem>, [query("since job")], problems::history().await;

    /// Read the [usage](../guide/monitoring.md) that the token may see: the current one, or that from `since` to `until`. `kind` lists
    /// some of `task`, `site`, `node` and `disk`, with commas. `points=true` adds each interval to the totals.
    UsageHistory: Get "/v1/history", Handler, Server,
        () => crate::history::History, [query("since until kind job node_id points:bool")], history::read().await;

    /// Read the newest `limit` requests (default 1,000, at most 10,000) that ingress has served for `job`.
    IngressRequests: Get "/v1/ingress/requests", Namespace(Cap::ReadLogs), Server,
        () => crate::history::RequestLog, [query("job since limit cursor")], request_log::read().await;

    /// List the silences that the token may read.
    Silences: Get "/v1/silences", Handler, Server,
        () => Vec<model::problem::Silence>, [list], problems::silences().await;

    /// Add a silence. It needs `submit-job` for a namespace or job, `node:write` for a machine, and otherwise `operator:write`.
    AddSilence: Put "/v1/silences", Handler, Server,
        crate::problems::SilenceRequest => model::problem::Silence, [], problems::add_silence().await;

    /// Remove a silence, with the permission that adding it needs.
    RemoveSilence(id): Delete "/v1/silence/{id}", Handler, Server,
        () => (), [], problems::remove_silence(id).await;

    /// Send a test message to each of this server's receivers, or only to `receiver`.
    TestNotifications: Put "/v1/notifications/test", Area(Area::Operator, Level::Write), Server,
        () => crate::problems::NotificationTest, [query("receiver")], problems::test().await;

    /// Send the result of an unattended update to this server's receivers, once. It fails if none gets it.
    ReportUpdate: Put "/v1/notifications/update", Area(Area::Operator, Level::Write), Server,
        crate::problems::UpdateReport => Vec<crate::problems::ReceiverResult>, [], problems::report_update().await;

    /// List the ingress host names of jobs, with their certificates. `job` selects those of one job.
    Hostnames: Get "/v1/ingress/hostnames", Namespace(Cap::ReadJob), Server,
        () => Vec<model::problem::Hostname>, [blocking, query("job")], problems::hostnames().await;
}
