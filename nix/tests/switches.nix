# What a switch does to the agent when one thing is said otherwise: NixOS restarts a unit that changed, unless only its X-Reload-Triggers= did.
{ lib, machine }:
let
  unitOf =
    settings:
    import ./unit.nix { inherit lib; }
      (machine {
        imports = [
          {
            services.floe = {
              enable = true;
              server.enable = true;
              server.keyringKeyFile = "/run/secrets/kek";
              client.enable = true;
              snapshots.directory = "/var/backups/floe";
            };
          }
          { services.floe = settings; }
        ];
      }).config.systemd.services.floe;
  withoutReload =
    text:
    builtins.filter (line: builtins.isString line && !lib.hasPrefix "X-Reload-Triggers=" line) (
      builtins.split "\n" text
    );
  before = unitOf { };
  switch =
    settings:
    let
      after = unitOf settings;
    in
    if after == before then
      "nothing"
    else if withoutReload after == withoutReload before then
      "reload"
    else
      "restart";
  expected = {
    nothing = {
      the-firewall.openFirewall = true;
      jobs.jobsOwner = "somebody";
    };
    reload = {
      the-log-level.logLevel = "debug";
      snapshots.snapshots.retain = 3;
      # Of a server without a client the unit says what it may write, so that one restarts.
      where-snapshots-are.snapshots.directory = lib.mkForce "/srv/backups";
      meta.client.meta.rack = "r1";
      a-class.client.nodeClass = "big";
      volumes.client.hostVolumes.data.path = "/srv/data";
      before-it-goes-down.client.drainOnShutdown = "5m";
      logs.client.logForwarders.journal.type = "journald";
      a-receiver-with-a-secret.notifications.webhook.chat.urlFile = "/run/secrets/chat";
      a-repository.backup = {
        repository = "/srv/restic";
        passwordFile = "/run/secrets/restic";
      };
      a-peer.federation.peers.hel = {
        addresses = [ "198.51.100.1" ];
        secretFile = "/run/secrets/hel";
      };
      the-cluster-name.server.clusterName = "production";
      another-kek.settings.keyring.age.recipients = [ "age1" ];
    };
    restart = {
      what-the-node-keeps.client.reserved.memory = 512;
      the-datacenter.datacenter = "fsn1";
      the-port.ports.http = 5646;
      a-driver.client.drivers.plain.socket = "/run/plain";
      workers.settings.server.num_schedulers = 1;
      # systemd hands it over when the unit starts.
      a-secret.joinTokenFile = "/run/secrets/token";
      # Beside what is reloaded.
      both-at-once = {
        logLevel = "debug";
        client.reserved.memory = 512;
      };
    };
  };
in
{
  count = builtins.length (builtins.concatMap builtins.attrNames (builtins.attrValues expected));
  problems = builtins.concatMap (
    wanted:
    builtins.concatMap (
      name:
      let
        found = switch expected.${wanted}.${name};
      in
      lib.optional (
        found != wanted
      ) "a switch of ${name} is to mean ${wanted} for the agent, and means ${found}"
    ) (builtins.attrNames expected.${wanted})
  ) (builtins.attrNames expected);
}
