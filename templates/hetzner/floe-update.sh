#!/bin/sh
# usage: sh floe-update.sh [FLAG OF floe cluster apply]...
# Updates flake.lock, checks the flake and applies it. Only then does the branch get the new lock file: on origin, if there is such a remote.
# It needs floe, nix, git and ssh. See docs/guide/apply.md in floe.
set -eu
for flag; do
  case $flag in -h | -help | --help | -dry-run* | --dry-run*)
    echo "floe-update.sh passes its flags to floe cluster apply, and commits flake.lock if that succeeds. For $flag, run that command itself." >&2
    exit 1
  esac
done
cd "$(dirname "$0")"
export NIX_SSHOPTS="${NIX_SSHOPTS:-} -o StrictHostKeyChecking=yes" GIT_TERMINAL_PROMPT=0
checkout=$PWD
work=

nix() { command nix --extra-experimental-features 'nix-command flakes' "$@"; }

notify_from() { cd "$1" && floe cluster notify -failed -message "$failure See ${UPDATE_LOG:-the output of floe-update.sh on $(uname -n)}"; }

# $failure is the notification to send if the script ends at this point.
finish() {
  status=$(($? != 0))
  if [ -n "$failure" ]; then
    echo "floe-update.sh: $failure" >&2
    # The fetched inventory is the newer one, but it may be what is broken.
    { [ -n "$work" ] && notify_from "$work/$directory"; } || notify_from "$checkout" || echo "floe-update.sh: the notification could not be sent" >&2
  fi
  cd "$checkout"
  [ -z "$work" ] || { rm -rf "$work" && git worktree prune; }
  exit "$status"
}
failure="Git could not check out the branch. No host was changed."
trap finish EXIT
trap 'failure="The update was interrupted. The next run continues it."; exit 1' HUP INT TERM

branch=$(git symbolic-ref HEAD)
directory=$(git rev-parse --show-prefix)
remote=$(git remote | sed -n '/^origin$/p')
newest_commit() { git fetch --quiet "${remote:-.}" "$branch" && git rev-parse FETCH_HEAD; }
base=$(newest_commit)
# A failed or killed run leaves its changes only in this copy.
work=$(mktemp -d)
git worktree add --quiet --detach "$work" "$base"
cd "$work/$directory"

# apply cannot notify of a usage error.
failure="floe cluster apply does not accept the script's flags. No host was changed."
floe cluster apply -unattended "$@" -help >/dev/null

failure="flake.lock could not be updated. No host was changed."
nix flake update
git add flake.lock
# This commit is on no branch yet. With it, the hosts are built from the revision that the branch gets.
git diff --cached --quiet || git -c user.name=floe -c user.email=floe@localhost commit --quiet --message "Update flake.lock"
updated=$(git rev-parse HEAD)

failure="nix flake check failed. No host was changed."
nix flake check

# Applying an older commit would undo what an operator has applied since.
failure="The branch changed during the update, or could not be fetched. No host was changed."
[ "$(cd "$checkout" && newest_commit)" = "$base" ]

failure="floe cluster apply ended unexpectedly. The next run continues it."
floe cluster apply -unattended "$@" || {
  # With this status, it has sent its own notification.
  [ $? != 1 ] || failure=
  exit 1
}

failure="The new flake.lock was applied, but the branch did not get it. Applying the old one can downgrade the hosts."
cd "$checkout"
if [ "$updated" != "$base" ]; then
  if [ -n "$remote" ]; then git push --quiet "$remote" "$updated:$branch"; else git merge --quiet --ff-only "$updated"; fi
fi
failure=
