# The forms of an inventory's `modules`, and the SSH keys that they may set.
{ self, nixpkgs }:
let
  inherit (nixpkgs) lib;
  expect = is: found: { inherit is found; };
  inventory = import ./hosts.nix;
  configOf = arguments: (self.lib.mkCluster arguments).nixosConfigurations.one.config;
  config = configOf { inventory = ./hosts.nix; };

  key = "ssh-ed25519 AAAA you@example";
  # The numbers of errors and of warnings about SSH keys.
  findings =
    changes:
    let
      found = configOf {
        inventory = lib.recursiveUpdate inventory changes;
        modules = [ { services.openssh.settings.PasswordAuthentication = lib.mkDefault false; } ];
      };
    in
    map (texts: builtins.length (builtins.filter (lib.hasPrefix "cluster.sshKeys: one has no") texts)) [
      (map (a: a.message) (builtins.filter (a: !a.assertion) found.assertions))
      found.warnings
    ];
  passes = changes: expect [ 0 0 ] (findings changes);
  passesWith = module: passes { hosts.one.modules = [ module ]; };
  admin = {
    users.users.admin.openssh.authorizedKeys.keys = [ key ];
  };
  toData = import ../../lib/inventory-data.nix;
in
{
  modules-path-and-set = expect [ "db" "r1" ] (
    with config.services.floe.client.meta;
    [
      role
      rack
    ]
  );
  modules-function = expect true (
    builtins.any (package: lib.hasPrefix "hello" package.name) config.environment.systemPackages
  );
  modules-of-a-pool =
    expect "db"
      (self.lib.mkCluster {
        inventory = lib.recursiveUpdate inventory {
          cluster.secrets = "files";
          pools.p = {
            max = 1;
            serverTypes = [ "cx33" ];
            locations = [ "fsn1" ];
            network = 1;
            modules = [ ./db.nix ];
          };
        };
      }).nixosConfigurations.pool-p.config.services.floe.client.meta.role;
  modules-as-data = expect [
    { }
    { }
    { }
  ] (builtins.head (toData { regions = [ inventory ]; }).regions).hosts.one.modules;

  login-without-keys = expect [ 1 0 ] (findings { });
  login-of-another-user = expect [ 1 0 ] (findings {
    hosts.one.modules = [ admin ];
  });
  login-of-the-target-user = passes {
    hosts.one = {
      targetUser = "admin";
      modules = [ admin ];
    };
  };
  login-by-the-inventory = passes { cluster.sshKeys = [ key ]; };
  login-by-a-module = passesWith { users.users.root.openssh.authorizedKeys.keys = [ key ]; };
  login-by-a-file = passesWith { users.users.root.openssh.authorizedKeys.keyFiles = [ ./db.nix ]; };
  login-by-password = passesWith { services.openssh.settings.PasswordAuthentication = true; };
  login-by-certificate = passesWith {
    services.openssh.settings.TrustedUserCAKeys = "/etc/ssh/ca.pub";
  };
  login-without-sshd = passesWith { services.openssh.enable = false; };
}
