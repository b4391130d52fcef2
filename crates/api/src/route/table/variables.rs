//! Routes: Variables.

routes! {
    variables "Variables";

    /// List the variables on which the token has `list`, without their items.
    Variables: Get "/v1/vars", Handler, Server,
        () => Vec<types::VariableMetadata>, [list, restricted], variables::list().await;

    /// Read a variable.
    Variable(path): Get "/v1/var/{path*}", Variable(VariableCapability::Read), Server,
        () => types::Variable, [blocking], variables::read(path).await;

    /// Create or replace a variable. With `cas`, a different modify index returns 409. The `lock-*` parameters operate its
    /// [lock](../reference/variables.md#locks).
    PutVariable(path): Put "/v1/var/{path*}", Variable(VariableCapability::Write), Server,
        types::Variable => types::Variable,
        [idempotent, query("cas:int lock-acquire:bool lock-renew:bool lock-release:bool")], variables::put(path).await;

    /// List a variable's keys, and the jobs that read it.
    VariableKeys(path): Get "/v1/vars/keys/{path*}", Variable(VariableCapability::Read), Server,
        () => crate::variable_keys::VariableKeys, [], variable_keys::read(path).await;

    /// Set and remove single keys atomically, and roll the groups whose `secret` blocks use a changed key.
    EditVariable(path): Put "/v1/vars/keys/{path*}", Variable(VariableCapability::Write), Server,
        crate::variable_keys::VariableEdit => crate::variable_keys::VariableKeys, [], variable_keys::edit(path).await;

    /// Delete a variable. Parameter: `cas`.
    DeleteVariable(path): Delete "/v1/var/{path*}", Variable(VariableCapability::Destroy), Server,
        () => (), [idempotent, query("cas:int")], variables::delete(path).await;
}
