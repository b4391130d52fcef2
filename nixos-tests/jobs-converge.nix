# One host with a page and its migration. The page shows the name of the generation.
{ cluster, ... }:
let
  generation = name: migration: {
    hosts.one = {
      role = "both";
      address = "192.168.1.2";
    };
    jobs =
      arguments:
      let
        inherit ((import ./web-job.nix 1 arguments).web.group) web;
        inherit (web.task) server;
      in
      {
        schema = {
          type = "batch";
          group.schema = {
            inherit (web) ephemeral_disk;
            task.run = server // {
              config = server.config // {
                args = [
                  "sh"
                  "-c"
                  migration
                ];
              };
            };
          };
        };
        web = {
          depends_on.job = "schema";
          group.web = web // {
            shutdown_delay = "0s";
            task.server = server // {
              template = server.template // {
                data = name;
              };
            };
          };
        };
      };
  };
in
import ./deployed.nix {
  inherit cluster;
  generations = builtins.mapAttrs generation {
    first = "echo schema 1";
    next = "echo schema 2";
    broken = "echo no such table >&2; exit 1";
  };
  # The host has a job of its own, which the same unit submits.
  module =
    { config, lib, ... }:
    {
      services.floe.jobs = lib.mkIf config.services.floe.enable {
        sweep.group.sweep = {
          count = 0;
          task.sweep = {
            driver = "exec";
            config.command = "/bin/true";
          };
        };
      };
    };
  rebooted = [ "one" ];
}
