#!/bin/sh
# usage: dump | load | check DIRECTORY. A dump is a tar archive of the directory, with a consistent copy of each database.
set -eu
command -v sqlite3 >/dev/null || { echo "the task has no sqlite3 on its PATH" >&2 && exit 1; }
cd "$2"
volume=$PWD
work=$volume/.floe-staging-sqlite

# Calls a function for each database below the working directory.
each_database() {
  find . -type f \( ! -path './*/*' -o -name '*.db' -o -name '*.db3' -o -name '*.sqlite' -o -name '*.sqlite3' \) ! -name '*
*' | {
    count=0
    while IFS= read -r file; do
      [ -f "$file" ] || continue
      head -c 15 "$file" | grep -q '^SQLite format 3$' || continue
      "$1" "$file" </dev/null
      count=$((count + 1))
    done
    [ "$count" -gt 0 ] || { echo "$volume has no SQLite database" >&2 && exit 1; }
  }
}

# Without the transaction, each write would restart the copy.
copy() {
  (cd "$work" && sqlite3 -bail "$volume/$1" '.timeout 60000' BEGIN 'SELECT count(*) FROM sqlite_master' '.backup copy' >/dev/null)
  chmod "$(stat -c %a "$1")" "$work/copy"
  [ "$(id -u)" != 0 ] || chown "$(stat -c %u:%g "$1")" "$work/copy"
  rm -f "$1-wal" "$1-shm" "$1-journal"
  mv -f "$work/copy" "$1"
}

# Hard links take no space. This fails if a file vanishes meanwhile.
link_files() {
  rm -rf "$work" && mkdir -p "$work/files" || return
  for entry in ./* ./.[!.]* ./..?*; do
    case $entry in
      ./.floe-staging-* | ./lost+found) ;;
      *) { [ ! -e "$entry" ] && [ ! -L "$entry" ]; } || cp -al "$entry" "$work/files/" || return ;;
    esac
  done
}

dump() {
  trap 'rm -rf "$work"' EXIT
  tries=0
  until link_files; do
    [ $((tries += 1)) -lt 10 ]
  done
  cd "$work/files"
  each_database copy
  set --
  for entry in ./* ./.[!.]* ./..?*; do
    { [ ! -e "$entry" ] && [ ! -L "$entry" ]; } || set -- "$@" "$entry"
  done
  # GNU tar exits with 1 if a file has grown.
  tar -cf - "$@" || { [ $? = 1 ] && tar --version | grep -q GNU; }
}

load() {
  tar -xpf -
  cat >/dev/null
}

verify() {
  result=$(sqlite3 -bail "$1" 'PRAGMA integrity_check')
  [ "$result" = ok ] || { echo "$1: $result" >&2 && exit 1; }
}

check() {
  each_database verify
}

"$1"
