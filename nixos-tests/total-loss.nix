# A server and a client with PostgreSQL, which back up to an SFTP server on the operator's machine.
{ cluster, ... }:
let
  machines = import ./deployed.nix {
    inherit cluster;
    generations.first = {
      cluster.backup = {
        repository = "sftp:root@192.168.1.1:/srv/repository";
        # The real key exists only once the machine has booted; see known_hosts_file below.
        hostKey = "ssh-ed25519 AAAA";
      };
      hosts = {
        one = {
          address = "192.168.1.2";
          role = "server";
        };
        two = {
          address = "192.168.1.3";
          role = "client";
        };
      };
      jobs.db.group.db = {
        volume.data = {
          type = "host";
          source = "db";
        };
        backup = {
          schedule = "manual";
          consistency = "stop";
        };
        update.min_healthy_time = "1s";
        task.postgres = {
          driver = "docker";
          kill_signal = "SIGINT";
          config = {
            image = "docker-archive:/var/cache/floe-stack/postgres.tar";
            command = "/bin/sh";
            args = [
              "-ec"
              "[ -d /data/pg ] || initdb -D /data/pg --auth=trust; exec postgres -D /data/pg -h 127.0.0.1 -k /tmp"
            ];
          };
          volume_mount = {
            volume = "data";
            destination = "/data";
          };
          resources.memory = 256;
        };
      };
    };
    module =
      { config, lib, ... }:
      {
        services.floe.settings.backup.known_hosts_file = "/var/lib/known-hosts";
        services.floe.client.hostVolumes = lib.mkIf config.services.floe.client.enable {
          db.path = "/srv/db";
        };
      };
  };
in
machines
// {
  two = {
    imports = [
      machines.two
      ./stack-images.nix
    ];
    systemd.tmpfiles.rules = [ "d /srv/db 0700 999 999 -" ];
  };
  admin = {
    imports = [ machines.admin ];
    services.openssh.enable = true;
    environment.etc."disaster-recovery.md".text = builtins.readFile ../docs/guide/disaster-recovery.md;
  };
}
