#!/bin/sh
# usage: site | cron | batch | read. Writes rows to the data that DATA names, and prints each acknowledgement, or prints all rows.
# Job files pass this text as an argument, where a dollar sign before a brace would be interpolated.
role=$1
export PGCONNECT_TIMEOUT=2

postgres() { timeout 10 psql -qAt -v ON_ERROR_STOP=1 -c "$1"; }
maria() { MYSQL_PWD=$MYSQL_PASSWORD timeout 10 mariadb --skip-ssl --connect-timeout=2 -h "$MYSQL_HOST" -u app -N -e "$1" app; }
sqlite() { sqlite3 -bail -cmd '.timeout 10000' /data/app.db "$1"; }

set_up() {
  case $DATA in
    postgres | replicated) postgres 'CREATE TABLE IF NOT EXISTS t (id text PRIMARY KEY)' ;;
    mariadb) maria 'CREATE TABLE IF NOT EXISTS t (id varchar(36) PRIMARY KEY)' ;;
    # The ballast takes long enough to copy that a copy of the live files meets a write.
    sqlite) sqlite 'PRAGMA journal_mode = WAL; BEGIN IMMEDIATE; CREATE TABLE IF NOT EXISTS t (id text PRIMARY KEY);
      CREATE TABLE IF NOT EXISTS ballast AS SELECT randomblob(16) AS k, randomblob(2000) AS body FROM generate_series(1, 15000);
      CREATE INDEX IF NOT EXISTS by_k ON ballast (k); COMMIT' ;;
    files) mkdir -p /data/rows ;;
  esac
}

insert() {
  case $DATA in
    postgres | replicated) postgres "INSERT INTO t VALUES ('$1')" ;;
    mariadb) maria "INSERT INTO t VALUES ('$1')" ;;
    sqlite) sqlite "BEGIN IMMEDIATE; INSERT INTO t VALUES ('$1');
      UPDATE ballast SET k = randomblob(16) WHERE rowid IN (SELECT abs(random()) % 15000 FROM generate_series(1, 20)); COMMIT" ;;
    files) echo "$1" >"/data/rows/$1" ;;
  esac
}

read_rows() {
  case $DATA in
    postgres | replicated) postgres 'SELECT id FROM t' ;;
    mariadb) maria 'SELECT id FROM t' ;;
    sqlite)
      verdict=$(sqlite 'PRAGMA integrity_check(1)' 2>&1)
      case $verdict in
        ok) sqlite 'SELECT id FROM t' ;;
        *locked*) return 1 ;;
        *) echo "damaged: $verdict" ;;
      esac
      ;;
    files) find /data/rows -type f -exec cat {} + ;;
  esac
}

if [ "$role" = read ]; then
  read_rows
  exit
fi

trap 'exit 0' INT TERM
[ "$role" != site ] || busybox httpd -f -p 8000 -h /tmp &
case $DATA in sqlite) pause=0.05 ;; *) pause=0.25 ;; esac
# The test ends the run of a cron or a batch job with this file.
until [ "$role" != site ] && [ -e /alloc/finish ]; do
  read -r id </proc/sys/kernel/random/uuid
  if insert "$id"; then
    echo "ack $NOMAD_NAMESPACE $role $RELEASE $id"
  elif [ "$role" = site ]; then
    set_up >&2
  fi
  sleep "$pause"
done
