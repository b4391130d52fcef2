# The examples of docs/reference/declarations.md and of the guide.
{
  cluster = {
    name = "test";
    secrets = "files";
    variables."nomad/apps/shop@shop" = {
      DB_PASSWORD.generate = true;
      MAIL_TOKEN.file = "mail-token";
    };
    objects = {
      namespaces.tools.description = "Internal tools";
      nodePools.edge.description = "Public nodes";
      volumes."uploads@shop".host = "one";
      policies.read.rules.namespace."*".policy = "read";
      policies.mail = {
        rules.namespace.default.variables.path."shared/mail".capabilities = [ "read" ];
        attach.namespace = "tools";
      };
      roles.staff.policies = [ "read" ];
      authMethods.sso = {
        type = "OIDC";
        maxTokenTtl = "8h";
        clientSecretFile = "sso-secret";
        config = {
          OIDCDiscoveryURL = "https://id.example.com";
          OIDCClientID = "floe";
          AllowedRedirectURIs = [ "http://localhost:4649/oidc/callback" ];
          ListClaimMappings.groups = "groups";
        };
      };
      bindingRules.staff = {
        authMethod = "sso";
        selector = "staff in list.groups";
        bindType = "role";
        bindName = "staff";
      };
    };
    assume = {
      hosts.one.volumes = [ "archive" ];
      jobs = [ "db" ];
    };
  };
  hosts = {
    one = {
      address = "192.0.2.1";
      role = "both";
    };
    worker = {
      address = "192.0.2.2";
      role = "client";
    };
  };
}
