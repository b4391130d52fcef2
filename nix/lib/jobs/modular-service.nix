# A task's `modular_service`: evaluates one of nixpkgs' modular services with nixpkgs' own portable options, and returns the task's `config`.
{
  lib,
  # Null if the caller has none.
  pkgs,
  # Where the option is, and its definitions.
  path,
  definitions,
}:
let
  option = builtins.concatStringsSep "." path;
  fail = message: throw "The option `${option}' ${message}.";

  library = pkgs.path + "/lib/services/lib.nix";
  portable =
    if pkgs == null then
      fail "needs packages: pass `pkgs' to lib.evalJobs"
    else if !builtins.pathExists library then
      fail "needs a nixpkgs that has lib/services, such as NixOS 26.11"
    else
      import library { inherit lib; };

  # Each file stays in the store, so a changed one is a new version of the job.
  inStore = {
    options.configData = lib.mkOption {
      type = lib.types.lazyAttrsOf (
        lib.types.submodule ({ config, ... }: { config.path = "${config.source}"; })
      );
    };
  };
  type =
    (portable.configure {
      serviceManagerPkgs = pkgs;
      extraRootModules = [ inStore ];
    }).serviceSubmodule;
  service =
    (lib.evalModules {
      prefix = lib.take (builtins.length path - 1) path;
      modules = [
        { options.modular_service = lib.mkOption { inherit type; }; }
      ]
      ++ map (d: {
        _file = d.file;
        config.modular_service = d.value;
      }) definitions;
    }).config.modular_service;

  failed = map (a: a.message) (builtins.filter (a: !a.assertion) service.assertions);
  inherit (service.process) argv;
  warn =
    value: builtins.foldl' (rest: text: lib.warn "${option}: ${text}" rest) value service.warnings;
in
if service.services != { } then
  fail "has the sub-services ${builtins.concatStringsSep ", " (builtins.attrNames service.services)}, but a task runs one process: give each its own task"
else if failed != [ ] then
  throw "The option `${option}' has failed assertions:\n${
    lib.concatMapStringsSep "\n" (m: "- ${m}") failed
  }"
else if argv == [ ] then
  fail "has an empty process.argv"
else
  warn {
    command = builtins.head argv;
    args = builtins.tail argv;
  }
