# Imported by stack.nix: a project's own option, and defaults.
{
  lib,
  config,
  memory ? 64,
}:
{
  options.site.domain = lib.mkOption { type = lib.types.str; };

  config.defaults = {
    job.datacenters = [ "dc1" ];
    group = {
      network.mode = "bridge";
      constraint.distinct_hosts = true;
    };
    task = lib.mkMerge [
      {
        driver = "docker";
        resources = {
          inherit memory;
          cpu = 50;
        };
        env.DOMAIN = config.site.domain;
      }
      ({ name }: { env.TASK = name; })
      ({ config }: lib.mkIf (config.driver == "docker") { config.init = true; })
    ];
    service.provider = "nomad";
  };
}
