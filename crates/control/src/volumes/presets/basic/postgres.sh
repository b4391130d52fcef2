#!/bin/sh
# usage: dump | load | check. Reads the variables of the official image.
set -eu
[ -z "${POSTGRES_USER_FILE:-}" ] || POSTGRES_USER=$(cat "$POSTGRES_USER_FILE")
[ -z "${POSTGRES_PASSWORD_FILE:-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
export PGUSER="${POSTGRES_USER:-${PGUSER:-postgres}}" PGPASSWORD="${POSTGRES_PASSWORD:-${PGPASSWORD:-}}" PGDATABASE=template1
command -v pg_dumpall >/dev/null || { echo "the task has no pg_dumpall on its PATH" >&2 && exit 1; }

sql() {
  psql --no-psqlrc --no-password --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 "$@"
}

# The server that initializes a volume listens on no address.
await() {
  tries=0
  until result=$(sql --command "SELECT current_setting('listen_addresses') <> ''" 2>&1) && [ "$result" = t ]; do
    [ $((tries += 1)) -lt 300 ] || { echo "PostgreSQL is not listening after 5 minutes: $result" >&2 && exit 1; }
    sleep 1
  done
}

dump() {
  exec pg_dumpall --no-password
}

# The superuser exists already, and keeps the task's password.
without_superuser() {
  while IFS= read -r line; do
    case $line in
      "CREATE ROLE $1;") ;;
      "ALTER ROLE $1 WITH "*) break ;;
      '\connect '*) printf '%s\n' "$line" && break ;;
      *) printf '%s\n' "$line" ;;
    esac
  done
  cat
}

load() {
  await </dev/null
  # The dump also has what the image's first start has created.
  sql <<'END'
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname), format('DROP DATABASE %I WITH (FORCE)', datname)
  FROM pg_database WHERE datname NOT IN ('template0', 'template1') \gexec
SELECT format('DROP OWNED BY %I', rolname), format('DROP ROLE %I', rolname)
  FROM pg_roles WHERE oid >= 16384 AND rolname <> current_user \gexec
CREATE DATABASE postgres TEMPLATE template0;
END
  without_superuser "$(sql --command 'SELECT quote_ident(current_user)' </dev/null)" | sql >/dev/null
  vacuumdb --no-password --quiet --all --analyze-only
  sql --command CHECKPOINT
}

# Reads every row.
check() {
  await
  found=$({ (dump) && echo 'floe: read'; } | grep -aE '^(CREATE (UNLOGGED )?TABLE |floe: read$)' | tail -n 2)
  case $found in
    CREATE*'floe: read') ;;
    *) echo "the databases have no table, or cannot be read" >&2 && exit 1 ;;
  esac
}

"$1"
