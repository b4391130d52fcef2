#!/bin/sh
# usage: dump | salvage | probe | load | check VOLUME [remote | strict | ignore-errors | file]... Reads the variables of the official image.
set -eu
action=$1 volume=$2
shift 2
options=" $* "
[ -z "${POSTGRES_USER_FILE:-}" ] || POSTGRES_USER=$(cat "$POSTGRES_USER_FILE")
[ -z "${POSTGRES_PASSWORD_FILE:-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
[ -z "${POSTGRES_DB_FILE:-}" ] || POSTGRES_DB=$(cat "$POSTGRES_DB_FILE")
export PGUSER="${POSTGRES_USER:-${PGUSER:-postgres}}" PGPASSWORD="${POSTGRES_PASSWORD:-${PGPASSWORD:-}}" PGDATABASE=template1 LC_ALL=C
# The limits of a role or database are meant for the app.
export PGOPTIONS='-c statement_timeout=0 -c lock_timeout=0 -c default_transaction_read_only=off -c client_min_messages=warning'
own_database=${POSTGRES_DB:-$PGUSER}
# A command for sed, which keeps the later ones away from the rows of a dump.
skip_rows='/ FROM stdin;$/,/^\\\.$/b'
identifier='\([a-z0-9_]*\|"[^"]*"\)'

has() { case $options in *" $1 "*) ;; *) return 1 ;; esac }
fail() { printf '%s\n' "$*" >&2 && exit 1; }
# Each line is a finding. Those of `fault` also fail a strict load.
note() { printf '%s\n' "$*" | while IFS= read -r text; do [ -z "$text" ] || printf 'floe-warning: %s\n' "$text"; done >&2; }
fault() { [ -z "$*" ] || { note "$*" && : >"$work/wrong"; }; }
need() { for tool; do command -v "$tool" >/dev/null || fail "the task has no $tool on its PATH"; done; }

