# A task's `modular_service`. refused.txt has the errors.
{ self, nixpkgs }:
let
  pkgs = nixpkgs.legacyPackages.x86_64-linux;
  inherit (nixpkgs) lib;
  expect = is: found: { inherit is found; };
  eval = file: self.lib.evalJobs { inherit pkgs file; };
  taskOf = more: task: (eval ({ job.a.group.g.task.t = task; } // more)).a.group.g.task.t;

  greeter =
    { config, ... }:
    {
      options.greeter.text = lib.mkOption { type = lib.types.str; };
      config = {
        process.argv = [
          "${pkgs.hello}/bin/hello"
          config.configData."greeting.txt".path
        ];
        configData."greeting.txt".text = config.greeter.text;
      };
    };
  greeting = text: {
    imports = [ greeter ];
    greeter = { inherit text; };
  };
  task = taskOf { } { modular_service = greeting "hi"; };
  fileOf = task: builtins.head task.config.args;
in
lib.mapAttrs' (name: lib.nameValuePair "modular-service-${name}") (
  {
    task =
      expect
        [
          [
            "config"
            "driver"
          ]
          "nix"
          "${pkgs.hello}/bin/hello"
        ]
        [ (builtins.attrNames task) task.driver task.config.command ];
    file-is-a-dependency = expect true (
      builtins.hasContext (fileOf task) && lib.hasSuffix "greeting.txt" (fileOf task)
    );
    changed-file-changes-the-job = expect false (
      fileOf task == fileOf (taskOf { } { modular_service = greeting "ho"; })
    );
    over-defaults =
      expect "nix"
        (taskOf { defaults.task.driver = "docker"; } { modular_service = greeting "hi"; }).driver;
    in-defaults = expect task (taskOf { defaults.task.modular_service = greeting "hi"; } { });
    own-settings = expect [ "exec" "/local" ] (
      let
        own = taskOf { } {
          modular_service = greeting "hi";
          driver = "exec";
          config.work_dir = "/local";
        };
      in
      [
        own.driver
        own.config.work_dir
      ]
    );
    unused = expect { } (taskOf { } { modular_service = lib.mkIf false (greeting "hi"); });
  }
  // lib.optionalAttrs (!nixpkgs ? isStub) {
    of-nixpkgs = expect (lib.getExe pkgs.snid) (eval ./jobs/tunnel.nix)
    .tunnel.group.tunnel.task.snid.config.command;
  }
)
