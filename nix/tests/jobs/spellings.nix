# Every spelling that the built-in evaluator accepts. The module system must give the same job.
{
  lib,
  tag ? "v1",
}:
{
  job = [
    {
      spellings = {
        type = "";
        priority = "60";
        region = null;
        all_at_once = "1";
        vault_token = null;
        meta = [
          {
            number = 1;
            fraction = 0.5;
            flag = true;
            unset = null;
          }
        ];
        update = [
          {
            max_parallel = 2.0;
            stagger = "5s";
          }
        ];
        migrate = [ ];
        constraint = [
          null
          { distinct_hosts = true; }
        ];
        spread = {
          attribute = "\${node.datacenter}";
          target = [
            { b.percent = 60; }
            { a = [ { percent = 40; } ]; }
          ];
        };
        task.alone.driver = "exec";
        group = [
          {
            z = {
              shutdown_delay = 0;
              network = [
                {
                  port = [
                    { second = { }; }
                    {
                      first.to = 80;
                      unset = null;
                    }
                  ];
                }
              ];
              service = {
                name = "s";
                tags = [
                  1
                  true
                  "x"
                ];
                check = [
                  {
                    type = "http";
                    path = "/";
                    header.Accept = [
                      "a"
                      "b"
                    ];
                  }
                ];
                connect.sidecar_service = { };
              };
              task.t = [
                {
                  driver = "docker";
                  config = {
                    image = "web:${tag}";
                    args = [
                      "-c"
                      "echo \${PORT:-80} \$\${HOME} %{x} \${upper(\"a\")}"
                    ];
                    mount = [
                      {
                        type = "bind";
                        options = { };
                      }
                    ];
                    unset = null;
                    empty = [ ];
                  };
                  env = lib.genAttrs [ "imports" "config" "a.b" ] lib.id;
                  vault = { };
                  artifact = {
                    source = "https://example.invalid/a";
                    options.archive = false;
                  };
                  resources.device."nvidia/gpu" = [
                    { count = 1; }
                    { count = 2; }
                  ];
                }
              ];
            };
          }
          { a.task.t.driver = "exec"; }
        ];
      };
    }
  ];
}
