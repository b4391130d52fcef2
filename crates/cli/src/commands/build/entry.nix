# Evaluates a job file for `floe deploy`. floe writes this file beside a copy of nix/lib/jobs.
{
  # The job file: relative to the flake's source, or absolute without a flake.
  file,
  # { reference, sourceInfo } of the project's flake, or null.
  flake,
  system,
  # The values of -var.
  args,
  # Whether a value for an argument that the file does not take is an error.
  isStrict,
}:
let
  locked = builtins.getFlake flake.reference;

  # Pure evaluation can only open the flake's copy in the store, which has no Git revision. Calling `outputs` again with the revision gives
  # the same packages as `nix build`.
  sourceInfo = locked.sourceInfo // flake.sourceInfo;
  outputs = (import "${locked}/flake.nix").outputs (locked.inputs // { inherit self; });
  self =
    outputs
    // sourceInfo
    // {
      inherit (locked) inputs outPath;
      inherit outputs sourceInfo;
      _type = "flake";
    };

  nixpkgs =
    locked.inputs.nixpkgs
      or (throw "the flake has no input named nixpkgs, from which floe takes `pkgs` and `lib`: add inputs.nixpkgs.url to flake.nix");
  needsFlake = name: throw "`${name}` needs a flake: there is no flake.nix in the directory of ${file} or above it";

  provided =
    if flake == null then
      {
        pkgs = import <nixpkgs> { inherit system; };
        lib = import <nixpkgs/lib>;
        self = needsFlake "self";
        inputs = needsFlake "inputs";
      }
    else
      {
        pkgs = nixpkgs.legacyPackages.${system} or (throw "the flake's nixpkgs has no packages for ${system}");
        inherit (nixpkgs) lib;
        inherit self;
        inputs = locked.inputs // {
          inherit self;
        };
      };

  root = if flake == null then "" else builtins.unsafeDiscardStringContext sourceInfo.outPath;
  path = /. + "${root}/${file}";

  declared = if builtins.isFunction (import path) then builtins.functionArgs (import path) else { };
  unknown = builtins.attrNames (removeAttrs args (builtins.attrNames declared));

  read = (import ./jobs { inherit (provided) lib; }).read {
    file = path;
    args = provided // { inherit system; } // args;
  };
  json = builtins.toJSON {
    job = read.jobs;
    inherit (read) origins;
  };
in
if isStrict && unknown != [ ] then
  throw "-var ${builtins.head unknown}: ${file} has no argument of that name"
else
  {
    json = builtins.unsafeDiscardStringContext json;
    context = builtins.getContext json;
  }
