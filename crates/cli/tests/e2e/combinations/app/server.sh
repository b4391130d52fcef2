#!/bin/sh
# usage: PACKAGE. Starts the database server of a Nix package, with the variables of the official images.

start_postgres() {
  if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    initdb --no-sync --username app --encoding UTF8 --auth-local trust --auth-host scram-sha-256 --pwfile /tmp/password
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    echo 'CREATE DATABASE app' | postgres --single -F postgres
  fi
  exec postgres -h 0.0.0.0 -k /tmp
}

start_mariadb() {
  export PATH="$PATH:$1/usr/bin"
  set -- --no-defaults --basedir="$1/usr" --datadir=/data --tmpdir=/tmp --innodb-log-file-size=8M --skip-name-resolve
  if [ ! -d /data/mysql ]; then
    mariadb-install-db "$@" --auth-root-authentication-method=normal --skip-test-db --force
    mariadbd "$@" --bootstrap <<END
FLUSH PRIVILEGES;
ALTER USER root@localhost IDENTIFIED BY '$MARIADB_ROOT_PASSWORD';
ALTER USER root@'127.0.0.1' IDENTIFIED BY '$MARIADB_ROOT_PASSWORD';
DROP USER IF EXISTS root@'$(hostname)', root@'::1';
CREATE DATABASE app;
GRANT ALL ON app.* TO app IDENTIFIED BY '$MARIADB_PASSWORD';
END
  fi
  exec mariadbd "$@" --socket="$MYSQL_UNIX_PORT"
}

case $DATA in
  mariadb) start_mariadb "$1" ;;
  *) start_postgres ;;
esac
