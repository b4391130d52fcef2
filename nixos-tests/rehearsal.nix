# mkCluster's `rehearse`, for an inventory with secrets and services that the VMs lack, and with jobs that they can and cannot run.
{ self, system }:
let
  jobs =
    { pkgs, lib, ... }@args:
    let
      inherit (import ./web-job.nix 1 args) web;
      script = text: {
        group.main.task.main = {
          driver = "exec";
          config.command = lib.getExe' pkgs.busybox "busybox";
          config.args = [
            "sh"
            "-c"
            text
          ];
          resources.memory = 32;
        };
      };
    in
    {
      migrate = lib.recursiveUpdate (script "test -n \"$KEY\"") {
        type = "batch";
        group.main.volume.data = {
          type = "host";
          source = "data";
        };
        group.main.task.main = {
          secret.own = {
            provider = "nomad";
            path = "nomad/jobs/migrate";
          };
          env.KEY = "\${secret.own.KEY}";
        };
      };
      web = lib.recursiveUpdate web {
        depends_on.job = "migrate";
        group.web.network.port.http.host_network = "public";
        group.web.task.server.template.data =
          ''{{ with nomadVar "nomad/jobs/web" }}{{ .greeting }}{{ end }}'';
      };
      db.group.db.task.db = {
        driver = "docker";
        config.image = "images.floe/db:1";
      };
      report = script "false" // {
        depends_on.job = "db";
      };
      foreign = script "false" // {
        constraint = {
          attribute = "$\${attr.cpu.arch}";
          value = if system == "x86_64-linux" then "arm64" else "amd64";
        };
      };
      mailer = script "false";
      yearly = script "false" // {
        type = "batch";
        periodic.crons = [ "@yearly" ];
      };
    };
  cluster = self.lib.mkCluster {
    inherit jobs;
    inventory = {
      cluster = {
        name = "test";
        secrets = "files";
        hostNetworks.public.defaultRoute = true;
        extraSecrets = [ "token" ];
        variables."nomad/jobs/migrate".KEY.file = "key";
        objects.volumes.data.host = "worker";
        backup.repository = "rest:https://backup.invalid/floe";
        notifications.heartbeat.urlFile = "heartbeat-url";
      };
      hosts.control = {
        address = "192.168.1.1";
        role = "server";
      };
      hosts.worker = {
        address = "192.168.1.2";
        role = "client";
      };
    };
  };
in
cluster.rehearsalModule {
  inherit system;
  variables."nomad/jobs/web".greeting = "it's \"rehearsed\"";
  skip = [
    "db"
    "foreign"
    "mailer"
    "report"
  ];
  modules = [ { virtualisation.memorySize = 1024; } ];
  testScript = builtins.readFile ./rehearsal.py;
}
