//! Routes: the read-only part of Consul's catalog API.

routes! {
    consul "Consul catalog";

    /// List service names and tags, in Consul's format. On all these routes, `dc` selects a datacenter and `ns` stands for `namespace`.
    /// `agents` adds the services `nomad` and `nomad-client` to a list; by name they are always found.
    ConsulServices: Get "/v1/catalog/services", Namespace(Cap::ReadJob), Server,
        () => types::consul::ConsulServices, [blocking, query("dc ns agents:bool")], consul::services().await;

    /// List a service's instances, whatever their status. Each `tag` is required.
    ConsulCatalogService(name): Get "/v1/catalog/service/{name}", Namespace(Cap::ReadJob), Server,
        () => Vec<types::consul::ConsulCatalogEntry>, [blocking, query("dc ns tag:list")], consul::catalog(name).await;

    /// List a service's instances with their status, or only the `passing` ones.
    ConsulHealthService(name): Get "/v1/health/service/{name}", Namespace(Cap::ReadJob), Server,
        () => Vec<types::consul::ConsulHealthEntry>, [blocking, query("dc ns tag:list passing:bool")], consul::health(name).await;

    /// List the status of every instance.
    ConsulHealthState: Get "/v1/health/state/any", Namespace(Cap::ReadJob), Server,
        () => Vec<types::consul::ConsulCheck>, [blocking, query("dc ns agents:bool")], consul::checks().await;
}
