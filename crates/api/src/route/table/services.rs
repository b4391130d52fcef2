//! Routes: Services.

routes! {
    services "Services";

    /// List service names and tags.
    Services: Get "/v1/services", Namespace(Cap::ReadJob), Server,
        () => Vec<types::ServiceListStub>, [list], services::list().await;

    /// List a service's instances. `choose=COUNT\|KEY` selects a stable subset.
    Service(name): Get "/v1/service/{name}", Namespace(Cap::ReadJob), Server,
        () => Vec<model::ServiceRegistration>, [list, query("choose")], services::read(name).await;

    /// Connect to a healthy instance of a service over a WebSocket. Binary messages carry the TCP data, and an empty one ends its direction.
    /// `port` is a label or a number. With `check`, respond with 204 instead of connecting.
    ProxyService(name): Get "/v1/proxy/{name}", Namespace(Cap::ServiceProxy), Server,
        Raw => Raw, [restricted, websocket, query("port check:bool")], websocket_only(name);
}
