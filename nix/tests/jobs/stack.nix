# Jobs that use the module system. stack-merged.nix has the expected result.
{ lib, config, ... }:
{
  imports = [
    ./shared.nix
    ./shared.nix
    { site.domain = "example.invalid"; }
    {
      report.task.count = {
        driver = "exec";
        config.command = "wc";
      };
    }
    {
      job.web.group.web = {
        count = lib.mkDefault 1;
        network.port.admin = { };
        task.server.config.image = "web:old";
        task.server.template = [
          {
            data = "a";
            destination = "local/a";
          }
        ];
      };
      job.removed.type = "batch";
    }
  ];

  job.removed = lib.mkForce null;
  job.debug = lib.mkIf false { type = "batch"; };
  job.web = {
    datacenters = [ "dc2" ];
    group.web = {
      count = 3;
      constraint = {
        attribute = "\${node.class}";
        value = "web";
      };
      network.port.http.to = 80;
      service.name = "web";
      ephemeral_disk = lib.mkIf false { sticky = true; };
      task.server = lib.mkMerge [
        {
          config.image = lib.mkForce "web:new";
          config.args = [
            "\${PORT:-80}"
            (lib.mkIf false "-v")
          ];
          resources.memory = 256;
          resources.cpu = null;
          env.PORT = config.job.web.group.web.network.port.http.to;
        }
        (lib.mkIf true {
          template = {
            data = "b";
            destination = "local/b";
          };
        })
      ];
    };
  };
}
