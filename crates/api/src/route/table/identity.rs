//! Routes: Workload identity.

routes! {
    identity "Workload identity";

    /// List the public keys that verify workload identities.
    Jwks: Get "/.well-known/jwks.json", Public, Server,
        () => types::JsonWebKeySet, [], identity::jwks().await;

    /// Read the OIDC discovery document. Without `server.oidc_issuer` it returns 404.
    OidcDiscovery: Get "/.well-known/openid-configuration", Public, Server,
        () => types::OidcDiscovery, [], identity::discovery();
}