# A task that shares the app's variables has the address by which the app finds it.
case ${PGHOST:-} in /* | @* | localhost | 127.0.0.1 | ::1) ;; *) unset PGHOST ;; esac
unset PGHOSTADDR
! has remote || export PGHOST=127.0.0.1 PGSSLMODE=prefer

client() { psql --no-psqlrc --no-password --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 --set VERBOSITY=terse "$@"; }
# Runs its input. The app's functions must not stand in for the system's, and its event triggers must not fire.
sql() { PGOPTIONS="$PGOPTIONS -c search_path= -c session_replication_role=replica" client "$@"; }
ask() { sql --command "$1" </dev/null; }

# Runs a command with PGDATABASE set to each database.
each_database() {
  names=$(PGDATABASE=template1 ask "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND datname <> 'template0'
    ORDER BY datname <> 'template1', datname") || return
  while IFS= read -r name; do
    PGDATABASE=$name "$@" </dev/null || return
  done <<END
$names
END
}

# Follows a port that only the server's arguments or configuration have. It changes after the first start, so each attempt calls this.
stated_port=${PGPORT:-}
find_port() {
  [ -z "$stated_port" ] && [ -r "${PGDATA:-$volume}/postmaster.pid" ] || return 0
  PGPORT=$(sed -n 4p "${PGDATA:-$volume}/postmaster.pid" 2>/dev/null) || PGPORT=
  export PGPORT
}

# The server that initializes a volume listens on no address.
await() {
  tries=0
  until find_port && result=$(ask "SELECT current_setting('listen_addresses') <> ''" 2>&1) && [ "$result" = t ]; do
    [ $((tries += 1)) -lt 300 ] || fail "PostgreSQL is not listening after 5 minutes: $result"
    sleep 1
  done
}

# Prints the device of a path, and its place on that device. The path alone misleads, since volumes may be mounted inside each other.
locate() {
  path=$(cd -P "$1" 2>/dev/null && pwd -P) || path=$(readlink -f "$1") || path=$1
  longest=0 place=$path/
  while read -r _ _ device root point _; do
    case $root$point in *\\*) root=$(unescape "$root") point=$(unescape "$point") ;; esac
    point=${point%/}
    case $path/ in "$point"/*) [ ${#point} -lt "$longest" ] || longest=${#point} place=$device${root%/}${path#"$point"}/ ;; esac
  done </proc/self/mountinfo
  printf '%s\n' "$place"
}
unescape() { printf %b "$(printf %s "$1" | sed 's/\\/\\0/g')"; }
is_on_volume() { case $(locate "$1") in "$(locate "$volume")"*) ;; *) return 1 ;; esac }

require_volume() {
  is_on_volume "$1" ||
    fail "PostgreSQL keeps its data in $1, which is not on the volume at $volume: mount the volume at another path, or set PGDATA"
}

# A load makes a new log, which must be swapped in together with the new data.
moved_log() {
  is_on_volume "${POSTGRES_INITDB_WALDIR:-$volume}" ||
    echo "the log is on another volume, so this job cannot load a dump: deploy it without POSTGRES_INITDB_WALDIR before a restore or drill"
}
foreign_log() {
  moved=$(moved_log)
  is_on_volume "$data/pg_wal" || echo "${moved:-$data/pg_wal is on another volume; a load needs a first start that puts it on this one}"
}

# The roles whose password pg_hba.conf cannot verify.
md5_roles() {
  ask "SELECT format('role %s has an MD5 password, $1', to_json(rolname)) FROM pg_authid role
    WHERE rolcanlogin AND rolpassword LIKE 'md5%' AND (SELECT bool_or(auth_method = 'scram-sha-256') AND NOT bool_or(auth_method = 'md5')
      FROM pg_hba_file_rules WHERE type <> 'local' AND user_name && ARRAY['all', rolname::text])"
}
locked_out() { md5_roles 'but pg_hba.conf accepts only SCRAM, so it cannot log in: set its password again'; }

# What the app relies on, as sentences that read the same in every version.
facts() {
  ask "SELECT format('role %s can log in', to_json(rolname)) FROM pg_authid WHERE rolcanlogin AND rolname <> 'floe_failover'
    UNION SELECT format('role %s has a password', to_json(rolname)) FROM pg_authid WHERE rolpassword IS NOT NULL AND NOT rolsuper
    UNION SELECT format('role %s is a member of %s', to_json(pg_get_userbyid(member)), to_json(pg_get_userbyid(roleid)))
      FROM pg_auth_members WHERE member >= 16384" &&
    each_database ask "WITH login AS (SELECT oid, rolname FROM pg_roles WHERE rolcanlogin AND NOT rolsuper),
      schema AS (SELECT oid, nspname FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'),
      relation AS (SELECT relname, nspname, relowner, relacl FROM pg_class c JOIN schema ON schema.oid = relnamespace
        WHERE relkind IN ('r', 'p', 'v', 'm', 'S')
          AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e'))
    SELECT format('role %s has %s in database %s', to_json(rolname), what, to_json(current_database())) FROM (
      SELECT rolname, p FROM login, unnest(ARRAY['CONNECT', 'CREATE', 'TEMP']) p WHERE has_database_privilege(oid, current_database(), p)
      UNION SELECT rolname, format('%s on schema %s', p, to_json(nspname)) FROM login, schema, unnest(ARRAY['USAGE', 'CREATE']) p
        WHERE has_schema_privilege(login.oid, schema.oid, p)
      UNION SELECT pg_get_userbyid(relowner), format('ownership of %s.%s', to_json(nspname), to_json(relname)) FROM relation
      UNION SELECT CASE grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(grantee) END,
          format('%s on %s.%s', privilege_type, to_json(nspname), to_json(relname))
        FROM relation, aclexplode(relacl) WHERE grantee <> relowner AND privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE', 'USAGE')
    ) fact (rolname, what)"
}

# TimescaleDB's catalog loads only into the version that wrote it.
timescale_version() {
  ask "SELECT '-- floe-timescaledb: ' || jsonb_build_object(current_database(), extversion)::text FROM pg_extension
    WHERE extname = 'timescaledb'" || [ "$action" = salvage ]
}

# Says what a load does not bring back, and begins the dump.
begin_dump() {
  need pg_dumpall pg_dump psql sed sort uniq
  data=$(ask 'SHOW data_directory')
  if ! has remote; then
    require_volume "$data"
    note "$(foreign_log)"
  fi
  lacking=$(ask "SELECT 'the dump lacks what ALTER SYSTEM has set; put it into the job: ' || string_agg(DISTINCT name, ', ')
      FROM pg_file_settings WHERE sourcefile LIKE '%/postgresql.auto.conf'
    UNION ALL SELECT format('the dump lacks the edits of %s since the first start; put them into the job', file)
      FROM unnest(ARRAY['postgresql.conf', 'pg_hba.conf', 'pg_ident.conf']) file
      WHERE (pg_stat_file(file, true)).modification > (pg_stat_file('PG_VERSION')).modification + '10 minutes'
    UNION ALL SELECT format('the dump lacks tablespace %s; a load puts its tables on the volume', to_json(spcname))
      FROM pg_tablespace WHERE oid >= 16384
    UNION ALL SELECT format('the dump lacks database %s, which accepts no connections', to_json(datname))
      FROM pg_database WHERE NOT datallowconn AND datname <> 'template0'
    UNION ALL SELECT format('the dump lacks replication slot %s', to_json(slot_name)) FROM pg_replication_slots WHERE NOT temporary AND NOT (slot_name ~ '^member_[0-9]$' AND to_regrole('floe_failover') IS NOT NULL)
    UNION ALL SELECT format('a load brings back subscription %s disabled', to_json(subname)) FROM pg_subscription WHERE subenabled")
  locked=$(locked_out)
  note "$lacking" && note "$locked"
  echo '-- floe: begin'
  each_database timescale_version
}

# usage: end_dump FACTS. pg_dumpall omits the owner, grants and settings of the two databases that every server has.
end_dump() {
  printf '%s\n' '\connect template1'
  sql <<'SQL'
WITH own AS (SELECT * FROM pg_database WHERE datname IN ('postgres', 'template1'))
SELECT statement FROM (
  SELECT 1, format('ALTER DATABASE %I OWNER TO %s;', datname, datdba::regrole) FROM own WHERE datdba <> 10
  UNION SELECT 2, format('REVOKE ALL ON DATABASE %I FROM PUBLIC;', datname) FROM own WHERE datacl IS NOT NULL
  UNION SELECT 3, format('GRANT %s ON DATABASE %I TO %s%s;', privilege_type, datname,
      CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
    FROM own, aclexplode(datacl) WHERE grantee <> datdba
  UNION SELECT 4, format('ALTER %sDATABASE %I SET %I TO %s;', 'ROLE ' || nullif(setrole, 0)::regrole || ' IN ', datname, name,
      CASE WHEN name ~ '^search_path$|_preload_libraries$' AND value <> '' THEN
        (SELECT string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), item[2])), ', ')
          FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^, ]+)', 'g') item)
      ELSE quote_literal(value) END)
    FROM own JOIN pg_db_role_setting ON setdatabase = own.oid, unnest(setconfig) pair, split_part(pair, '=', 1) name,
      substr(pair, length(name) + 2) value
) step (number, statement) ORDER BY number, statement;
SQL
  printf '%s\n' "$1" '-- floe: end'
}

dump() {
  # The dump that ends an upgrade comes right after the task's start.
  tries=0
  while find_port && command -v pg_isready >/dev/null && ! pg_isready --quiet && [ $((tries += 1)) -le 30 ]; do sleep 1; done
  begin_dump
  before=$(facts)
  pg_dumpall --no-password --no-tablespaces
  after=$(facts)
  # What has changed meanwhile may or may not be in the dump.
  end_dump "$(printf '%s\n' "$before" "$after" | sort | uniq -d | sed 's/^./-- floe-fact: &/')"
}

# Reads each table as pg_dump does. Prints findings, options for pg_dump, and sed commands for the foreign keys that would not load.
find_damage() {
  pg_dump --no-password --schema-only >/dev/null && sql <<'SQL'
DO $$ DECLARE item record; damaged oid[] := '{}'; BEGIN
  FOR item IN SELECT oid, relkind FROM pg_class
    WHERE relkind IN ('r', 'S') AND relpersistence <> 't' AND (oid >= 16384 OR oid = 'pg_largeobject'::regclass)
  LOOP BEGIN
    EXECUTE format(CASE item.relkind WHEN 'S' THEN 'SELECT last_value FROM %s' ELSE 'COPY %s TO ''/dev/null''' END, item.oid::regclass);
  EXCEPTION WHEN internal_error OR system_error OR data_exception OR program_limit_exceeded THEN damaged := damaged || item.oid;
  END; END LOOP;
  PERFORM set_config('floe.damaged', damaged::text, false);
END $$;
WITH damaged AS (SELECT unnest(current_setting('floe.damaged')::oid[])::regclass AS name),
  key AS (SELECT *, format('    ADD CONSTRAINT %I %s', conname, pg_get_constraintdef(oid)) AS line,
      (SELECT relkind = 'p' FROM pg_class WHERE oid = conrelid) AS is_partitioned
    FROM pg_constraint WHERE contype = 'f' AND convalidated AND conparentid = 0 AND conrelid NOT IN (TABLE damaged)
      AND confrelid IN (TABLE damaged UNION SELECT pg_partition_ancestors(name) FROM damaged))
SELECT format('note the dump lacks the rows of %s in database %s, which is damaged', name, to_json(current_database())) FROM damaged
UNION ALL SELECT 'option ' || CASE name WHEN 'pg_largeobject'::regclass THEN '--no-blobs' ELSE '--exclude-table-data=' || name END
  FROM damaged
UNION ALL SELECT format('note foreign key %I of %s refers to those rows, and is %s', conname, conrelid::regclass,
  CASE WHEN is_partitioned THEN 'left out' ELSE 'loaded as NOT VALID' END) FROM key
UNION ALL SELECT format('edit /^%s;$/s/%s/', regexp_replace(line, '[][\\/.*^$]', '\\\&', 'g'),
  CASE WHEN is_partitioned THEN '.*/    RESET (fillfactor);' ELSE ';$/ NOT VALID;' END) FROM key;
