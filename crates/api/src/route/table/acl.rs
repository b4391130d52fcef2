//! Routes: ACL policies and tokens.

routes! {
    acl "ACL policies and tokens";

    /// Create the initial management token. Only root on a server may, unless `acl.open_bootstrap` is set.
    BootstrapAcl: Put "/v1/acl/bootstrap", Handler, Server,
        types::AclBootstrapRequest => types::AclToken, [restricted], acl::bootstrap().await;

    /// List policies.
    AclPolicies: Get "/v1/acl/policies", Management, Server,
        () => Vec<types::AclPolicyListStub>, [list], acl::policies().await;

    /// List the policies of the request's own token or workload identity.
    OwnAclPolicies: Get "/v1/acl/policy/self", Handler, Server,
        () => Vec<types::AclPolicyListStub>, [], acl::own_policies().await;

    /// Read a policy.
    AclPolicy(name): Get "/v1/acl/policy/{name}", Management, Server,
        () => types::AclPolicy, [blocking], acl::policy(name).await;

    /// Create or update a policy.
    PutAclPolicy(name): Put "/v1/acl/policy/{name}", Management, Server,
        types::AclPolicy => (), [], acl::put_policy(name).await;

    /// Delete a policy.
    DeleteAclPolicy(name): Delete "/v1/acl/policy/{name}", Management, Server,
        () => (), [], acl::delete_policy(name).await;

    /// List tokens.
    AclTokens: Get "/v1/acl/tokens", Management, Server,
        () => Vec<types::AclToken>, [list], acl::tokens().await;

    /// Create a token. Only this response contains its secret.
    CreateAclToken: Put "/v1/acl/token", Management, Server,
        types::AclToken => types::AclToken, [], acl::create_token().await;

    /// Read the request's own token. Any valid token may do so.
    OwnAclToken: Get "/v1/acl/token/self", Handler, Server,
        () => types::AclToken, [], acl::own_token();

    /// Create a one-time token for the request's own token. Root on a server gets one for a new management token that lasts 12 hours.
    CreateOneTimeToken: Put "/v1/acl/token/onetime", Handler, Server,
        () => types::OneTimeTokenResponse, [], one_time::create().await;

    /// Exchange a one-time token, within 10 minutes, for its ACL token.
    ExchangeOneTimeToken: Put "/v1/acl/token/onetime/exchange", Public, Server,
        types::OneTimeTokenExchangeRequest => types::OneTimeTokenExchangeResponse, [], one_time::exchange().await;

    /// Read a token.
    AclToken(accessor): Get "/v1/acl/token/{accessor}", Management, Server,
        () => types::AclToken, [blocking], acl::token(accessor).await;

    /// Update a token, or create a client token with the given `AccessorID` and `SecretID`.
    UpdateAclToken(accessor): Put "/v1/acl/token/{accessor}", Management, Server,
        types::AclToken => types::AclToken, [], acl::update_token(accessor).await;

    /// Delete a token.
    DeleteAclToken(accessor): Delete "/v1/acl/token/{accessor}", Management, Server,
        () => (), [], acl::delete_token(accessor).await;
}
