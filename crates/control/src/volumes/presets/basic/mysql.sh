#!/bin/sh
# usage: dump | load | check. Reads the variables of the official MariaDB and MySQL images.
set -eu
dumper=$(command -v mariadb-dump || command -v mysqldump) || { echo "the task has no mariadb-dump or mysqldump on its PATH" >&2 && exit 1; }
client=$(command -v mariadb || command -v mysql)
system="('mysql', 'sys', 'information_schema', 'performance_schema')"

setting() {
  file=$(printenv "MARIADB_$1_FILE" || printenv "MYSQL_$1_FILE") && cat "$file" && return
  printenv "MARIADB_$1" || printenv "MYSQL_$1" || true
}

user=root
MYSQL_PWD=$(setting ROOT_PASSWORD)
if [ -n "$(setting RANDOM_ROOT_PASSWORD)$(setting ROOT_PASSWORD_HASH)" ]; then
  user=$(setting USER)
  MYSQL_PWD=$(setting PASSWORD)
fi
export MYSQL_PWD
unset MYSQL_HOST MARIADB_HOST

sql() {
  "$client" --user="$user" --batch --raw --skip-column-names --default-character-set=utf8mb4 --max-allowed-packet=1G "$@"
}

# The server that initializes a volume has no network.
await() {
  tries=0
  until [ "$(sql --execute 'SELECT @@skip_networking' 2>/dev/null)" = 0 ]; do
    [ $((tries += 1)) -lt 300 ] || { echo "the server is not listening after 5 minutes: $(sql --execute 'DO 0' 2>&1)" >&2 && exit 1; }
    sleep 1
  done
}

dump() {
  names=$(sql --execute "SELECT schema_name FROM information_schema.schemata
    WHERE schema_name NOT IN $system AND schema_name NOT LIKE '#mysql50#%' ORDER BY 1")
  [ -n "$names" ] || { echo "the server has no database that $user may read" >&2 && exit 1; }
  set -- --user="$user" --single-transaction --routines --events --hex-blob --no-tablespaces --skip-dump-date --add-drop-database \
    --default-character-set=utf8mb4 --max-allowed-packet=1G
  accounts=
  case $("$dumper" --version) in
    *MariaDB*) [ "$user" != root ] || accounts=$("$dumper" --user=root --system=users --insert-ignore --skip-dump-date) ;;
    *) set -- "$@" --set-gtid-purged=OFF ;;
  esac
  set -- "$@" --databases --
  while IFS= read -r name; do
    set -- "$@" "$name"
  done <<END
$names
END
  "$dumper" "$@"
  # An account that the image creates keeps the task's password.
  printf '%s\n' "$accounts" | sed "/^GRANT /s/ IDENTIFIED BY PASSWORD '[^']*'//"
}

load() {
  await </dev/null
  [ "$user" != root ] || sql --execute 'SET GLOBAL max_allowed_packet = 1073741824' </dev/null
  sql --binary-mode >/dev/null
}

# Reads every row.
check() {
  await
  tables=$(sql --execute "SELECT count(*) FROM information_schema.tables WHERE table_schema NOT IN $system")
  [ "$tables" -gt 0 ] || { echo "the databases have no table" >&2 && exit 1; }
  dump >/dev/null
}

"$1"
