# shellcheck shell=sh
# Works on a database's archive. It follows postgres.sh, and uses its functions.
#
# usage: recover COMMAND...   in place of a scratch task's own command
#        survey | create | prove | segments | push | annotate | examine | base_backup | drop   in the running task
# shellcheck disable=SC2154,SC2030,SC2031 # postgres.sh sets the variables, and sql those of its client

run_pgbackrest() {
  $as_owner pgbackrest --config="$home/pgbackrest.conf" --pg1-port="$PGPORT" --pg1-socket-path="$PGHOST" --pg1-user="$PGUSER" --pg1-database=template1 "$@"
}
# Runs a command of pgBackRest that connects to the server.
online() { client=run_pgbackrest sql --stanza="$(cat "$marker")" "$@"; }
offline() { $as_owner pgbackrest --config="$home/pgbackrest.conf" "$@"; }

# From 2.60 on, pgBackRest neither restores nor expires beside a damaged page. The database had that page too, and floe reports it.
tolerate_damage() { ! pgbackrest help restore | grep -q -e --checksum-page-error || export PGBACKREST_CHECKSUM_PAGE_ERROR=n; }

# Lists the store for the agent. Sets `verdict`, and `start` to the rest of the agent's line.
ask_for_start() {
  serial=$((serial + 1))
  offline info --output=json >"$NOMAD_TASK_DIR/floe-listing" || fail 'the store of archives cannot be read'
  echo "$serial" >"$inbox/floe-listing"
  until read -r answered verdict start <"$inbox/floe-start" && [ "$answered" = "$serial" ]; do pause 0.1; done
  [ "$verdict" != fail ] || fail "$start"
  [ "$verdict" = none ] || read -r stanza label state ready marked position next <<END
$start
END
}

has_replayed() { [ "$1" != - ] && [ "$(sql --command "SELECT pg_last_wal_replay_lsn() >= '$1'")" = t ]; }

# The nanoseconds up to which the recovered data has every commit.
reached() {
  last=$(sql --command "SELECT coalesce((extract(epoch FROM pg_last_xact_replay_timestamp()) * 1e6)::int8 * 1000, 0)")
  [ "$last" -gt "$ready" ] || last=$ready
  if has_replayed "$position" && [ "$marked" -gt "$last" ]; then echo "$marked"; else echo "$last"; fi
}

has_ended_early() {
  grep -q 'recovery ended before configured recovery target' "$home/log" || fail "the recovery has failed: $(grep 'FATAL\|PANIC\|ERROR' "$home/log")"
  : >"$home/log"
}

# A recovery to a time stops only at a later commit. If none follows, the log must reach the mark that the primary has made after that time.
replay_to_time() {
  until start_copy; do
    has_ended_early
    if [ "$position" != - ] || [ "$(date +%s)" -ge $((FLOE_RECOVER_SECONDS + 150)) ]; then
      # What has arrived since the last try may have commits after the time.
      start_copy -c restore_command=false -c recovery_target_time= || fail "the recovery has failed: $(grep 'FATAL\|PANIC\|ERROR' "$home/log")"
      ! has_replayed "$position" || return 0
      before=$(sql --command "SELECT to_char(to_timestamp($(reached) / 1000000000) AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS\"Z\"')")
      stop_server
      [ "$next" = - ] || fail "the archive has a hole at that time; the nearest times that it has are $before and $next"
      fail "the archive ends at $before; choose that time or an earlier one, or latest"
    fi
    pause 5
    ask_for_start
  done
}