SQL
}

is_intact() { damage=$(find_damage) && [ -z "$damage" ]; }

salvage_database() {
  if ! damage=$(find_damage); then
    PGDATABASE=template1 ask SELECT >/dev/null || return
    note "the dump lacks database \"$PGDATABASE\", whose catalog cannot be read" && left_out=yes
    return
  fi
  edits=$skip_rows
  case $PGDATABASE in postgres | template1) printf '\\connect %s\n' "$PGDATABASE" ;; *) set -- --create ;; esac
  while IFS= read -r line; do
    case $line in
      'note '*) note "${line#* }" && left_out=yes ;;
      'option '*) set -- "$@" "${line#* }" ;;
      'edit '*) edits=$(printf '%s\n' "$edits" "${line#* }") ;;
    esac
  done <<END
$damage
END
  { failed=$({ { pg_dump --no-password --no-tablespaces "$@" || echo yes >&4; } | sed "$edits" >&3; } 4>&1); } 3>&1 && [ -z "$failed" ]
}

salvage() {
  find_port
  begin_dump
  ! each_database is_intact || fail "no table is damaged"
  pg_dumpall --no-password --no-tablespaces --globals-only
  left_out=
  each_database salvage_database
  [ -n "$left_out" ] || fail "no table is damaged"
  end_dump ''
}

