#!/bin/sh
# usage: dump | salvage | probe | load | check VOLUME [strict | ignore-errors | file]...
# A dump is a tar archive of the volume, with a consistent copy of each database.
set -eu
action=$1
cd -P "$2"
shift 2
options=" $* " volume=$PWD
work=$volume/.floe-staging-sqlite

has() { case $options in *" $1 "*) ;; *) return 1 ;; esac }
fail() { printf '%s\n' "$*" >&2 && exit 1; }
note() { printf '%s\n' "$*" | while IFS= read -r text; do [ -z "$text" ] || printf 'floe-warning: %s\n' "$text"; done >&2; }
# A finding that also fails a strict load, and justifies a partial dump.
fault() { note "$*" && : >"$work/wrong"; }
need() { for tool; do command -v "$tool" >/dev/null || fail "the task has no $tool on its PATH"; done; }
exists() { [ -e "$1" ] || [ -L "$1" ]; }
need sqlite3

is_database() { [ -f "$1" ] && head -c 15 "$1" | grep -q '^SQLite format 3$'; }

# usage: candidates TYPE. The files or links below the working directory that may be databases.
candidates() {
  find . -type "$1" \( ! -path './*/*' -o -name '*.db' -o -name '*.db3' -o -name '*.sqlite' -o -name '*.sqlite3' \) \
    ! -path './.floe-staging-*' ! -name '*.floe-damaged' ! -name '*
*'
}

# Calls a function for each database below the working directory.
each_database() {
  candidates f | {
    count=0
    while IFS= read -r file; do
      is_database "$file" || continue
      "$1" "$file" </dev/null
      count=$((count + 1))
    done
    [ "$count" -gt 0 ] || fail "$volume has no SQLite database"
  }
}

# Whether `result` is a failure for a collation, function or module that only the app has.
lacks_extension() {
  case $result in
    *'no such collation'* | *'no such function'* | *'unknown function'* | *'no such module'* | *'no such tokenizer'* | *'no query solution'*) ;;
    *) return 1 ;;
  esac
}

# usage: each_table FUNCTION FILE [ARGUMENT]. Calls the function with `table` set.
each_table() {
  result=$(sqlite3 -bail "$2" "SELECT printf('\"%w\"', name) FROM sqlite_master WHERE type = 'table' AND rootpage > 0" 2>&1) || return
  while IFS= read -r table; do
    [ -z "$table" ] || "$@" </dev/null || return
  done <<END
$result
END
}

is_readable() {
  result=$(sqlite3 -bail "$1" "SELECT * FROM $table NOT INDEXED" 2>&1 >/dev/null) || lacks_extension
}

is_sound_table() {
  result=$(sqlite3 -bail "$1" "PRAGMA $2($table)" 2>&1) && [ "$result" = ok ] && return
  lacks_extension && unchecked="$unchecked $table" && is_readable "$1"
}

# usage: is_sound FILE PRAGMA. Sets `result`, and `unchecked` to the tables that it can only read.
is_sound() {
  unchecked=
  result=$(sqlite3 -bail "$1" "PRAGMA $2" 2>&1) && [ "$result" = ok ] && return
  lacks_extension && each_table is_sound_table "$@"
}

# usage: has_rows FILE NAME. A damaged index or a violated constraint loses no rows.
has_rows() {
  is_sound "$1" quick_check && return
  each_table is_readable "$1" && note "database ${2#./} fails PRAGMA quick_check, but its tables can be read"
}

# Without the transaction, each write would restart the copy. It copies damaged pages too, and those must not displace a good backup.
copy() {
  rm -f "$work/copy"
  if ! result=$(cd "$work" && sqlite3 -bail "$volume/$1" '.timeout 60000' BEGIN 'SELECT count(*) FROM sqlite_master' '.backup copy' 2>&1) ||
    ! has_rows "$work/copy" "$1"; then
    case $action:$result in dump:* | *locked* | *'is full'* | *'I/O error'*) fail "$1: $result" ;; esac
    for suffix in '' -wal -journal; do
      [ ! -e "$1$suffix" ] || mv "$1$suffix" "$1$suffix.floe-damaged"
    done
    rm -f "$1-shm"
    fault "the dump lacks database ${1#./}, which is damaged; its bytes are in ${1#./}.floe-damaged"
    return
  fi
  chmod "$(stat -c %a "$1")" "$work/copy"
  [ "$(id -u)" != 0 ] || chown "$(stat -c %u:%g "$1")" "$work/copy"
  rm -f "$1-wal" "$1-shm" "$1-journal"
  mv -f "$work/copy" "$1"
}

is_mount_point() {
  while read -r _ _ _ _ point _; do
    case $point in *\\*) point=$(printf %b "$(printf %s "$point" | sed 's/\\/\\0/g')") ;; esac
    [ "$point" != "$volume/${1#./}" ] || return 0
  done </proc/self/mountinfo
  return 1
}

