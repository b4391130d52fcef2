# The scenarios: each a test of NixOS' test driver, as testers.runNixOSTest takes it. NAME.nix says which machines there are, NAME.py what is done
# with them, after what all scripts have in common. README.md says where they run.
{
  self,
  system ? "x86_64-linux",
}:
let
  withDefaults = inventory: {
    cluster = {
      name = "test";
      bindWildcardDefaultHostNetwork = false;
      # As files that were brought there. They are there after a reboot, as those of sops-nix and agenix are.
      bootstrapSecretFile = "/var/lib/secrets/bootstrap";
      joinTokenFile = "/var/lib/secrets/join-token";
      keyringKeyFile = "/var/lib/secrets/keyring-key";
    }
    // inventory.cluster or { };
    hosts = builtins.mapAttrs (_: host: { inherit system; } // host) inventory.hosts;
    pools = inventory.pools or { };
  };
  # Machines of an inventory, with what all of them have here.
  cluster =
    inventory:
    (self.lib.mkCluster {
      inventory =
        if inventory ? regions then
          { regions = map withDefaults inventory.regions; }
        else
          withDefaults inventory;
      jobs = inventory.jobs or null;
      modules = [ ./common.nix ];
    }).nodes;
  # One machine, a server and a client in one.
  alone = cluster {
    cluster.keyringKeyFile = null;
    hosts.machine = {
      address = "192.168.1.1";
      role = "both";
    };
  };
  scenario = name: {
    inherit name;
    nodes = import (./. + "/${name}.nix") { inherit cluster alone; };
    testScript =
      builtins.readFile ./common.py
      + (if builtins.elem name deployed then builtins.readFile ./deployed.py else "")
      + builtins.readFile (./. + "/${name}.py");
  };
  # The scenarios of `floe cluster apply`.
  deployed = [
    "apply"
    "failover"
    "install"
    "jobs-converge"
    "lifecycle"
    "objects"
    "regions"
    "rollback"
    "spread"
    "tailnet"
    "total-loss"
    "unattended"
    "upgrade"
  ];
in
builtins.listToAttrs (
  map
    (name: {
      inherit name;
      value = scenario name;
    })
    [
      "apply"
      "autoscaled"
      "bridge-network"
      "failover"
      "firewall"
      "gpu-cdi"
      "grow"
      "hung-disk"
      "install"
      "jobs-converge"
      "jobs-declared"
      "lifecycle"
      "objects"
      "ports"
      "quorum-loss"
      "raft"
      "reboot"
      "regions"
      "rollback"
      "secrets"
      "single"
      "snapshot-restore"
      "spread"
      "stack"
      "switch-keeps-tasks"
      "tailnet"
      "total-loss"
      "unattended"
      "upgrade"
      "wireguard"
    ]
)
// {
  rehearsal = import ./rehearsal.nix { inherit self system; };
}