probe() {
  need psql pg_dumpall pg_dump pg_isready cat dd grep mktemp od rm sed sleep sort touch uniq
  [ -z "$(moved_log)" ] || fail "$(moved_log)"
  [ -z "${FLOE_ARCHIVE:-}" ] || need pgbackrest
  export PGCONNECT_TIMEOUT=2
  # The first start restarts the server, so one failed login proves nothing.
  for _ in 1 2; do
    find_port
    data=$(ask 'SHOW data_directory' 2>&1) && require_volume "$data" && return
    pg_isready --quiet --timeout=2 || { require_volume "${PGDATA:-$volume}" && return; }
  done
  fail "the preset cannot log in as superuser $PGUSER: $data"
}

# What a load adds to a dump goes into the existing lines, so that errors have the dump's line numbers.
one_line() { printf '%s\n' "$1" | while IFS= read -r part; do printf '%s ' "$part"; done; }

# A function that finds others by search_path, as in the usual index on unaccent(), fails under the empty one of a dump. So it gets its
# own during the load. The schema floe_load does not exist, and marks those functions.
pin_functions() {
  one_line "DO $block DECLARE f record; BEGIN FOR f IN SELECT oid::regprocedure AS name, pronamespace::regnamespace AS schema FROM pg_proc p
      WHERE oid >= 16384 AND prokind = 'f' AND prolang IN (SELECT oid FROM pg_language WHERE lanname IN ('sql', 'plpgsql'))
        AND strpos(concat(proconfig), 'search_path=') = 0
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e') LOOP
    EXECUTE format('ALTER FUNCTION %s SET search_path = %s', f.name, concat_ws(', ',
      (SELECT string_agg(quote_literal(btrim(item, ' \"')), ', ') FROM pg_settings, unnest(string_to_array(reset_val, ',')) item
        WHERE name = 'search_path'),
      f.schema, (SELECT string_agg(extnamespace::regnamespace::text, ', ') FROM pg_extension WHERE extnamespace <> 11), 'floe_load'));
    END LOOP; END $block;"
}

