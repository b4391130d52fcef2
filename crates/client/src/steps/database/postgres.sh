#!/bin/sh
# Starts PostgreSQL under Patroni or with an archive. The agent appends archive.sh, and a call of the action's function.
#
# usage: member | single | leave COMMAND...   in place of the task's own command
#        standstill HOST PORT MEMBER   in the running task
#
# The agent and this script exchange files in the secrets directory: the script reports what PGDATA has, and gets an order for each report.
# shellcheck disable=SC2016,SC2030,SC2031 # sql sets its variables only for its client, and sh -c expands its own
set -eu
action=$1
shift
inbox=$NOMAD_SECRETS_DIR
# The server's user cannot enter the secrets directory. This one is in memory too.
home=/dev/shm/floe-postgres
marker=$PGDATA/floe-generation
# Its file has this option only for a known stanza.
export PGBACKREST_PG1_PATH="$PGDATA"

fail() { printf 'floe: %s\n' "$*" >&2 && exit 1; }
has() { command -v "$1" >/dev/null; }
need() { for tool; do has "$tool" || fail "the task has no $tool on its PATH; see the manual's page on failover for an image that has it"; done; }

# The official image starts as root, and PostgreSQL refuses that.
as_owner=
if [ "$(id -u)" = 0 ]; then
  id postgres >/dev/null 2>&1 || fail 'the task runs as root, and has no user postgres to run the server as; set user'
  if has gosu; then
    as_owner='gosu postgres'
  elif has su-exec; then
    as_owner='su-exec postgres'
  elif has setpriv; then
    as_owner='setpriv --reuid postgres --regid postgres --init-groups'
  else
    as_owner='chroot --userspec=postgres:postgres /'
  fi
fi
hand_over() { [ -z "$as_owner" ] || chown postgres:postgres "$@"; }

# Copies the agent's files to where the server reads them. A new version replaces the old one at once.
copy_settings() {
  (umask 077 && mkdir -p "$home") && hand_over "$home"
  for file in "$inbox"/floe-settings.* "$NOMAD_TASK_DIR"/floe-settings.*; do
    [ -s "$file" ] || continue
    (umask 077 && cat "$file" >"$home/new.$$") && hand_over "$home/new.$$" && mv "$home/new.$$" "$home/${file##*/floe-settings.}"
  done
}