# Names each database that only seems to be on the volume, through a link or another mount.
foreign_databases() {
  candidates l | while IFS= read -r file; do
    case $(readlink -f "$file") in "$volume"/*) ;; *) ! is_database "$file" || printf '%s\n' "${file#./}" ;; esac
  done
  candidates f | while IFS= read -r file; do
    is_database "$file" || continue
    above=$file
    until [ "$above" = . ] || is_mount_point "$above"; do above=${above%/*}; done
    [ "$above" = . ] || printf '%s\n' "${file#./}"
  done
}

# Without this, a user cannot remove or replace what is in a read-only directory. Files are hard links, and must keep their modes.
remove() { rm -rf "$1" 2>/dev/null || { find "$1" -type d -exec chmod u+rwx {} \; && rm -rf "$1"; }; }

# Hard links take no space, but Linux refuses one to a read-only file of another user.
link_entries() {
  for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    case $entry in ./.floe-staging-* | ./lost+found) continue ;; esac
    exists "$entry" || continue
    ! cp -al "$entry" "$work/files/$1/" 2>/dev/null || continue
    remove "$work/files/$entry" || return
    if is_mount_point "$entry"; then
      continue
    elif [ ! -L "$entry" ] && [ ! -r "$entry" ] && exists "$entry" && [ "$action" = salvage ]; then
      fault "the dump lacks ${entry#./}, which the task may not read"
    elif [ -d "$entry" ] && [ ! -L "$entry" ] && [ -r "$entry" ]; then
      mkdir "$work/files/$entry" && (link_entries "$entry") && chmod "$(stat -c %a "$entry")" "$work/files/$entry" || return
      [ "$(id -u)" != 0 ] || chown "$(stat -c %u:%g "$entry")" "$work/files/$entry" || return
    else
      # A file that has vanished meanwhile is no loss.
      cp -pPR "$entry" "$work/files/$entry" || ! exists "$entry" || return
    fi
  done
}

dump() {
  trap 'cd "$volume" && remove "$work"' EXIT
  remove "$work"
  mkdir -p "$work/files"
  note "$(foreign_databases | sed "s/.*/the dump lacks database &, which is not on this volume/")"
  link_entries .
  cd "$work/files"
  each_database copy
  [ "$action" = dump ] || [ -e "$work/wrong" ] || fail "no file is damaged"
  set --
  for entry in ./* ./.[!.]* ./..?*; do
    ! exists "$entry" || set -- "$@" "$entry"
  done
  # GNU tar exits with 1 if a file has grown.
  tar -cf - "$@" || { [ $? = 1 ] && tar --version | grep -q GNU; }
}

salvage() { dump; }

probe() {
  need tar find cp mv rm mkdir mkfifo chmod chown stat id head tail tee grep sed cat dd od readlink
  [ -w . ] || fail "the task may not write to $volume, where a dump puts its copies"
  foreign=$(foreign_databases 2>/dev/null)
  [ -z "$foreign" ] || fail "these databases are not on the volume at $volume: $foreign"
}

inspect() { has_rows "$1" "$1" || fault "database ${1#./} is damaged"; }

load() {
  trap 'rm -rf "$work"' EXIT
  owner=$(stat -c %u:%g .) mode=$(stat -c %a .)
  mkdir "$work"
  dd bs=1 count=512 of="$work/head" 2>/dev/null
  ! is_database "$work/head" || fail "the file is a database, and has no name: put it into a tar archive, as with tar -cf dump.tar app.db"
  case $(od -An -N4 -tx1 "$work/head") in
    ' 1f 8b'* | ' 28 b5 2f fd' | ' fd 37 7a'* | ' 42 5a 68'* | ' 50 4b'*) fail "the file is compressed, as by gzip: unpack it first" ;;
  esac
  grep -q ustar "$work/head" || fail "the file is no tar archive: make one of the volume's files, as with tar -cf dump.tar app.db"
  # tar accepts an archive that ends between two files. A whole one ends with two blocks of zeros.
  mkfifo "$work/pipe"
  tail -c 1024 <"$work/pipe" | od -An -v -tx1 >"$work/end" &
  cat "$work/head" - | tee "$work/pipe" | { tar -xpf - 2>"$work/errors" || echo 'tar has failed' >>"$work/failed"; cat >/dev/null; }
  wait $!
  ! grep -q '[1-9a-f]' "$work/end" || echo 'the archive is cut off before its closing blocks' >>"$work/failed"
  if [ -e "$work/failed" ]; then
    errors=$(cat "$work/errors" "$work/failed")
    has ignore-errors || fail "$errors: make it again, or load what it has with -ignore-errors"
    fault "$errors"
  fi
  if has file && [ "$(id -u)" = 0 ] && [ "${owner%:*}" != 0 ]; then
    # The archive has the users of another machine, and perhaps its own top directory.
    chown -hR "$owner" .
    chmod "$mode" .
  fi
  each_database inspect
  [ ! -e "$work/wrong" ] || ! has strict || fail "the loaded files are not sound"
}

verify() {
  is_sound "$1" integrity_check || fail "$1: $result"
  [ -z "$unchecked" ] || note "${1#./} uses the app's own collations or functions, so the indexes of these tables are not checked:$unchecked"
}

check() { each_database verify; }

"$action"