# A role of the first start is reset instead of created, and the superuser stays as it is. What --clean would drop is gone already.
edit_global() {
  case $1 in
    # The members of a replicated database get this role, with their own password, when they start.
    'CREATE ROLE floe_failover;' | 'ALTER ROLE floe_failover WITH '*) echo ;;
    "CREATE ROLE $superuser;" | "ALTER ROLE $superuser WITH "* | 'DROP ROLE '* | 'DROP DATABASE '*) echo ;;
    # A tablespace's directory is missing from the new volume, or goes away with the scratch task.
    'CREATE TABLESPACE '*) echo && rest=${1#* * } && note "the tables of tablespace ${rest%% OWNER *} are now on the volume" ;;
    'DROP TABLESPACE '* | 'ALTER TABLESPACE '* | [CGR][OREA]*' ON TABLESPACE '*';') echo ;;
    'CREATE ROLE '*';')
      role=${1#* * } && role=${role%;}
      printf '%s\n' "$role" >>"$work/dumped-roles"
      grep -qxF -e "$role" "$work/first-roles" || { printf '%s\n' "$1" && return; }
      one_line "ALTER ROLE $role RESET ALL; ALTER ROLE $role CONNECTION LIMIT -1; DO $block DECLARE m record; BEGIN
        FOR m IN SELECT * FROM pg_auth_members WHERE member = $quote$role$quote::regrole LOOP
        EXECUTE format('REVOKE %s FROM %s GRANTED BY %s CASCADE', m.roleid::regrole, m.member::regrole, m.grantor::regrole);
        END LOOP; END $block;" && echo
      ;;
    # Since PostgreSQL 16, a grantor needs the ADMIN option, even if it is a superuser.
    'GRANT '*' GRANTED BY '*';')
      printf '%s\n' "DO $block BEGIN $1 EXCEPTION WHEN insufficient_privilege OR undefined_object THEN ${1% GRANTED BY *}; END $block;"
      ;;
    *) printf '%s\n' "$1" ;;
  esac
}