# The variables of the official image, as in the preset of dumps.
sql() (
  [ -z "${POSTGRES_USER_FILE:-}" ] || POSTGRES_USER=$(cat "$POSTGRES_USER_FILE")
  [ -z "${POSTGRES_PASSWORD_FILE:-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
  export PGUSER="${POSTGRES_USER:-${PGUSER:-postgres}}" PGPASSWORD="${POSTGRES_PASSWORD:-${PGPASSWORD:-}}" PGDATABASE=template1
  export PGOPTIONS='-c statement_timeout=0 -c default_transaction_read_only=off -c synchronous_commit=local -c search_path= -c log_statement=none'
  unset PGHOSTADDR PGSERVICE
  # The server has written its port and its socket's directory there.
  PGPORT=$(sed -n 4p "$PGDATA/postmaster.pid") PGHOST=$(sed -n 5p "$PGDATA/postmaster.pid")
  export PGPORT PGHOST="${PGHOST:-127.0.0.1}"
  "${client:-run_psql}" "$@"
)
run_psql() { psql --no-psqlrc --no-password --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 "$@"; }

# Sleeps such that a signal ends the script at once, also as PID 1.
pause() { sleep "$1" & wait $!; }
server=
on_signal() {
  [ -z "$server" ] || { kill -INT "$server" 2>/dev/null && wait "$server"; } || true
  exit 0
}

is_empty() { [ -z "$(ls -A "$PGDATA" 2>/dev/null)" ]; }
is_of_member() { [ -e "$PGDATA/standby.signal" ] || [ -e "$PGDATA/backup_label" ] || grep -qF "$home/" "$PGDATA/postmaster.opts" 2>/dev/null; }

describe_data() {
  if is_empty; then
    echo data=empty
  elif [ -s "$PGDATA/global/pg_control" ] && [ ! -e "$PGDATA/floe-discarded" ]; then
    if is_of_member; then echo data=member; else echo data=standalone; fi
    echo "generation=$(cat "$marker" 2>/dev/null)"
    for file in "$PGDATA"/pg_wal/????????????????????????; do timeline=${file##*/}; done
    echo "timeline=${timeline%????????????????}"
    for name in $FLOE_SHARED_SETTINGS; do
      echo "$name=$($as_owner postgres -C "$name" -D "$PGDATA" 2>/dev/null)"
    done
  elif [ -e "$PGDATA/backup_label" ] || [ -e "$PGDATA/floe-discarded" ]; then
    echo data=partial
  else
    fail "$PGDATA has files, but no database; set PGDATA to the data directory, or empty it"
  fi
}

# Sets `order` and `generation`.
serial=0
report() {
  serial=$((serial + 1))
  { echo "serial=$serial" && describe_data; } >"$inbox/floe-report.new"
  mv "$inbox/floe-report.new" "$inbox/floe-report"
  until read -r answered order generation <"$inbox/floe-order" && [ "$answered" = "$serial" ]; do pause 0.2; done
}

prepare_directory() {
  mkdir -p "$PGDATA"
  hand_over "$PGDATA"
  chmod 700 "$PGDATA" 2>/dev/null || [ -O "$PGDATA" ] || fail "$PGDATA must belong to the task's user; set PGDATA to a directory below the volume"
  [ -z "$as_owner" ] || { mkdir -p /var/run/postgresql && hand_over /var/run/postgresql; } 2>/dev/null || true
}

discard() {
  echo 'floe: deleting this copy of the database, to copy the primary' >&2
  : >"$PGDATA/floe-discarded"
  for file in "$PGDATA"/* "$PGDATA"/.[!.]*; do
    [ "$file" = "$PGDATA/floe-discarded" ] || rm -rf "$file"
  done
  rm "$PGDATA/floe-discarded"
}

# Runs a command in the background until its server takes writes. The server of an image's first start listens on no address.
start_server() {
  rm -f "$PGDATA/postmaster.pid"
  "$@" &
  server=$!
  until [ "$(sql --command "SELECT current_setting('listen_addresses') <> '' AND NOT pg_is_in_recovery()" 2>"$home/refusal")" = t ]; do
    kill -0 "$server" 2>/dev/null || { server= && return 1; }
    ! grep -q 'authentication failed\|no password supplied\|role .* does not exist' "$home/refusal" || ! is_listening ||
      fail "cannot log in as the superuser; set POSTGRES_USER and POSTGRES_PASSWORD: $(cat "$home/refusal")"
    pause 0.2
  done
}
is_listening() { [ -n "$(sed -n 6p "$PGDATA/postmaster.pid" 2>/dev/null)" ]; }
stop_server() {
  $as_owner pg_ctl stop --silent --mode=fast --timeout=3600 --pgdata="$PGDATA"
  wait "$server" || true
  server=
}

# usage: add_line FILE LINE. Puts the line first, and keeps the time by which a dump tells whether a user has edited the file.
add_line() {
  ! grep -qxF -e "$2" "$1" || return 0
  cp -p "$1" "$1.floe"
  { printf '%s\n' "$2" && cat "$1"; } >"$1.floe"
  touch -r "$1" "$1.floe"
  sync "$1.floe" 2>/dev/null || sync
  mv "$1.floe" "$1"
}

# usage: write_file FILE LINE
write_file() {
  printf '%s\n' "$2" >"$1.new"
  hand_over "$1.new"
  sync "$1.new" 2>/dev/null || sync
  mv "$1.new" "$1"
}

admit_patroni() {
  sql <<END
SELECT 'CREATE ROLE floe_failover' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'floe_failover') \gexec
SET password_encryption = 'scram-sha-256';
ALTER ROLE floe_failover LOGIN SUPERUSER REPLICATION PASSWORD '$(cat "$home/password")';
END
}

# A crash recovery would stay on the timeline of a standby's last restart point, and so lose the commits since a recent failover. The
# second try is for a former primary that has diverged from the later timeline.
promote_copy() {
  [ ! -e "$PGDATA/standby.signal" ] || mv "$PGDATA/standby.signal" "$PGDATA/recovery.signal"
  start_copy -c restore_command=false -c recovery_target_timeline=latest || start_copy -c restore_command=false -c recovery_target_timeline=current
}

# Makes the data the beginning of a generation. The task's own command creates the database, with its accounts and init scripts.
found() {
  if [ "$action" = member ] && is_of_member; then
    # The task's own command may have changed since it last ran, and an emergency is no time to find out whether it works.
    prepare_directory
    promote_copy || fail "PostgreSQL does not start on this copy: $(grep 'FATAL\|PANIC' "$home/log")"
    admit_patroni
    stop_server
  elif [ "$action" = member ] || is_empty; then
    start_server "$@" || fail "the task's own command has ended before its server took writes"
    if [ "$action" = member ]; then
      admit_patroni
      sql --command "SELECT 'floe: Patroni does not get this setting from a script; put it into args, after the word postgres: ' || name
        FROM pg_settings WHERE source = 'command line' AND NOT name = ANY (string_to_array('$FLOE_KNOWN_SETTINGS', ' '))" >&2
    fi
    stop_server
  fi
  if [ "$action" = member ]; then
    add_line "$PGDATA/pg_hba.conf" 'host all floe_failover all scram-sha-256'
    add_line "$PGDATA/pg_hba.conf" 'host replication floe_failover all scram-sha-256'
  fi
  write_file "$marker" "$generation"
}

await_turn() {
  trap on_signal INT TERM QUIT
  copy_settings
  while report && [ "$order" != run ]; do
    copy_settings
    case $order in found) found "$@" ;; discard) discard ;; esac
  done
  copy_settings
  trap - INT TERM QUIT
}

member() {
  need patroni postgres pg_ctl pg_basebackup pg_rewind pg_controldata psql grep sed
  version=$(patroni --version) || fail "patroni does not start"
  case $version in 'patroni '[0-3].*) fail "$version has no quorum commit; use Patroni 4 or later" ;; esac
  # Debian and pip install the client separately. nixpkgs' wrapper is no Python script, and always has it.
  read -r interpreter <"$(command -v patroni)"
  case $interpreter in '#!'*python*) ${interpreter#??} -c 'import patroni.dcs.consul' || fail 'Patroni cannot load its Consul client, which needs python3-consul and ca-certificates' ;; esac
  await_turn "$@"
  prepare_directory
  # An empty member gets this file with its copy.
  is_empty || [ "$(cat "$PGDATA/floe-member" 2>/dev/null)" = "$FLOE_MEMBER_MARK" ] || write_file "$PGDATA/floe-member" "$FLOE_MEMBER_MARK"
  mkdir -p "$home/config" && hand_over "$home/config"
  # They are meant for the app's clients, and would redirect Patroni's.
  unset PGHOST PGHOSTADDR PGPORT PGUSER PGPASSWORD PGDATABASE PGSERVICE PGSSLMODE PGOPTIONS
  has pgbackrest || export FLOE_ARCHIVE=
  # shellcheck disable=SC2086 # it is a command with arguments
  exec $as_owner patroni "$home/patroni.yml"
}

# The settings are in a file that only this script makes, so the data directory also starts without them.
single() {
  need postgres psql grep sed
  await_turn "$@"
  add_line "$PGDATA/postgresql.conf" "include_if_exists = '$home/archive.conf'"
  has pgbackrest || export FLOE_ARCHIVE=
  exec "$@"
}

# The first start without failover. The slots of the former standbys would keep the log until the disk is full.
leave() {
  [ ! -e "$PGDATA/standby.signal" ] ||
    fail 'this copy was a standby, and may lack commits; deploy with failover again, and remove failover while the database runs'
  rm -rf "$PGDATA"/pg_replslot/member_[0-9]
  rm -f "$PGDATA/floe-member"
  exec "$@"
}

# usage: start_copy [SERVER_ARGUMENT...]. The copy must not act on the outside world, as a subscription would.
start_copy() {
  echo 'local all all trust' >"$home/hba" && hand_over "$home/hba"
  case ${PGHOST:-} in /*) set -- "$@" -k "$PGHOST" ;; esac
  # shellcheck disable=SC2086 # it is a command with arguments
  start_server sh -c 'exec "$@" 2>>"$0"' "$home/log" $as_owner postgres -D "$PGDATA" -h 127.0.0.1 -c hba_file="$home/hba" -c hot_standby=off \
    -c max_logical_replication_workers=0 -c archive_mode=off -c logging_collector=off -c synchronous_standby_names= "$@"
}

# usage: standstill HOST PORT MEMBER. Prints where this standby stands, if the primary would give it its log, and is ahead.
standstill() {
  export PGPASSWORD PGCONNECT_TIMEOUT=5
  PGPASSWORD=$(cat "$home/password")
  unset PGHOSTADDR PGSERVICE PGSSLMODE PGOPTIONS
  primary="host=$1 port=$2 user=floe_failover"
  run_psql "$primary replication=true" --command IDENTIFY_SYSTEM >/dev/null
  # A server that is not consistent yet takes no connections, and only its process's title names the segment that it replays.
  own=$(sql --command "SELECT CASE WHEN pg_is_wal_replay_paused() THEN 'paused' ELSE pg_last_wal_replay_lsn()::text END" 2>/dev/null) || own=0/0
  [ "$own" != paused ] || return 0
  title=$(grep -ahos '^postgres: db: startup [a-z ]*[0-9A-F]\{24\}' /proc/[0-9]*/cmdline | sed 's/.* .\{8\}//' | sort) || true
  [ "$own$title" != 0/0 ] || return 0
  run_psql "$primary dbname=template1" --command "SELECT 'floe-stands $own $title' WHERE pg_current_wal_lsn() <> '$own'
    AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = '$3' AND state IN ('catchup', 'streaming'))"
}

