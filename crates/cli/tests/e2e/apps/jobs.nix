# A migration, a site and a periodic job. The migration records each run in the volume, and waits while the volume has a file `hold`.
{
  v ? "1",
  sql ? "true",
  start ? "true",
  report ? "yes",
}:
let
  task = script: {
    driver = "exec";
    config.command = "/bin/sh";
    config.args = [
      "-ec"
      script
    ];
    secret.app.provider = "nomad";
    secret.app.path = "nomad/apps/web";
    env.KEY = "\${secret.app.KEY}";
    env.V = v;
    resources.cpu = 20;
    resources.memory = 32;
  };
  periodic.report = {
    type = "batch";
    periodic.crons = [ "0 0 29 2 *" ];
    group.g.task.t = task "true";
  };
in
{
  job = (if report == "yes" then periodic else { }) // {
    migrate.type = "batch";
    migrate.group.g = {
      volume.data.type = "host";
      volume.data.source = "data";
      task.t = task "echo $V >>/data/runs; echo migrating $V; while [ -e /data/hold ]; do sleep 0.1; done; ${sql}" // {
        volume_mount.volume = "data";
        volume_mount.destination = "/data";
      };
    };
    web.depends_on.job = "migrate";
    web.update.min_healthy_time = "1s";
    web.group.g.task.t = task "${start}; echo serving $V $KEY.; exec sleep 10000";
  };
}
