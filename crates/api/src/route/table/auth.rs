//! Routes: ACL roles and single sign-on.

routes! {
    auth "ACL roles and single sign-on";

    /// List roles.
    AclRoles: Get "/v1/acl/roles", Management, Server,
        () => Vec<model::acl::AclRole>, [list], roles::list().await;

    /// Create a role.
    CreateAclRole: Put "/v1/acl/role", Management, Server,
        model::acl::AclRole => model::acl::AclRole, [], roles::put(String::new()).await;

    /// Read a role.
    ReadAclRole(id): Get "/v1/acl/role/{id}", Management, Server,
        () => model::acl::AclRole, [blocking], roles::read(id).await;

    /// Read a role by name.
    AclRoleByName(name): Get "/v1/acl/role/name/{name}", Management, Server,
        () => model::acl::AclRole, [blocking], roles::read_by_name(name).await;

    /// Replace a role.
    UpdateAclRole(id): Put "/v1/acl/role/{id}", Management, Server,
        model::acl::AclRole => model::acl::AclRole, [], roles::put(id).await;

    /// Delete a role.
    DeleteAclRole(id): Delete "/v1/acl/role/{id}", Management, Server,
        () => (), [], roles::delete(id).await;

    /// List the names and types of auth methods.
    AuthMethods: Get "/v1/acl/auth-methods", Public, Server,
        () => Vec<types::AuthMethodListStub>, [list], auth_methods::list().await;

    /// Create or replace the auth method in the body.
    CreateAuthMethod: Put "/v1/acl/auth-method", Management, Server,
        model::acl::AuthMethod => model::acl::AuthMethod, [], auth_methods::put(String::new()).await;

    /// Read an auth method, without its client secret.
    ReadAuthMethod(name): Get "/v1/acl/auth-method/{name}", Management, Server,
        () => model::acl::AuthMethod, [blocking], auth_methods::read(name).await;

    /// Create or update an auth method. Omitted fields other than `Default` keep their values.
    UpdateAuthMethod(name): Put "/v1/acl/auth-method/{name}", Management, Server,
        model::acl::AuthMethod => model::acl::AuthMethod, [], auth_methods::put(name).await;

    /// Delete an auth method and its binding rules. Its tokens stay valid.
    DeleteAuthMethod(name): Delete "/v1/acl/auth-method/{name}", Management, Server,
        () => (), [], auth_methods::delete(name).await;

    /// List binding rules.
    BindingRules: Get "/v1/acl/binding-rules", Management, Server,
        () => Vec<model::acl::BindingRule>, [list], auth_methods::rules().await;

    /// Create a binding rule.
    CreateBindingRule: Put "/v1/acl/binding-rule", Management, Server,
        model::acl::BindingRule => model::acl::BindingRule, [], auth_methods::put_rule(String::new()).await;

    /// Read a binding rule.
    ReadBindingRule(id): Get "/v1/acl/binding-rule/{id}", Management, Server,
        () => model::acl::BindingRule, [blocking], auth_methods::rule(id).await;

    /// Update a binding rule.
    UpdateBindingRule(id): Put "/v1/acl/binding-rule/{id}", Management, Server,
        model::acl::BindingRule => model::acl::BindingRule, [], auth_methods::put_rule(id).await;

    /// Delete a binding rule.
    DeleteBindingRule(id): Delete "/v1/acl/binding-rule/{id}", Management, Server,
        () => (), [], auth_methods::delete_rule(id).await;

    /// Exchange a JWT for an ACL token.
    Login: Put "/v1/acl/login", Public, Server,
        types::LoginRequest => types::AclToken, [], login::with_jwt().await;

    /// Start an OIDC login.
    StartOidcLogin: Put "/v1/acl/oidc/auth-url", Public, Server,
        types::OidcRequest => types::OidcAuthUrl, [], login::start_oidc().await;

    /// Exchange an OIDC authorization code for an ACL token.
    CompleteOidcLogin: Put "/v1/acl/oidc/complete-auth", Public, Server,
        types::OidcRequest => types::AclToken, [], login::complete_oidc().await;
}