# Leaves an empty directory for the backup, if the operation has one that is newer than these nanoseconds.
yields_to_backup() {
  [ -n "$FLOE_BACKUP_NANOS" ] && [ "$1" -le "$FLOE_BACKUP_NANOS" ] || return 1
  [ -z "$server" ] || stop_server
  rm -rf "${PGDATA:?}"/* "$PGDATA"/.[!.]*
  is_empty || fail 'the recovered archive could not be deleted again'
  echo "floe-reached: backup $FLOE_BACKUP_NANOS" >"$home/findings"
  : >"$home/passed-over"
}

replay() {
  need pgbackrest postgres psql grep sed
  ask_for_start
  if [ "$verdict" = none ]; then
    yields_to_backup 0 || fail "$start"
    return
  fi
  prepare_directory
  tolerate_damage
  set -- --type=default
  [ -z "$FLOE_RECOVER_AT" ] || set -- --type=time --target="$FLOE_RECOVER_AT" --target-action=promote
  offline --stanza="$stanza" --set="$label" "$@" restore || fail "pgBackRest could not restore the base backup $label"
  if [ -n "$FLOE_RECOVER_AT" ]; then
    replay_to_time
  else
    start_copy || fail "the recovery has failed: $(grep 'FATAL\|PANIC\|ERROR' "$home/log")"
    end=$(reached)
    ! yields_to_backup "$end" || return 0
    echo "floe-reached: archive $end" >"$home/findings"
    [ "$end" -ge "$marked" ] || echo 'floe-warning: the store has lost a part of the log, so the data ends before the archive did' >>"$home/findings"
  fi
  [ "$state" = whole ] || echo "floe-warning: the base backup $label has damaged pages, as the database had" >>"$home/findings"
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

# The scratch task of a restore or drill. The operation's load command waits for the result, which is empty after a success. If the dump is
# newer, the task's own command starts the empty server that it is loaded into.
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
    [ -z "$server" ] || wait "$server"
  ) &
  worker=$!
  trap 'kill -TERM "$worker" 2>/dev/null && wait "$worker"; exit 0' INT TERM QUIT
  wait "$worker" || true
  [ ! -e "$home/passed-over" ] || { trap - INT TERM QUIT && exec "$@"; }
  while :; do pause 3600; done
}

push_file() { offline --stanza="$(cat "$marker")" archive-push "$PGDATA/pg_wal/$1"; }

# The primary lists the store. A standby archives nothing by itself, so a former primary pushes what it could not, while it still has that.
survey() {
  role=$(sql --command 'SELECT pg_is_in_recovery()' 2>/dev/null) || return 0
  need pgbackrest
  copy_settings
  if [ "$role" = t ]; then
    for ready in "$PGDATA"/pg_wal/archive_status/*.ready; do
      name=${ready##*/}
      [ -e "$PGDATA/pg_wal/${name%.ready}" ] || continue
      # The primary reports a store that does not work.
      push_file "${name%.ready}" || return 0
      mv "$ready" "${ready%.ready}.done"
    done
    return 0
  fi
  [ "$(sql --command 'SHOW archive_command')" = "$FLOE_ARCHIVE_COMMAND" ] || fail "the job's own archive_command or archive_mode overrides that of the archive"
  info=$(offline info --output=json)
  printf 'floe-info %s\n' "$info"
}

create() { online stanza-create; }

# usage: prove SNAPSHOT. Archives all commits so far, unless the transactions are still in that state: ending a segment costs 16 MiB.
prove() {
  now=$(sql --command 'SELECT floor(extract(epoch FROM now())), txid_current_snapshot()')
  [ "${now#*|}" != "$1" ] || { echo "floe-idle ${now%|*}" && return 0; }
  # A recovery to a time needs a commit after it.
  sql --command 'SELECT txid_current()' >/dev/null
  # The position is that of a record, so it is inside the segment that the check ends.
  proof=$(sql --command "SELECT concat_ws(' ', xids, setting, ${now%|*}, lsn, pg_walfile_name(lsn))
    FROM txid_current_snapshot() xids, pg_create_restore_point('floe') lsn, pg_settings WHERE name = 'wal_segment_size'")
  online check
  echo "floe-archived $proof"
}

# usage: segments PATH. Prints the names of the segments below a directory of the store.
segments() {
  files=$(offline repo-ls --recurse "$1")
  printf '%s\n' "$files" | sed -n 's|^\(.*/\)\{0,1\}\([0-9A-F]\{24\}\)-.*|\2|p'
}

# usage: push SEGMENT... Pushes each one that the server has whole, on that timeline or a later one, and prints its name.
push() {
  for segment; do
    name=
    for status in "$PGDATA"/pg_wal/archive_status/????????"${segment#????????}".done; do name=${status##*/}; done
    name=${name%.done}
    [ ! -e "$PGDATA/pg_wal/$name" ] || { push_file "$name" && echo "$name"; }
  done
}

# usage: annotate BACKUP CLUSTER MARK
annotate() { offline --stanza="$(cat "$marker")" --set="$1" --annotation="floe-cluster=$2" --annotation="floe-until=$3" annotate; }

# usage: examine BACKUP
examine() {
  info=$(offline --stanza="$(cat "$marker")" --set="$1" info --output=json)
  printf 'floe-info %s\n' "$info"
}

# usage: base_backup TYPE CLUSTER
base_backup() {
  tolerate_damage
  online --type="$1" ${2:+--annotation="floe-cluster=$2"} backup
}

# usage: drop STANZA
drop() { offline --stanza="$1" stop && offline --stanza="$1" --force stanza-delete; }

