//! Routes: Allocations.

routes! {
    allocs "Allocations";

    /// List allocations. Parameters: `resources`, `task_states`.
    Allocations: Get "/v1/allocations", Namespace(Cap::ReadJob), Server,
        () => Vec<types::AllocationListStub>, [list, query("resources:bool task_states:bool")], allocs::list().await;

    /// Read an allocation.
    Allocation(id): Get "/v1/allocation/{id}", Alloc(Cap::ReadJob), Server,
        () => types::AllocationDetails, [blocking], allocs::read(id).await;

    /// List an allocation's service registrations.
    AllocationServices(id): Get "/v1/allocation/{id}/services", Alloc(Cap::ReadJob), Server,
        () => Vec<model::ServiceRegistration>, [list], services::of_alloc(id).await;

    /// Stop an allocation and schedule a replacement. Parameters: `no_shutdown_delay`, `reschedule`.
    /// With `keep_files`, it is refused if an app's task has files that would [end with it](apps.md#files-in-an-images-volume).
    StopAllocation(id): Put "/v1/allocation/{id}/stop", Alloc(Cap::AllocLifecycle), Server,
        () => types::AllocStopResponse, [idempotent, query("no_shutdown_delay:bool reschedule:bool keep_files:bool")], allocs::stop(id).await;

    /// Restart tasks in place.
    RestartAllocation(id): Put "/v1/client/allocation/{id}/restart", Alloc(Cap::AllocLifecycle), Owner,
        types::AllocRestartRequest => Value, [], act::restart(id).await;

    /// Send a signal to tasks.
    SignalAllocation(id): Put "/v1/client/allocation/{id}/signal", Alloc(Cap::AllocLifecycle), Owner,
        types::AllocSignalRequest => Value, [], act::signal(id).await;

    /// Read the tasks' resource usage.
    AllocationStats(id): Get "/v1/client/allocation/{id}/stats", Alloc(Cap::ReadJob), Owner,
        () => node::AllocResourceUsage, [], usage::of_alloc(id).await;

    /// Read the latest results of an allocation's checks. `/v1/allocation/{id}/checks` also works.
    AllocationChecks(id): Get "/v1/client/allocation/{id}/checks", Alloc(Cap::ReadJob), Owner,
        () => node::AllocChecks, [aliases(&[(Method::Get, "/v1/allocation/{id}/checks")])], checks::of_alloc(id).await;

    /// Run `command`, a JSON list, in `task` over a WebSocket. Parameters: `tty`, `ws_handshake`. Jobs with `raw_exec` tasks also need
    /// `alloc-node-exec`.
    ExecAllocation(id): Get "/v1/client/allocation/{id}/exec", Alloc(Cap::AllocExec), Owner,
        node::ExecInput => node::ExecOutput,
        [restricted, websocket, query("command task tty:bool ws_handshake:bool"), aliases(&[(Method::Put, "/v1/client/allocation/{id}/exec")])],
        websocket_only(id);

    /// Delete a terminal allocation's directory. `GET` also works.
    GcAllocation(id): Put "/v1/client/allocation/{id}/gc", Alloc(Cap::GcAllocation), Owner,
        () => Value, [restricted, aliases(&[(Method::Get, "/v1/client/allocation/{id}/gc")])], gc::alloc(id).await;
}
