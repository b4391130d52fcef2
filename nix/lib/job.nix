# lib.mkJob: jobs that are written in Nix, as a file that `floe job run` takes. An invalid job fails the build.
{ self, evalJobs }:
{
  # Of the machine that builds it.
  pkgs,
  # A .nix job file, or its value.
  job,
  # Further arguments of the file, such as `self` and `inputs`.
  args ? { },
}:
let
  inherit (builtins) attrNames isAttrs;
  usesModules =
    value:
    if isAttrs value then
      !(value ? outPath) && (value ? _type || builtins.any usesModules (builtins.attrValues value))
    else
      builtins.isFunction value || builtins.isList value && builtins.any usesModules value;
  # A plain set with one job is HCL's JSON syntax, so existing callers may have escaped `${` as `$${`.
  isHclJson =
    isAttrs (job.job or null)
    && builtins.length (attrNames job.job) == 1
    &&
      removeAttrs job [
        "job"
        "variable"
        "variables"
        "locals"
        "//"
        "literal"
      ] == { }
    && !usesModules job;
  contents =
    if isHclJson then
      job
    else
      {
        literal = true;
        job = evalJobs {
          inherit pkgs args;
          file = job;
        };
      };
  names = attrNames contents.job;
  name =
    if names == [ ] then
      throw "lib.mkJob: the file has no job: write { job.NAME = { ... }; }"
    else if builtins.length names == 1 then
      builtins.head names
    else
      "jobs";
  json = pkgs.writeText "${name}.json" (builtins.toJSON contents);
in
pkgs.runCommand "${name}.json"
  {
    nativeBuildInputs = [ self.packages.${pkgs.stdenv.hostPlatform.system}.floe ];
    passthru = { inherit contents; };
  }
  ''
    floe job validate ${json}
    cp ${json} $out
  ''
