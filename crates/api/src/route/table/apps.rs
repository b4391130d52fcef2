//! Routes: Apps.

routes! {
    apps "Apps";

    /// List [apps](../reference/apps.md) and their stages.
    Apps: Get "/v1/apps", Namespace(Cap::ReadJob), Server,
        () => Vec<crate::apps::AppStatus>, [list], apps::list().await;

    /// Read an app.
    App(name): Get "/v1/app/{name}", Namespace(Cap::ReadJob), Server,
        () => crate::apps::AppStatus, [blocking], apps::read(name).await;

    /// Compare an app's [source](../reference/apps.md#sources) with the caller's `repository`, its first commit `root` and its present
    /// `commit`. A stage without a source has that of its original.
    CompareAppSource(name): Get "/v1/app/{name}/source", Namespace(Cap::ReadJob), Server,
        () => crate::apps::SourceComparison, [query("repository root commit")], apps::compare_source(name).await;

    /// Create a named app in the namespace `NAME`, or its stage in `NAME--STAGE`, unless it exists. A new namespace for the app needs a
    /// management token, and one for a stage needs a rule that starts with `NAME--`, or `register-job` in the app's too.
    CreateApp(name): Put "/v1/app/{name}", Namespace(Cap::RegisterJob), Server,
        () => Value, [query("take_over:list")], apps::create(name).await;

    /// List what a [Compose deploy](../reference/compose.md) needs of the nodes in the namespace's node pools. A stage that does not exist yet
    /// gets those of its app.
    ComposeNodes: Get "/v1/compose/nodes", Namespace(Cap::RegisterJob), Server,
        () => crate::apps::ComposeNodes, [query("app")], apps::compose_nodes().await;

    /// Start a release that stops all jobs of the app. Its volumes, variables and releases stay.
    RemoveApp(name): Put "/v1/app/{name}/remove", Namespace(Cap::DeregisterJob), Server,
        () => crate::releases::ReleaseResponse, [query("person")], releases::remove(name).await;

    /// List what deleting an app would delete. With `stage`, the name is that of a stage of unnamed apps, and all of its namespace counts.
    AppContents(name): Get "/v1/app/{name}/contents", Namespace(Cap::ReadJob), Server,
        () => crate::apps::AppContents, [query("stage:bool")], apps::deletion::contents(name).await;

    /// Start a release that [deletes](../reference/releases.md#data-steps) an app with its jobs, volumes and variables, and at last with
    /// its releases. If one is running, that is returned. It also needs `purge-job`, and `destroy` for the variables. `stage` is as
    /// above, and needs a management token.
    DeleteAppWithData(name): Put "/v1/app/{name}/delete", Namespace(Cap::HostVolumeDelete), Server,
        () => crate::releases::ReleaseResponse, [query("stage:bool person")], apps::deletion::start(name).await;

    /// Delete an app that has no jobs, with its releases. A namespace that was created for it goes too; that of an original, only with a
    /// management token. It also needs `purge-job`. `dry_run` only checks the permissions.
    DeleteApp(name): Delete "/v1/app/{name}", Namespace(Cap::HostVolumeDelete), Server,
        () => Value, [query("dry_run:bool")], apps::delete(name).await;
}
