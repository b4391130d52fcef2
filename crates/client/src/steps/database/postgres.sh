#!/bin/sh
# Starts PostgreSQL under Patroni or with an archive, and works on that archive.
#
# usage: member | single | leave | recover COMMAND...   in place of the task's own command
#        archive | base-backup TYPE | drop STANZA   in the running task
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
run_pgbackrest() {
  $as_owner pgbackrest --config="$home/pgbackrest.conf" --pg1-port="$PGPORT" --pg1-socket-path="$PGHOST" --pg1-user="$PGUSER" --pg1-database=template1 "$@"
}
# Runs a command of pgBackRest that connects to the server.
online() { client=run_pgbackrest sql --stanza="$(cat "$marker")" "$@"; }
offline() { $as_owner pgbackrest --config="$home/pgbackrest.conf" "$@"; }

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

# The stanza of the generation that ran at the time, or the latest that has a base backup.
choose_stanza() {
  stanzas=$(offline repo-ls backup --sort=desc) || fail 'the store of archives cannot be read'
  for stanza in $stanzas; do
    case $stanza in db-?????????????) ;; *) continue ;; esac
    [ -z "$FLOE_RECOVER_AT" ] || [ "${stanza#db-}" -le "${FLOE_RECOVER_SECONDS}000" ] || continue
    ! offline repo-ls "backup/$stanza" | grep -q 'F$' || return 0
  done
  fail "the archive has no base backup${FLOE_RECOVER_AT:+ from before $FLOE_RECOVER_AT}"
}

# usage: start_copy [SERVER_ARGUMENT...]. The copy must not act on the outside world, as a subscription would.
start_copy() {
  echo 'local all all trust' >"$home/hba" && hand_over "$home/hba"
  case ${PGHOST:-} in /*) set -- "$@" -k "$PGHOST" ;; esac
  # shellcheck disable=SC2086 # it is a command with arguments
  start_server sh -c 'exec "$@" 2>>"$0"' "$home/log" $as_owner postgres -D "$PGDATA" -h 127.0.0.1 -c hba_file="$home/hba" -c hot_standby=off \
    -c max_logical_replication_workers=0 -c archive_mode=off -c logging_collector=off -c synchronous_standby_names= "$@"
}

replay() {
  need pgbackrest postgres psql grep sed
  choose_stanza
  prepare_directory
  set -- --type=default
  [ -z "$FLOE_RECOVER_AT" ] || set -- --type=time --target="$FLOE_RECOVER_AT" --target-action=promote
  offline --stanza="$stanza" "$@" restore || fail "pgBackRest could not restore a base backup${FLOE_RECOVER_AT:+ from before $FLOE_RECOVER_AT}"
  until start_copy; do
    grep -q 'recovery ended before configured recovery target' "$home/log" || fail "the recovery has failed: $(grep 'FATAL\|PANIC\|ERROR' "$home/log")"
    # The primary archives a commit at least each minute.
    [ "$(date +%s)" -lt $((FLOE_RECOVER_SECONDS + 90)) ] || fail "the archive ends before $FLOE_RECOVER_AT; choose an earlier time, or latest"
    : >"$home/log"
    pause 5
  done
  [ -z "${POSTGRES_PASSWORD_FILE:-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
  # As after the load of a dump, the superuser has the task's password.
  sql --set password="${POSTGRES_PASSWORD:-}" <<'END'
ALTER SYSTEM RESET restore_command;
ALTER SYSTEM RESET recovery_target_time;
ALTER SYSTEM RESET recovery_target_action;
ALTER SYSTEM RESET recovery_target_timeline;
DROP ROLE IF EXISTS floe_failover;
SELECT format('ALTER ROLE CURRENT_USER PASSWORD %L', :'password') WHERE :'password' <> '' \gexec
END
  # The arguments name this directory, and would make the data look like a member's.
  echo postgres >"$PGDATA/postmaster.opts"
}

# The scratch task of a restore or drill. The operation's load command waits for the result, which is empty after a success.
recover() {
  copy_settings
  trap on_signal INT TERM QUIT
  (
    trap 'mv "$home/errors" "$home/result"' EXIT
    trap on_signal TERM
    exec 2>"$home/errors"
    replay
    trap - EXIT
    : >"$home/result"
    wait "$server"
  ) &
  worker=$!
  trap 'kill -TERM "$worker" 2>/dev/null && wait "$worker"; exit 0' INT TERM QUIT
  while :; do pause 3600; done
}

# Prints the timeline, and the time up to which everything is archived. A standby prints nothing.
archive() {
  [ "$(sql --command 'SELECT NOT pg_is_in_recovery()' 2>/dev/null)" = t ] || return 0
  need pgbackrest
  copy_settings
  [ "$(sql --command 'SHOW archive_command')" = "$FLOE_ARCHIVE_COMMAND" ] || fail "the job's own archive_command or archive_mode overrides that of the archive"
  online stanza-create
  # A recovery stops only at a commit, so an idle database needs some too.
  now=$(sql --command 'SELECT floor(extract(epoch FROM now())), txid_current()')
  online check
  echo "floe-archived ${now%%|*} $(sql --command 'SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)')"
  printf 'floe-info %s\n' "$(offline info --output=json)"
}

case $action in
  member | single | leave | recover | archive) "$action" "$@" ;;
  base-backup) online --type="$1" backup ;;
  drop) offline --stanza="$1" stop && offline --stanza="$1" --force stanza-delete ;;
esac
