# The forms of a job file, and the places that take one. The e2e tests in nix_modules.rs cover errors and compare with the built-in evaluator.
{
  self,
  lib,
  pkgs,
  machine,
}:
let
  eval = file: self.lib.evalJobs { inherit pkgs file; };
  job = {
    task.t = {
      driver = "exec";
      config.command = "$\${HOME}";
    };
  };
  mkJob = job: (self.lib.mkJob { inherit pkgs job; }).contents;
  clusterJobs =
    jobs:
    (self.lib.mkCluster {
      inherit jobs;
      inventory = ../../../hosts/single.nix;
      specialArgs.inputs.name = "given";
    }).nixosConfigurations;
  declared =
    jobs: (builtins.head (builtins.attrValues (clusterJobs jobs))).config.services.floe.cluster.jobs;
  hostFile =
    given:
    builtins.fromJSON (
      builtins.unsafeDiscardStringContext
        (machine {
          services.floe = {
            enable = true;
            server.enable = true;
            jobs.a = given;
          };
        }).config.services.floe.jobTexts.a
    );
  merged = (import ./stack-merged.nix).job;
  template = ../../../templates/default/jobs.nix;
  packaged = eval (
    { pkgs, system }: {
      job.a.task.t = {
        env = {
          inherit system;
          file = ./shared.nix;
        };
        config.packages = [ pkgs.hello ];
      };
    }
  );
  expect = expected: found: { inherit expected found; };

  cases = {
    modules-merge = expect merged (eval ./stack.nix);
    unset-options-are-absent = expect { a = { }; } (eval {
      job.a.type = null;
    });
    named-app = expect { a.app = "shop"; } (eval {
      app = "shop";
      job.a = { };
    });
    job-called-app = expect { app = job; } (eval {
      app = job;
    });
    own-option-called-app = expect { shop = { }; } (
      eval (
        { config, ... }: {
          imports = [ { options.app = lib.mkOption { type = lib.types.str; }; } ];
          app = "shop";
          job.${config.app} = { };
        }
      )
    );
    no-jobs = expect { } (eval { });
    jobs-by-name = expect { a = job; } (eval {
      a = job;
    });
    conditional-jobs-by-name = expect { a = job; } (
      eval (
        lib.mkMerge [
          { a = job; }
          (lib.mkIf false { b = job; })
        ]
      )
    );
    jobs-by-reserved-names =
      expect
        {
          config = job;
          job = job;
        }
        (eval {
          config = job;
          job = job;
        });
    jobs-named-after-blocks =
      expect
        {
          group = job;
          task = job;
        }
        (eval {
          job.group = job;
          job.task = job;
        });
    all-arguments = expect { a.name = pkgs.stdenv.hostPlatform.system; } (
      eval (args: {
        job.a.name = args.system;
      })
    );
    packages-and-paths-become-strings = expect {
      env = {
        inherit (pkgs.stdenv.hostPlatform) system;
        file = "${./shared.nix}";
      };
      config.packages = [ "${pkgs.hello}" ];
    } packaged.a.task.t;
    packages-keep-their-context = expect true (
      builtins.hasContext (builtins.toJSON packaged.a.task.t.config)
    );
    the-module-alone =
      expect { a = job; }
        (lib.evalModules {
          modules = [
            self.lib.jobModule
            { job.a = job; }
          ];
        }).config.rendered;

    mkjob-keeps-hcl-json = expect { job.a = job; } (mkJob {
      job.a = job;
    });
    mkjob-takes-a-file = expect {
      literal = true;
      job = merged;
    } (mkJob ./stack.nix);
    mkjob-takes-one-module-job =
      expect
        {
          literal = true;
          job.a = job;
        }
        (mkJob {
          job.a = lib.mkIf true job;
        });

    cluster-keeps-jobs-by-name =
      expect
        {
          a = job;
          b = ../../demo.nix;
        }
        (
          declared (_: {
            a = job;
            b = ../../demo.nix;
          })
        );
    cluster-takes-a-file = expect (builtins.mapAttrs (_: job: job // { literal = true; }) merged) (
      declared ./stack.nix
    );
    cluster-passes-special-args =
      expect "given"
        (declared ({ inputs }: { job.a.name = inputs.name; })).a.name;

    host-keeps-inline-jobs = expect { job.a = job; } (hostFile job);
    host-takes-literal-jobs = expect {
      literal = true;
      job.a = job;
    } (hostFile (job // { literal = true; }));
    host-takes-a-file = expect {
      literal = true;
      job = merged;
    } (hostFile ./stack.nix);
    host-passes-pkgs = expect "${pkgs.busybox}/bin/busybox" (hostFile template)
    .job.welcome.group.web.task.server.config.command;
  };
in
{
  count = builtins.length (builtins.attrNames cases);
  problems = lib.mapAttrsToList (
    name: case:
    "jobs: ${name}: found ${builtins.toJSON case.found}, expected ${builtins.toJSON case.expected}"
  ) (lib.filterAttrs (_: case: case.found != case.expected) cases);
}
