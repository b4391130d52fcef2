//! Routes: Services.

routes! {
    services "Services";

    /// List service names and tags.
    Services: Get "/v1/services", Namespace(Cap::ReadJob), Server,
        () => Vec<types::ServiceListStub>, [list], services::list().await;

    /// List a service's instances. `choose=COUNT\|KEY` selects a stable subset.
    Service(name): Get "/v1/service/{name}", Namespace(Cap::ReadJob), Server,
        () => Vec<model::ServiceRegistration>, [list, query("choose")], services::read(name).await;
}
