# The web UI's bundle. The npm packages come from the lock file, with its hashes; only those that the build needs are fetched.
{
  lib,
  fetchurl,
  nodejs,
  # An older nixpkgs builds the bundle with its default version.
  nodejs_26 ? nodejs,
  runCommand,
  stdenv,
}:
let
  lock = lib.importJSON ../ui/package-lock.json;
  cpu =
    {
      x86_64-linux = "x64";
      aarch64-linux = "arm64";
    }
    .${stdenv.buildPlatform.system};
  isNeeded =
    path: package:
    path != ""
    && !(package.dev or false)
    && builtins.elem "linux" (package.os or [ "linux" ])
    && builtins.elem cpu (package.cpu or [ cpu ]);
  unpack =
    path: package:
    let
      name = builtins.head (builtins.match ".*node_modules/(.*)" path);
      tarball = fetchurl {
        url = "https://registry.npmjs.org/${name}/-/${baseNameOf name}-${package.version}.tgz";
        hash = package.integrity;
      };
    in
    ''
      mkdir -p ${path}
      tar --extract --file ${tarball} --strip-components 1 --directory ${path}
    '';
in
runCommand "floe-ui" { nativeBuildInputs = [ nodejs_26 ]; } ''
  cp -r ${../ui/src} src
  cp -r ${../ui/scripts} scripts
  cp ${../ui/package.json} package.json
  cp ${../ui/tsconfig.json} tsconfig.json
  ${lib.concatStringsSep "" (lib.mapAttrsToList unpack (lib.filterAttrs isNeeded lock.packages))}
  node scripts/build.js
  mv dist $out
''
