#!/usr/bin/env bash
# usage: nix/tests/update-script.sh NIX_BIN
# Runs the templates' floe-update.sh with real Nix and Git, and a stub of floe that records its calls.
set -Eeuo pipefail
templates=$(realpath "$(dirname "$0")/../../templates")
for file in floe-update.sh .github/workflows/floe-update.yml; do cmp "$templates"/{default,hetzner}/$file; done
top=$(mktemp -d)
trap 'chmod -R u+w "$top"; rm -rf "$top"' EXIT
trap 'echo "update-script.sh: failed in line $LINENO, from ${BASH_LINENO[*]}" >&2; cat "$top"/{log,calls} >&2' ERR
cd "$top"
export top HOME=$top TMPDIR=$top/tmp XDG_CACHE_HOME=$top/cache PATH=$top/bin:$1:$PATH
export NIX_CONFIG="store = local?store=$top/store&state=$top/state&log=$top/logs
build-hook = $1/nix __build-remote"
mkdir bin tmp
cat >bin/floe <<'STUB'
#!/bin/sh
case "$*" in *-typo*) exit 1 ;; *-help) exit 0 ;; esac
[ "$2" != notify ] || git rev-parse HEAD >"$top/notified-from"
echo "$*" >>"$top/calls"
[ "$2" != apply ] || { cp flake.lock "$top/applied" && eval "${AT_APPLY:-}"; }
STUB
chmod +x bin/floe

commit() { git -C "$1" add . && git -C "$1" -c user.name=test -c user.email=test@example.invalid commit --quiet --allow-empty --message test; }
# release EXPRESSION: a new revision of the flake's input. Its value is the shell command of the flake's check.
release() { echo "$1" >input/default.nix && commit input; }
# run STATUS CALLS_PATTERN NEW_COMMITS
run() {
  local before status=0
  before=$(git -C "$published" rev-parse main)
  : >calls
  { sh site/cluster/floe-update.sh "${FLAG:--timeout}" 9m || status=$?; } >log 2>&1
  [ $status = "$1" ]
  [[ $(paste -sd'|' calls) =~ ^$2$ ]]
  [ "$(git -C "$published" rev-list --count --author=floe "$before..main")" = "$3" ]
  [ "$3" = 0 ] || git -C "$published" show main:cluster/flake.lock | cmp - applied
  [ -z "$(git -C site status --porcelain)" ]
}
apply='cluster apply -unattended -timeout 9m'
notify='cluster notify -failed -message'
rest='[^|]*'

git init --quiet --initial-branch main site
mkdir site/cluster
cp "$templates/default/floe-update.sh" site/cluster
cat >site/cluster/flake.nix <<NIX
{
  inputs.input = { url = "git+file://$top/input"; flake = false; };
  outputs = { input, ... }: {
    checks.$(uname -m)-linux.test = derivation {
      name = "test"; system = "$(uname -m)-linux"; builder = "/bin/sh"; args = [ "-c" "\${import input} && echo >\$out" ];
    };
  };
}
NIX
commit site

# Without a remote.
published=site
run 1 "$notify flake.lock could not be updated$rest" 0
git init --quiet --initial-branch main input
release '"true"'
run 0 "$apply" 1
run 0 "$apply" 0

git clone --quiet --bare site origin
published=origin
git -C site remote add origin "$top/missing"
run 1 "$notify Git could not$rest" 0
git -C site remote set-url origin "$top/origin"
for broken in 'throw "no"' '"false"'; do
  release "$broken"
  run 1 "$notify nix flake check failed$rest" 0
done

# An operator pushes during the check, and then during apply.
commit site
release "\"$(command -v git) -C $top/site push origin main\""
run 1 "$notify The branch changed$rest" 0
release '"true"'
commit site
AT_APPLY="git -C $top/site push origin main" run 1 "$apply\|$notify The new flake.lock was applied$rest" 0

AT_APPLY='exit 1' run 1 "$apply" 0
AT_APPLY="kill -KILL \$\$" run 1 "$apply\|$notify floe cluster apply ended$rest" 0
AT_APPLY="kill -TERM \$PPID" run 1 "$apply\|$notify The update was interrupted$rest" 0
[ "$(git -C site worktree list | wc -l)" = 1 ]
AT_APPLY="kill -KILL \$PPID" run 137 "$apply" 0
run 0 "$apply" 1
# The checkout is now behind origin.
release '"true"'
run 0 "$apply" 1
release '"true"'
FLAG=-help run 1 "" 0
FLAG=-dry-run run 1 "" 0
FLAG=-typo run 1 "$notify floe cluster apply does not accept$rest" 0
git -C origin rev-parse main | cmp - notified-from
