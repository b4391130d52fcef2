# A task that is a modular service of nixpkgs.
{ pkgs }:
{
  job.tunnel.group.tunnel = {
    network.port.tls.static = 8443;
    task.snid = {
      modular_service = {
        imports = [ pkgs.snid.services.default ];
        snid = {
          listen = [ "tcp:8443" ];
          mode = "tcp";
          backendCidrs = [ "10.0.0.0/16" ];
        };
      };
      resources.memory = 64;
    };
  };
}