# Passes on the roles, up to the first database, and then the rest. The argument has more commands for sed.
# Materialized views are filled last, when the app's event triggers exist and would fire.
# Debian's 15.20 keeps the internal option pg_attver on columns. A pg_dump that does not know it, such as 18.6, prints it.
edit() {
  grant=
  while IFS= read -r line; do
    case $line in
      # Before 15, every role could create tables in schema public, and pg_dump took that for granted.
      '-- Dumped by pg_dump version '[89].* | '-- Dumped by pg_dump version 1'[0-4][!0-9]*)
        grant='GRANT ALL ON SCHEMA public TO PUBLIC;' && echo "$grant" && break
        ;;
      '-- Dumped by pg_dump version '* | '-- Name: '*) printf '%s\n' "$line" && break ;;
      '-- floe-timescaledb: '*) printf '%s\n' "${line#*: }" >>"$work/timescaledb" && echo ;;
      '\restrict '* | '\unrestrict '*) if [ -n "$unrestrict" ]; then echo; else printf '%s\n' "$line"; fi ;;
      *) edit_global "$line" ;;
    esac
  done
  versions=$(one_line "'{}'::jsonb$(sed "s/'/''/g; s/.*/ || '&'/; s/[\\\\&#]/\\\\&/g" "$work/timescaledb")")
  extension='CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA'
  version="' VERSION ' || quote_literal(($versions) ->> current_database())"
  sed -e "$1" -e "$skip_rows" -e "/^-- \\(floe\\|PostgreSQL database\\)/w $work/comments" -e "$unrestrict
    ${grant:+/^\\\\connect /s/\$/ \\\\\\\\ $grant/}
    s/^SET default_tablespace = $identifier;\$/SET default_tablespace = '';/
    s#^$extension $identifier;\$#DO $block BEGIN EXECUTE concat($quote$extension \\1$quote, $version); END $block; SELECT \\1.timescaledb_pre_restore();#
    /^ALTER .* ALTER COLUMN .* SET (.*);\$/{s/.* SET (pg_attver=[0-9]*);\$//;s/(pg_attver=[0-9]*, /(/;s/, pg_attver=[0-9]*//;}
    s/^-- Name: .*; Type: MATERIALIZED VIEW DATA; Schema: /SET session_replication_role = replica; &/
    /^-- Name: .*; Type: FUNCTION; Schema: /{h;b;}
    /^-- \\(Data for \\)*Name: .*; Type: .*; Schema: /!b
    x
    /./!{x;b;}
    s/.*//
    x
    s/^/$(pin_functions)/"
}

# usage: run_script CLOSING_LINE. Loads its input into PGDATABASE.
run_script() {
  unrestrict='s/^\\\(un\)*restrict [[:alnum:]]*$//' stop=1 status=0 cut_off=''
  edits="/^CREATE DATABASE .* WITH TEMPLATE = template0 /s/ TABLESPACE = $identifier;\$/;/"
  if has ignore-errors; then
    # If a database is missing, psql gives up. If a COPY cannot start, psql runs its rows as commands.
    sink="'CREATE TEMP TABLE IF NOT EXISTS floe_sink (line text)', 'COPY floe_sink FROM stdin (DELIMITER E''\\\\x01'') WHERE false'"
    stop=0 edits="$edits
      s/^\\(CREATE DATABASE .* WITH TEMPLATE = template0\\) .*/& SELECT $quote\\1$quote WHERE :ERROR \\\\gexec/
      /^COPY .* FROM stdin;\$/{
        s#\\(.*\\) stdin;#\\1 '/dev/null'; SELECT unnest(CASE WHEN :ERROR THEN ARRAY[$sink] ELSE ARRAY[$quote&$quote] END) \\\\gexec#
        :row
        n
        /^\\\\\\.\$/!brow
      }"
  # A psql from before August 2025 does not know \restrict.
  elif client --command '\restrict floe' </dev/null >/dev/null 2>&1; then
    unrestrict=
  fi
  { edit "$edits" && : >"$work/edited"; } | client --set ON_ERROR_STOP=$stop --file=- >/dev/null 2>"$work/errors" || status=$?
  [ ! -e "$work/edited" ] || grep -qxF -e "$1" "$work/comments" || cut_off="the dump is cut off before its closing line, \"$1\""
  if [ "$status" != 0 ]; then
    sed 's/^psql:<stdin>:\([0-9]*\): /line \1: /; /^line [0-9]*: WARNING: /d; s/[^.]$/&./' "$work/errors" >&2
    fail "${cut_off:+$cut_off. }Restore a corrected dump with -file, or all the rest with -ignore-errors"
  fi
  [ -e "$work/edited" ] || fail "the dump was not read to its end"
  [ -z "$cut_off" ] || has ignore-errors || fail "$cut_off: make it again, or load what it has with -ignore-errors"
  # The end of a message may quote a row.
  errors=$(sed -En 's/(: | at or near )".*//; /^[^ ]+ WARNING: /d; s/^psql:<stdin>:([0-9]+): +/line \1: /p' "$work/errors")
  fault "$cut_off" && fault "$errors"
  [ -z "$errors$cut_off" ] || has_table || fail "no table could be loaded"
}

# The dump also has what the image's first start has created.
load_cluster() {
  sql <<'SQL'
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname), format('DROP DATABASE %I WITH (FORCE)', datname)
  FROM pg_database WHERE datname NOT IN ('template0', 'template1') \gexec
CREATE DATABASE postgres TEMPLATE template0;
\connect postgres
ALTER DATABASE template1 IS_TEMPLATE false;
DROP DATABASE template1 WITH (FORCE);
CREATE DATABASE template1 TEMPLATE template0 IS_TEMPLATE true;
REVOKE TEMP ON DATABASE template1 FROM PUBLIC;
SQL
  closing='-- PostgreSQL database cluster dump complete'
  ! grep -aqx -e '-- floe: begin' "$work/head" || closing='-- floe: end'
  cat "$work/head" - | PGDATABASE=postgres run_script "$closing"
  note "$(sort "$work/first-roles" "$work/dumped-roles" "$work/dumped-roles" | uniq -u |
    sed 's/.*/role & is not in the dump, and stays as the first start has made it/')"
  exists=$(echo "SELECT count(*) FROM pg_database WHERE datname = :'name'" | sql --set name="$own_database")
  ! has file || [ "$exists" = 1 ] || note "the file has no database \"$own_database\", which POSTGRES_DB names"
}

# Without POSTGRES_DB, the app's database is the one that an init script creates, and not `postgres`.
choose_database() {
  [ -z "${POSTGRES_DB:-}" ] || return 0
  if [ "$own_database" = postgres ]; then
    created=$(ask "SELECT datname FROM pg_database WHERE datname NOT IN ('postgres', 'template0', 'template1')")
    [ "$(printf '%s\n' "$created" | grep -c .)" -le 1 ] ||
      fail "the file is of one database, and the first start creates several: name one in POSTGRES_DB, or use pg_dumpall"
    own_database=${created:-postgres}
  fi
  note "POSTGRES_DB is not set, so the file goes into database \"$own_database\""
}

