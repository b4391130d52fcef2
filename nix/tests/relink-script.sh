#!/usr/bin/env bash
# Runs nix/relink.sh on a package with the layout of nix/package.nix. A stub of patchelf appends its arguments to the program, which is a script.
set -Eeuo pipefail
relink=$(realpath "$(dirname "$0")/../relink.sh")
top=$(mktemp -d)
trap 'chmod -R u+w "$top"; rm -rf "$top"' EXIT
trap 'echo "relink-script.sh: failed in line $LINENO" >&2' ERR
cd "$top"
mkdir -p bin compiled/{bin,share/man/man1}
cat >bin/patchelf <<'STUB'
#!/bin/sh
echo "# $1 $2" >>"$3"
STUB
cat >compiled/bin/floe <<'STUB'
#!/bin/sh
exit "$STATUS"
STUB
chmod +x bin/patchelf compiled/bin/floe
ln -s floe compiled/bin/nomad
touch compiled/share/man/man1/floe.1.gz
chmod -R a-w compiled
export PATH=$top/bin:$PATH compiled=$top/compiled interpreter=/glibc/ld.so libraries=/glibc:/libgcc

out=native canExecute=1 STATUS=0 bash "$relink"
[ "$(grep '^# ' native/bin/nomad)" = $'# --set-interpreter /glibc/ld.so\n# --set-rpath /glibc:/libgcc' ]
[ "$(readlink native/bin/nomad)" = floe ]
[ -e native/share/man/man1/floe.1.gz ]
[ "$(cat native/nix-support/compiled)" = "$compiled" ]
[ "$(grep -c '^# ' compiled/bin/floe || true)" = 0 ]

status=0
out=too-old canExecute=1 STATUS=1 bash "$relink" 2>log || status=$?
[ "$status" = 1 ]
grep -qF 'floe does not start' log

out=cross canExecute='' STATUS=126 bash "$relink"
diff -r native cross
