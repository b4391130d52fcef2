#!/usr/bin/env bash
# Copies the package $compiled to $out, and points its program at $interpreter and at the directories in $libraries.
# It then starts the program, unless $canExecute is empty, as when hosts are cross-compiled.
set -euo pipefail
: "${compiled:?}" "${out:?}" "${interpreter:?}" "${libraries:?}" "${canExecute?}"

cp -R --no-preserve=ownership "$compiled" "$out"
chmod -R u+w "$out"
patchelf --set-interpreter "$interpreter" "$out/bin/floe"
patchelf --set-rpath "$libraries" "$out/bin/floe"
if [ -n "$canExecute" ] && ! "$out/bin/floe" version >/dev/null; then
  echo "floe does not start with the libraries of the hosts' nixpkgs, which may be older than floe's own. To compile floe with the hosts'," >&2
  echo 'remove nixosModules.relink from the flake, and add this input: floe.inputs.nixpkgs.follows = "nixpkgs";' >&2
  exit 1
fi
# Without this reference, a garbage collection would delete the compiled package, and the next update would compile it again.
mkdir -p "$out/nix-support"
echo "$compiled" >"$out/nix-support/compiled"
