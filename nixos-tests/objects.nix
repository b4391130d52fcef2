# Three servers and a client, and an app with two secrets, a policy and a volume. Its page shows the secrets and the volume's first line.
{ cluster, ... }:
let
  generation =
    {
      source ? "data",
      policies ? { },
    }:
    {
      cluster = {
        variables = {
          "nomad/apps/shop".PASSWORD.generate = true;
          "shared/mail".TOKEN.file = "mail-token";
        };
        objects = {
          policies = policies // {
            mail = {
              rules.namespace.default.variables.path."shared/mail".capabilities = [ "read" ];
              attach = {
                namespace = "default";
                job = "web";
              };
            };
          };
          volumes.data = {
            host = "worker";
            parameters.mode = "0777";
          };
        };
      };
      hosts =
        builtins.mapAttrs
          (name: number: {
            role = if name == "worker" then "client" else "server";
            address = "192.168.1.${number}";
          })
          {
            one = "2";
            three = "3";
            two = "4";
            worker = "5";
          };
      jobs =
        arguments:
        let
          inherit ((import ./web-job.nix 1 arguments).web.group) web;
          inherit (web.task) server;
          read = path: {
            inherit path;
            provider = "nomad";
          };
        in
        {
          web.group.web = web // {
            shutdown_delay = "0s";
            volume.data = {
              inherit source;
              type = "host";
            };
            task.server = removeAttrs server [ "template" ] // {
              secret = {
                shop = read "nomad/apps/shop";
                mail = read "shared/mail";
              };
              env = {
                PASSWORD = "\${secret.shop.PASSWORD}";
                TOKEN = "\${secret.mail.TOKEN}";
              };
              volume_mount = {
                volume = "data";
                destination = "/data";
              };
              config = server.config // {
                args = [
                  "sh"
                  "-c"
                  "echo $TOKEN >>/data/starts; read first </data/starts; echo -n $PASSWORD $TOKEN $first >/local/index.html; exec $0 httpd -f -p 8080 -h /local"
                  server.config.command
                ];
              };
            };
          };
        };
    };
in
import ./deployed.nix {
  inherit cluster;
  generations = builtins.mapAttrs (_: generation) {
    first.policies.readers.rules = ''namespace "*" { policy = "read" }'';
    next = { };
    typo.source = "date";
  };
  # What `nix eval` would print.
  module =
    { config, ... }:
    {
      environment.etc."placement.json".text = builtins.unsafeDiscardStringContext (
        builtins.toJSON (builtins.toJSON config.services.floe.placement)
      );
    };
}
