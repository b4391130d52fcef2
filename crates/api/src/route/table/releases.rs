//! Routes: Releases.

routes! {
    releases "Releases";

    /// List [releases](../reference/releases.md), newest first. `app` selects one app.
    Releases: Get "/v1/releases", Namespace(Cap::ReadJob), Server,
        () => Vec<model::release::Release>, [list, query("app")], releases::list().await;

    /// Start a release. If one with the same jobs is running, that is returned. While another runs its migration, the status is 409.
    /// With `yield`, it is 412 while a release of the app's other jobs runs, which is otherwise superseded.
    /// It is 422 if the release would take from an app that `take_over` does not name, or leave the data of a volume that `leave` does not
    /// name (`NAMESPACE/*` names all). `repository` and `root` state the [source](../reference/apps.md#sources).
    /// `upgrade`, `from` and `create_volumes` add [data steps](../reference/releases.md#data-steps), during which another release gets
    /// 409, or with `yield` 412. `from` leaves the volumes in `skip` empty.
    StartRelease: Put "/v1/releases", Namespace(Cap::RegisterJob), Server,
        crate::releases::ReleaseRequest => crate::releases::ReleaseResponse, [max_body(crate::MAX_JOB_BODY_BYTES), query("yield:bool repository root take_over:list leave:list upgrade from skip:list at create_volumes:bool ignore_errors:bool")],
        releases::deploy::start().await;

    /// Preview a release. With `named`, it assumes that the named app has been created. `review` only looks for what gives a 422, and
    /// for missing variables; its `stage` need not exist.
    PlanRelease: Put "/v1/releases/plan", Namespace(Cap::PlanJob), Server,
        crate::releases::ReleaseRequest => crate::releases::ReleaseResponse,
        [max_body(crate::MAX_JOB_BODY_BYTES), query("named:bool review:bool stage repository root take_over:list leave:list upgrade from skip:list at create_volumes:bool ignore_errors:bool")],
        releases::deploy::plan().await;

    /// Read the release with this `number`, or the app's latest.
    Release(app): Get "/v1/release/{app}", Namespace(Cap::ReadJob), Server,
        () => model::release::Release, [blocking, query("number:int")], releases::read(app).await;

    /// Start a release that restores the jobs of a successful one. It runs no migration. A Compose project keeps the present values of its
    /// secrets, unless `keep_secrets` is false.
    RollBack(app): Put "/v1/release/{app}/rollback", Namespace(Cap::RevertJob), Server,
        crate::releases::RepeatRequest => crate::releases::ReleaseResponse, [query("take_over:list leave:list keep_secrets:bool")],
        releases::rollback(app).await;

    /// Roll back as above, with the present secrets.
    RollBackKeepingSecrets(app): Put "/v1/release/{app}/rollback/keep-secrets", Namespace(Cap::RevertJob), Server,
        crate::releases::RepeatRequest => crate::releases::ReleaseResponse, [query("take_over:list leave:list")],
        releases::rollback(app).await;

    /// Repeat the app's last deploy, if it did not succeed, with its migrations.
    RetryRelease(app): Put "/v1/release/{app}/retry", Namespace(Cap::RegisterJob), Server,
        crate::releases::RepeatRequest => crate::releases::ReleaseResponse, [query("take_over:list leave:list")], releases::retry(app).await;

    /// End the running release: stop its migrations, fail its deployments, and undo its data steps.
    CancelRelease(app): Put "/v1/release/{app}/cancel", Namespace(Cap::RegisterJob), Server,
        () => crate::releases::ReleaseResponse, [], releases::cancel(app).await;
}