# The arguments print the script of one database. It has no roles, so it is read twice: first for those that it mentions.
load_database() {
  choose_database </dev/null
  spool=$(mktemp "$volume/.floe-staging-XXXXXX")
  cat "$work/head" - | "$@" >"$spool" || fail "the file cannot be read: if it is cut off, or from a later PostgreSQL, make it again"
  role='("([^"]|"")*"|[a-z_][a-z0-9_$]*)'
  sed -En "$skip_rows
    s/^ALTER DEFAULT PRIVILEGES FOR ROLE $role .* (TO|FROM) $role( WITH GRANT OPTION)?;\$/\\1, \\4/p
    s/^(ALTER .* OWNER TO|GRANT .* TO|REVOKE .* FROM|CREATE USER MAPPING FOR) $role( WITH GRANT OPTION| SERVER .*)?;?\$/\\2/p
    s/^CREATE POLICY .* TO ($role(, $role)*)( USING .*| WITH CHECK .*|;)\$/\\1/p" "$spool" >"$work/mentions"
  sort -u "$work/mentions" | grep -Eo "$role" | sed "s/'/''/g; s/.*/INSERT INTO mentioned SELECT (parse_ident('&'))[1];/" >"$work/roles"
  export PGDATABASE="$own_database"
  added=$(sql --set roles="$work/roles" <<'SQL'
CREATE TEMP TABLE mentioned (name text);
\include :roles
DELETE FROM mentioned WHERE name IN (SELECT rolname FROM pg_roles) OR name ~ '^(public|none)$|^pg_';
SELECT DISTINCT format('CREATE ROLE %I', name) FROM mentioned \gexec
SELECT coalesce(array_agg(oid), '{}') FROM pg_roles WHERE rolname IN (TABLE mentioned);
-- The database keeps the owner, grants and settings of the first start, but not its objects.
SELECT format('DROP EXTENSION IF EXISTS %I CASCADE', extname) FROM pg_extension WHERE oid >= 16384 \gexec
SELECT format('DROP SCHEMA %I CASCADE', nspname) FROM pg_namespace WHERE oid >= 16384 AND nspname !~ '^(pg_|public$)' \gexec
SELECT format('DROP %s IF EXISTS %s CASCADE', type, identity) FROM pg_depend, pg_identify_object(classid, objid, 0)
  WHERE refclassid = 'pg_namespace'::regclass AND refobjid = to_regnamespace('public') AND deptype = 'n' \gexec
SQL
  )
  # What --clean and --create add refers to the other server.
  sed -E "$skip_rows
    1,/^-- Name: /s/^(DROP|ALTER|SELECT pg_catalog.lo_unlink).*;\$//
    /^-- Name: /h
    x
    /^-- Name: (DATABASE .*; Type: (ACL|COMMENT)|.*; Type: DATABASE( PROPERTIES)?); /{x;/^(SET|SELECT|--)/!s/.*//;b;}
    x
    s/^CREATE SCHEMA public;\$//" "$spool" | run_script '-- PostgreSQL database dump complete'
  adopted=$(sql --set added="$added" <<'SQL'
SELECT datdba::regrole AS heir FROM pg_database WHERE datname = current_database() \gset
SELECT format('role %s does not exist here, so %s', role::regrole, CASE WHEN bool_or(deptype = 'o')
    THEN format('its objects now belong to %s', :'heir') ELSE 'it was created without a login' END)
  FROM unnest(:'added'::oid[]) role JOIN pg_shdepend ON refobjid = role GROUP BY role;
SELECT format('REASSIGN OWNED BY %s TO %s', role::regrole, :'heir') FROM unnest(:'added'::oid[]) role \gexec
SELECT format('DROP ROLE %s', role::regrole) FROM unnest(:'added'::oid[]) role WHERE role NOT IN (SELECT refobjid FROM pg_shdepend) \gexec
SQL
  )
  note "$adopted"
  PGDATABASE=template1
}

finish_database() {
  client --command ANALYZE >/dev/null 2>&1 || note "ANALYZE has failed in database \"$PGDATABASE\", so its queries may be slow"
  sql >/dev/null <<'SQL'
SELECT format('ALTER FUNCTION %s RESET search_path', oid::regprocedure) FROM pg_proc
  WHERE concat(proconfig) ~ 'search_path=.*, floe_load' \gexec
SELECT format('SELECT %s.timescaledb_post_restore()', extnamespace::regnamespace) FROM pg_extension WHERE extname = 'timescaledb' \gexec
SQL
}

# An MD5 hash cannot be converted. The method md5 accepts it, and still uses SCRAM for every other role.
accept_md5() {
  accepted=$(md5_roles 'which pg_hba.conf now accepts: set its password again, to get SCRAM')
  rules=$(ask 'SHOW hba_file')
  if [ -n "$accepted" ] && [ -w "$rules" ] && is_on_volume "$rules"; then
    sed '/^host/s/\([[:space:]]\)scram-sha-256/\1md5/' "$rules" >"$work/rules"
    cat "$work/rules" >"$rules"
    # A dump must not take this for a user's edit.
    touch -r "$data/PG_VERSION" "$rules"
    ask 'SELECT pg_reload_conf()' >/dev/null
    note "$accepted"
  fi
  locked=$(locked_out)
  fault "$locked"
}

load() {
  need psql cat dd grep mktemp od rm sed sleep sort touch uniq
  work=$(mktemp -d 2>/dev/null || mktemp -d /dev/shm/tmp.XXXXXXXXXX) spool=
  trap 'rm -rf "$work" ${spool:+"$spool"}' EXIT
  # No name in a dump can end a string with these random delimiters.
  block="\$b${work##*.}\$" quote="\$q${work##*.}\$"
  touch "$work/comments" "$work/timescaledb" "$work/dumped-roles"
  dd bs=1 count=8192 of="$work/head" 2>/dev/null
  case $(od -An -N5 -tx1 "$work/head") in
    ' 50 47 44 4d 50') need pg_restore && set -- load_database pg_restore --file=- ;;
    ' 1f 8b'* | ' 28 b5 2f fd'* | ' fd 37 7a'* | ' 42 5a 68'* | ' 50 4b'*) fail "the file is compressed, as by gzip: unpack it first" ;;
    ' ff fe'* | ' fe ff'*) fail "the file is in UTF-16, as PowerShell's > saves it: dump again with --file, or convert it with iconv" ;;
    ' 2d 2d 0d 0a'*) fail "the file has CRLF line ends, which would change its data: dump again with --file, or convert it with dos2unix" ;;
    ' 74 6f 63 2e 64') fail "the file is a tar archive of pg_dump: convert it with pg_restore --file" ;;
    *)
      case $(grep -ax -m 1 -e '-- PostgreSQL database \(cluster \)*dump' -e '-- floe: begin' "$work/head") in
        *cluster* | *floe*) set -- load_cluster ;;
        ?*) set -- load_database cat ;;
        *) fail "the file does not begin like the output of pg_dumpall or pg_dump: make it with one of those, or run it with psql" ;;
      esac
      ;;
  esac
  await
  data=$(ask 'SHOW data_directory')
  require_volume "$data"
  is_on_volume "$data/pg_wal" || fail "$(foreign_log)"
  superuser=$(ask 'SELECT quote_ident(current_user)')
  ask 'SELECT quote_ident(rolname) FROM pg_roles WHERE oid >= 16384 AND rolname <> current_user' >"$work/first-roles"
  # The first start has used the task's present passwords.
  ask "SELECT format('ALTER ROLE %I PASSWORD %L;', rolname, rolpassword) FROM pg_authid WHERE rolpassword IS NOT NULL" >"$work/passwords"
  "$@"
  sql <"$work/passwords"
  each_database finish_database
  accept_md5
  facts >"$work/facts"
  fault "$(sed -n 's/^-- floe-fact: //p' "$work/comments" | sort - "$work/facts" "$work/facts" | uniq -u | sed 's/^/no longer true: /')"
  ask CHECKPOINT
  [ ! -e "$work/wrong" ] || ! has strict || fail "the app cannot use the loaded database as it used the dumped one"
}

has_table() {
  tables=$(each_database ask "SELECT 1 FROM pg_class WHERE relkind IN ('r', 'p') AND oid >= 16384 LIMIT 1") && [ -n "$tables" ]
}

# Reads every row.
check() {
  need pg_dumpall psql
  await
  pg_dumpall --no-password >/dev/null
  has_table || fail "the databases have no table"
  locked=$(locked_out)
  [ -z "$locked" ] || fail "$locked"
}

"$action"
