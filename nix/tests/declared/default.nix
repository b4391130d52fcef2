# What mkCluster makes of cluster.variables and cluster.objects.
{ self, nixpkgs }:
let
  inherit (nixpkgs) lib;
  expect = is: found: { inherit is found; };
  inventory = import ./hosts.nix;
  cluster = self.lib.mkCluster {
    inherit inventory;
    jobs = { };
  };
  unitOf =
    host: cluster.nixosConfigurations.${host}.config.systemd.services.floe-cluster-jobs or null;
  names = [
    "variable-mail-token"
    "variable-shop.nomad.apps.shop.DB_PASSWORD"
    "variable-sso-secret"
  ];
  encrypted =
    tool: isServer:
    let
      module = import ../../lib/secrets.nix {
        inherit tool;
        host = {
          inherit isServer;
          name = "one";
        };
        variableSecrets = builtins.attrNames cluster.inventory.cluster.variableSecrets;
        find = lib.id;
      };
    in
    builtins.filter (lib.hasPrefix "floe-variable") (
      builtins.attrNames (module.age or module.sops).secrets
    );
  fileWith =
    secrets:
    (import ../../lib/inventory.nix (lib.recursiveUpdate inventory { cluster = { inherit secrets; }; }))
    .cluster.variables."nomad/apps/shop@shop".MAIL_TOKEN.file;
in
{
  declared-secrets-are-credentials = expect (map (name: "/etc/floe/${name}") names) (
    map (line: lib.last (builtins.split ":" line)) (
      builtins.filter (lib.hasPrefix "secret-") (unitOf "one").serviceConfig.LoadCredential
    )
  );
  declared-secrets-skip-clients =
    expect
      [
        null
        [ ]
      ]
      [ (unitOf "worker") (encrypted "agenix" false) ];
  declared-secrets-by-agenix = expect (map (name: "floe-${name}") names) (encrypted "agenix" true);
  declared-secrets-by-sops-nix = expect (map (name: "floe-${name}") names) (
    encrypted "sops-nix" true
  );
  declared-secrets-follow-the-tool =
    expect
      [
        "/run/agenix/floe-variable-mail-token"
        "/run/secrets/floe-variable-mail-token"
      ]
      (
        map fileWith [
          "agenix"
          "sops-nix"
        ]
      );
  declared-objects-need-jobs =
    expect false
      (builtins.tryEval
        (self.lib.mkCluster { inherit inventory; })
        .nixosConfigurations.one.config.services.floe.cluster.objects
      ).success;
}
