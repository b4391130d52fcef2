//! Routes: Consoles.

routes! {
    consoles "Consoles";

    /// Start a [console](../reference/releases.md#consoles): a child job whose one task idles, for exec sessions. It is removed after 45
    /// seconds without a renewal.
    OpenConsole: Put "/v1/consoles", Namespace(Cap::AllocExec), Server,
        crate::console::ConsoleRequest => crate::console::ConsoleResponse, [idempotent], consoles::open().await;

    /// Renew a console's lease.
    RenewConsole(id): Put "/v1/console/{id*}", Namespace(Cap::AllocExec), Server,
        () => Value, [], consoles::renew(id).await;

    /// Remove a console.
    CloseConsole(id): Delete "/v1/console/{id*}", Namespace(Cap::AllocExec), Server,
        () => Value, [], consoles::close(id).await;
}
