#!/bin/sh
# usage: dump | salvage | probe | load | check VOLUME [remote | strict | ignore-errors | file]...
# Reads the variables of the official MariaDB and MySQL images.
# shellcheck disable=SC2016 # backticks are SQL's
set -eu
action=$1 volume=$2
shift 2
options=" $* " wrong=''
export LC_ALL=C
system="('mysql', 'sys', 'information_schema', 'performance_schema')"
# The server and the image look after these accounts, and their privileges differ between versions.
builtin="[\`'](root[\`']@[\`'](%|localhost)|(mysql\\.[a-z]+|mariadb\\.sys|healthcheck)[\`']@[\`'][^\`']*)[\`']"
account="(\`([^\`]|\`\`)*\`@\`[^\`]*\`|'[^']*'@'[^']*')"
# Removes the password from MariaDB's GRANT, so that an account of the first start keeps the task's.
plugin="[a-z0-9_]+( USING '[^']*')?"
no_password="/^GRANT /s/ IDENTIFIED (BY PASSWORD '[^']*'|VIA $plugin( OR $plugin)*)//"

has() { case $options in *" $1 "*) ;; *) return 1 ;; esac }
fail() { printf '%s\n' "$*" >&2 && exit 1; }
# Each line is a finding. Those of `fault` also fail a strict load.
note() { printf '%s\n' "$*" | while IFS= read -r text; do [ -z "$text" ] || printf 'floe-warning: %s\n' "$text"; done >&2; }
fault() { [ -z "$*" ] || { note "$*" && wrong=yes; }; }
need() { for tool; do command -v "$tool" >/dev/null || fail "the task has no $tool on its PATH"; done; }
lines() { printf '%s\n' "$@" | sed '/^$/d'; }

dumper=$(command -v mariadb-dump || command -v mysqldump) || fail "the task has no mariadb-dump or mysqldump on its PATH"
client=$(command -v mariadb || command -v mysql) || fail "the task has no mariadb or mysql on its PATH"
need sed sort uniq grep printenv cat od tr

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
is_root() { [ "$user" = root ]; }
case $("$dumper" --version) in *MariaDB*) mariadb=yes ;; *) mariadb= ;; esac

connect() {
  program=$1
  shift
  # A client of MariaDB 11.4 or later insists on TLS, which earlier servers do not offer.
  ! has remote || set -- --protocol=tcp --host=127.0.0.1 ${mariadb:+--skip-ssl-verify-server-cert} "$@"
  "$program" --user="$user" --default-character-set=utf8mb4 --max-allowed-packet=1G "$@"
}
sql() { connect "$client" --batch --raw --skip-column-names --binary-mode "$@"; }
# Runs a statement of the preset, which must not depend on the server's sql_mode.
ask() { sql --init-command="SET sql_mode = ''" --execute "$1" </dev/null; }
# usage: quoted COLUMN [COLUMN]. The SQL that gives `name` or `name`.`name`.
quoted() { printf "CONCAT('\`', REPLACE(%s, '\`', '\`\`'), '\`'%s)" "$1" "${2:+, '.', $(quoted "$2")}"; }
table_name=$(quoted table_schema table_name)

# The server that initializes a volume has no network.
await() {
  tries=0
  until [ "$(ask 'SELECT @@skip_networking' 2>/dev/null)" = 0 ]; do
    [ $((tries += 1)) -lt 300 ] || fail "the server is not listening after 5 minutes: $(ask 'DO 0' 2>&1)"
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

# usage: require_volume [DIRECTORY]
require_volume() {
  data=${1:-$(ask 'SELECT @@datadir')}
  case $(locate "$data") in
    "$(locate "$volume")"*) ;;
    *) fail "the server keeps its data in $data, which is not on the volume at $volume: mount the volume at another path" ;;
  esac
}

# usage: names CONDITION. The tables or views, one to a line.
names() {
  ask "SELECT $table_name FROM information_schema.tables WHERE table_schema NOT IN $system AND table_name NOT LIKE '%\\n%' AND $1 ORDER BY 1"
}

# usage: failing STATEMENT NAMES. Prints the names with which the statement fails, where & stands for the name.
failing() {
  errors=$(lines "$2" | sed "s/.*/$1;/" | sql --force --quick 2>&1 >/dev/null) || [ -n "$errors" ] || return
  # A lost connection, a lock or a cancelled query says nothing about the object.
  ! lines "$errors" | grep -E '^ERROR (2[0-9]{3}|1205|1213|1317|1927|1969|3024) |^ERROR [0-9]+ \([0-9A-Z]+\):' >&2 || return
  lines "$2" | sed -n "$(lines "$errors" | sed -En 's/^ERROR [0-9]+ \([0-9A-Z]+\) at line ([0-9]+): .*/\1p/p')"
}

# The objects that run with their definer's privileges.
definers="(SELECT 'view' AS kind, table_schema AS db, table_name AS name, definer, security_type = 'DEFINER' AS matters
    FROM information_schema.views
  UNION ALL SELECT 'trigger', trigger_schema, trigger_name, definer, 1 FROM information_schema.triggers
  UNION ALL SELECT LOWER(routine_type), routine_schema, routine_name, definer, security_type = 'DEFINER' FROM information_schema.routines
  UNION ALL SELECT 'event', event_schema, event_name, definer, status = 'ENABLED' FROM information_schema.events) o WHERE db NOT IN $system"
object="CONCAT(kind, ' ', $(quoted db name))"
orphaned="CAST(definer AS BINARY) NOT IN (SELECT CAST(CONCAT(user, '@', host) AS BINARY) FROM mysql.user)"
hidden="FROM information_schema.routines WHERE routine_schema NOT IN $system AND routine_definition IS NULL"

orphans() {
  ! is_root || ask "SELECT CONCAT($object, ' cannot run, since its definer ', definer, ' does not exist')
    FROM $definers AND matters AND $orphaned"
}

# The accounts that cannot log in. A login without TLS says nothing about an account that requires it.
locked_out() {
  ! is_root || ask "SELECT CONCAT('account ', user, '@', host, ' cannot log in, since the server has no plugin ', plugin) FROM mysql.user
    WHERE plugin <> '' AND CAST(plugin AS BINARY) NOT IN (SELECT plugin_name FROM information_schema.plugins WHERE plugin_status = 'ACTIVE')" || return
  own=$(setting USER)
  [ -n "$own" ] && [ -n "$(setting PASSWORD)" ] && [ -z "$(setting USER_HOST)" ] || return 0
  case $(MYSQL_PWD=$(setting PASSWORD) sql --user="$own" --execute 'DO 0' 2>&1 </dev/null) in
    *'ERROR 1045 '*) [ "$(ask "SELECT count(*) FROM mysql.user WHERE ssl_type <> '' AND HEX(user) = UPPER('$(hex "$own")')")" != 0 ] ||
      echo "account $own cannot log in with the task's password" ;;
  esac
}
hex() { printf %s "$1" | od -An -v -tx1 | tr -d ' \n'; }

# What the app relies on, as sentences that read the same in every version.
facts() {
  views=$(names "table_type = 'VIEW'") && unreadable=$(failing 'SELECT 1 FROM & LIMIT 0' "$views") || return
  lines "$views" "$unreadable" | sort | uniq -u | sed 's/.*/view & can be read/'
  ask "SELECT REPLACE(CONCAT($object, ' exists'), '\\n', ' ') FROM $definers AND kind NOT IN ('view', 'event')
    UNION ALL SELECT CONCAT('event ', $(quoted event_schema event_name), ' exists') FROM information_schema.events
      WHERE execute_at IS NULL AND ends IS NULL
    UNION ALL SELECT REPLACE(CONCAT('table ', $table_name, ' exists'), '\\n', ' ') FROM information_schema.tables
      WHERE table_schema NOT IN $system AND table_type NOT IN ('VIEW', 'TEMPORARY')" || return
  is_root || return 0
  common="privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE', 'CREATE', 'ALTER', 'DROP', 'EXECUTE')"
  grants=$(ask "SELECT CONCAT('account ''', user, '''@''', host, ''' exists') FROM mysql.user WHERE user <> 'PUBLIC';
    SELECT CONCAT('account ', grantee, ' has ', privilege_type, ' on *.*') FROM information_schema.user_privileges WHERE $common;
    SELECT CONCAT('account ', grantee, ' has ', privilege_type, ' on ', $(quoted table_schema)) FROM information_schema.schema_privileges
      WHERE $common;
    SELECT CONCAT('account ', grantee, ' has ', privilege_type, ' on ', $table_name) FROM information_schema.table_privileges
      WHERE $common AND (table_schema, table_name) IN (SELECT table_schema, table_name FROM information_schema.tables
        WHERE table_type <> 'VIEW')") || return
  lines "$grants" | sed -E "/^account $builtin /d"
}

# Says what a load does not bring back.
warn() {
  broken=$(orphans)
  note "$broken"
  if is_root; then
    lacking="SELECT CONCAT('the dump lacks plugin ', name) FROM mysql.plugin; SELECT CONCAT('the dump lacks loadable function ', name)
      FROM mysql.func; SELECT CONCAT('the dump lacks foreign server ', server_name) FROM mysql.servers;"
    [ -n "$mariadb" ] || lacking="$lacking /*!80000 SELECT CONCAT('the dump lacks component ', component_urn) FROM mysql.component */;
      /*!80000 SELECT CONCAT('the dump lacks what SET PERSIST has set, so put it into the job: ', GROUP_CONCAT(variable_name))
        FROM performance_schema.persisted_variables HAVING count(1) > 0 */;
      /*!80014 SELECT CONCAT('the dump lacks the second password of account ', user, '@', host) FROM mysql.user
        WHERE JSON_CONTAINS_PATH(user_attributes, 'one', '\$.additional_password') */;"
  else
    lacking="SELECT CONCAT('without a root password, the dump lacks account ', definer, ', so a load may make ', CURRENT_USER(),
        ' the definer of ', MIN($object), IF(count(*) > 1, CONCAT(' and ', count(*) - 1, ' more'), ''))
      FROM $definers AND CAST(definer AS BINARY) <> CAST(CURRENT_USER() AS BINARY) GROUP BY definer;
      SELECT CONCAT('without a root password, the dump lacks ', LOWER(routine_type), ' ', $(quoted routine_schema routine_name),
        '; only an init script brings it back') $hidden;
      SELECT CONCAT('with the binary log on, only root can load ', $object, ': a restore needs MYSQL_ROOT_PASSWORD in place of a random one')
      FROM $definers AND kind IN ('trigger', 'function') AND @@log_bin AND NOT @@log_bin_trust_function_creators
        AND (db, name) NOT IN (SELECT routine_schema, routine_name $hidden);"
  fi
  lacking=$(ask "$lacking SELECT CONCAT('table ', $table_name, ' keeps its files outside the data directory, and a load needs that path')
    FROM information_schema.tables WHERE create_options LIKE '%DATA DIRECTORY%'")
  note "$lacking"
}

# MariaDB's tool leaves out the history of a system-versioned table unless asked, and refuses to dump one by transaction.
history_options() {
  versioned=$(names "table_type = 'SYSTEM VERSIONED'") || return
  [ -n "$versioned" ] || return 0
  able=$(ask "SELECT 1 FROM information_schema.system_variables WHERE variable_name = 'SYSTEM_VERSIONING_INSERT_HISTORY'
    AND @@secure_timestamp = 'NO' AND NOT EXISTS (SELECT 1 FROM information_schema.columns
      WHERE generation_expression = 'ROW START' AND data_type = 'bigint')") || return
  [ -z "$able" ] || { echo --dump-history && return; }
  note "$(lines "$versioned" | sed 's/^/the dump lacks the history of table /')"
}

# Prints what MariaDB's tool does not. Comments keep a failed grant from ending a load by hand, or by an earlier release.
accounts() {
  echo '-- floe: accounts'
  if [ -n "$mariadb" ]; then
    statements=$(connect "$dumper" --system=users --insert-ignore --skip-dump-date)
    lines "$statements" | sed -E "$no_password"
    statements=$(ask "SELECT 'SHOW GRANTS FOR PUBLIC;' FROM mysql.user WHERE user = 'PUBLIC' AND host = ''")
    statements=$(ask "DO 0; $statements")
  else
    all=$(ask "SELECT CONCAT($(quoted user), '@', $(quoted host)) FROM mysql.user ORDER BY 1")
    all=$(lines "$all" | sed -E "/^$builtin\$/d")
    users=$(ask "/*!80017 SET print_identified_with_as_hex = ON */; $(lines "$all" | sed 's/.*/SHOW CREATE USER &;/')")
    grants=$(ask "DO 0; $(lines "$all" | sed 's/.*/SHOW GRANTS FOR &;/')")
    # An account of the first start gets all but its password, and a default role must have been granted.
    parts="^CREATE USER $account"'( IDENTIFIED WITH [^ ]+( AS [^ ]+)?)( DEFAULT ROLE .*`)?( REQUIRE (NONE|SSL|X509|[SIC]).*)'
    statements=$(lines "$users" | sed -E "s/$parts/CREATE USER \\1\\3/" && lines "$users" | sed -En "s/$parts/ALTER USER \\1\\6/p" &&
      lines "$grants" && lines "$users" | sed -En "/ DEFAULT ROLE /s/$parts/ALTER USER \\1\\5/p")
  fi
  lines "$statements" | sed 's/.*/-- floe-account: &;/'
}

# The argument has the tables and views to leave out.
dump_databases() {
  left_out=$1
  databases=$(ask "SELECT schema_name FROM information_schema.schemata
    WHERE schema_name NOT IN $system AND schema_name NOT LIKE '#mysql50#%' ORDER BY 1")
  [ -n "$databases" ] || fail "the server has no database that $user may read"
  history=$(history_options)
  set -- --single-transaction --routines --events --hex-blob --no-tablespaces --skip-dump-date --add-drop-database ${history:+"$history"}
  [ -n "$mariadb" ] || set -- "$@" --set-gtid-purged=OFF
  while IFS= read -r name; do
    [ -z "$name" ] || set -- "$@" --ignore-table="$name"
  done <<END
$(lines "$left_out" | sed -E 's/^`(([^`]|``)*)`\.`(.*)`$/\1.\3/; s/``/`/g')
END
  # The tool stops at a routine whose text the user may not read, unless it is forced. No other error may pass then.
  unread=$(ask "SELECT 1 $hidden LIMIT 1")
  set -- "$@" ${unread:+--force} --databases --
  while IFS= read -r name; do
    set -- "$@" "$name"
  done <<END
$databases
END
  { errors=$(connect "$dumper" "$@" 2>&1 >&3); } 3>&1 && return
  others=$(lines "$errors" | sed '/ has insufficient privileges to SHOW CREATE /d; /^WARNING: option --ssl/d')
  if [ -z "$unread" ] || [ -z "$errors" ] || [ -n "$others" ]; then fail "${others:-$dumper has failed}"; fi
}

# A view on a dropped table or column has no rows to lose, and must not stop the dump.
broken_views() { views=$(names "table_type = 'VIEW'") && failing 'SHOW FIELDS FROM &' "$views"; }

# The server of the first start has no network, and refuses the task's password until that is set.
is_starting() {
  case $(sql --connect-timeout=2 --execute 'SELECT @@skip_networking' 2>&1 </dev/null) in
    *'ERROR 2002 '*) return 0 ;;
    *'ERROR '*) ;;
    *0) return 1 ;;
  esac
  sql --protocol=tcp --host=127.0.0.1 --connect-timeout=2 --execute 'DO 0' 2>&1 </dev/null | grep -q 'ERROR 200[23] '
}

# The argument has the tables and views that salvage leaves out.
dump() {
  # The dump that ends an upgrade comes right after the task's start.
  tries=0
  while is_starting && [ $((tries += 1)) -le 30 ]; do sleep 1; done
  has remote || require_volume
  warn
  useless=$(broken_views)
  note "$(lines "$useless" "${1:-}" "${1:-}" | sort | uniq -u | sed 's/.*/the dump lacks view &, whose tables, columns or definer are missing/')"
  [ -n "${1:-}" ] && before= || before=$(facts)
  echo '-- floe: begin'
  dump_databases "$(lines "$useless" "${1:-}")"
  ! is_root || accounts
  after=$(facts)
  # What has changed meanwhile may or may not be in the dump.
  { lines "$before" | sort -u && lines "$after" | sort -u; } | sort | uniq -d | sed 's/^/-- floe-fact: /'
  echo '-- floe: end'
}

salvage() {
  require_volume
  tables=$(names "table_type NOT IN ('VIEW', 'TEMPORARY')")
  damaged=$(failing 'SELECT * FROM &' "$tables")
  [ -n "$damaged" ] || fail "no table is damaged"
  note "$(lines "$damaged" | sed 's/.*/the dump lacks table &, which is damaged/')"
  # A view loads only after all that it reads.
  texts=$(ask "SELECT CONCAT($table_name, '\\t', REPLACE(view_definition, '\\n', ' ')) FROM information_schema.views
    WHERE table_schema NOT IN $system")
  lost=$damaged known=
  until [ "$lost" = "$known" ]; do
    known=$lost
    lost=$({ lines "$known" && lines "$texts" | grep -F -e "$known" | sed 's/`	.*/`/'; } | sort -u)
  done
  note "$(lines "$lost" "$damaged" | sort | uniq -u | sed 's/.*/the dump lacks view &, which reads a damaged table/')"
  dump "$lost"
}

probe() {
  need dd mktemp rm sleep
  if is_starting; then
    # The server cannot be asked yet, but its first files show where it keeps them.
    [ ! -e /var/lib/mysql/ibdata1 ] || require_volume /var/lib/mysql
    return 0
  fi
  answer=$(ask 'DO 0' 2>&1) || fail "the preset cannot log in as $user: $answer"
  require_volume
}

# Drops what the first start has put into the databases that match a condition. A routine that the user cannot dump stays, and so does
# what MySQL lets only root drop: the app cannot have changed those.
empty_databases() {
  is_root || [ -n "$mariadb" ] || kept=yes
  drops=$(ask "SELECT CONCAT('DROP TABLE ', $table_name, ';') FROM information_schema.tables
      WHERE table_schema NOT IN $system AND table_type <> 'VIEW' AND HEX(table_schema) $1;
    SELECT CONCAT('DROP ', $object, ';') FROM $definers AND kind <> 'trigger' AND HEX(db) $1 ${kept:+AND definer NOT LIKE 'root@%'}
      AND (db, name) NOT IN (SELECT routine_schema, routine_name $hidden)")
  lines 'SET foreign_key_checks = 0;' "$drops" | sql --init-command="$session"
}

# Prints the dump without its accounts, with the same line numbers.
edit() {
  # Earlier clients do not know the sandbox, which --binary-mode makes needless. The file's transaction IDs are another server's.
  set -- -e '1,3s/^\/\*M?!999999\\-.*//' -e "/^-- (floe|Dump completed|Current Database: )/w $work/comments" \
    -e "/^SET @@GLOBAL.GTID_PURGED=/{:gtid" -e '/;$/!{s/.*//;n;bgtid' -e '}' -e 's/.*//;}'
  # A file of --all-databases would replace the accounts of the first start, and system tables of another version.
  set -- "$@" -e '/^-- Current Database: |^-- Dump completed/h' -e 'x;/^-- Current Database: `(mysql|sys)`$/{x;s/.*//;b' -e '}' -e x
  # Only root may name another definer.
  is_root || set -- "$@" -e 's/^(CREATE |\/\*!50013 |\/\*!50(003|106) CREATE\*\/ \/\*!50[01]17 )DEFINER=`([^`]|``)*`(@`[^`]*`)?/\1DEFINER=CURRENT_USER/'
  [ -z "$unread" ] || set -- "$@" -e 's/^\/\*!40000 DROP DATABASE .*//' \
    -e 's/^CREATE DATABASE \/\*!32312 IF NOT EXISTS\*\/ (`.*` \/\*!40100 .*)/& ALTER DATABASE \1/'
  # MySQL 5.7 and MariaDB save routines and triggers with a mode that MySQL 8 does not know.
  [ -n "$mariadb" ] || set -- "$@" -e '/^\/\*!50(003|106) SET sql_mode /s/NO_AUTO_CREATE_USER,|,?NO_AUTO_CREATE_USER//'
  # The end of a current row moved from 2038 to 2106 in MariaDB 11.5. With the other one, a row would be history, or refused.
  [ -z "$row_end" ] || set -- "$@" -e "/^\\/\\*M!101100 SET @old_system_versioning/,/^\\/\\*M!101100 SET system_versioning/\
s/'(2038-01-19 03:14:07|2106-02-07 06:28:15)\\.999999'/'$row_end.999999'/g"
  set -- "$@" -e '/^DELIMITER ;;$/,/^DELIMITER ;$/b' -e "/^USE /w $work/views"
  # A view that reads another needs that one's definer, with its grants. So views run as root until `secure_views`.
  ! is_root || set -- "$@" -e '/^-- Final view structure/,/^\/\*!50001 SET collation_connection += @saved/{' -e "w $work/views" \
    -e '/^\/\*!50013 /s/ SQL SECURITY DEFINER / SQL SECURITY INVOKER /;}'
  sed -E "$@" -e "/^CREATE (OR REPLACE )?USER /,/^(\$|--|USE |\\/\\*!40103 )/{/^(USE |\\/\\*!40103 )/b" -e "w $work/accounts" -e 's/.*//;}'
}

# Prints the errors of the client. Their ends may quote rows or passwords.
errors_in() { sed -En "s/( near | entry | value: | value for column | AS 0x)'?.*//; /^ERROR /p" "$1"; }

load_accounts() {
  # An account whose plugin is missing gets an unknown password, so that its grants load and its objects run.
  fallback="CREATE USER IF NOT EXISTS \\3 IDENTIFIED BY 'Aa-$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')';"
  # What the first start has granted may have been revoked since.
  sed -n 's/^-- floe-account: //p' "$work/comments" | cat "$work/accounts" - | sed -E "$no_password
    /^(CREATE (OR REPLACE )?USER (IF NOT EXISTS )?|GRANT [^\`']* ON .* TO )$builtin/d
    s/^CREATE (OR REPLACE )?USER (IF NOT EXISTS )?$account(.*)/CREATE USER IF NOT EXISTS \\3\\5 $fallback REVOKE ALL, GRANT OPTION FROM \\3;/
    " >"$work/accounts.sql"
  if ! is_root; then
    ! grep -q '^CREATE USER' "$work/accounts.sql" || fault "without a root password, the accounts of the dump cannot be loaded"
    return
  fi
  first=$(ask "SELECT CONCAT(user, '@', host) FROM mysql.user")
  sql --force --init-command="$session" <"$work/accounts.sql" >/dev/null 2>"$work/errors" || [ -s "$work/errors" ]
  errors_in "$work/errors" >"$work/failed"
  while IFS= read -r error; do
    number=$(lines "$error" | sed -En 's/^ERROR [^:]* at line ([0-9]+): .*/\1/p')
    [ -n "$number" ] || fail "$error"
    name=$(sed -En "${number}s/.*(USER|TO|FOR|FROM) ($account|\`[^\`]*\`).*/\\2/p" "$work/accounts.sql")
    case $error in
      # The server keeps the grants on a table, column or routine that has been dropped.
      'ERROR 1146 '* | 'ERROR 1054 '* | 'ERROR 1305 '*) note "account $name loses a grant: ${error#*: }" ;;
      'ERROR 1524 '*)
        lines "$first" | grep -qxF -e "$(lines "$name" | tr -d "\`'")" ||
          fault "account $name cannot log in until it has a new password: ${error#*: }"
        ;;
      *) fault "account $name is not loaded as it was: ${error#*: }" ;;
    esac
  done <"$work/failed"
}

# A file or an earlier dump may lack its definers. A locked account with the privileges of the database lets their objects run.
add_definers() {
  host="SUBSTRING_INDEX(definer, '@', -1)"
  name="CONCAT(QUOTE(LEFT(definer, CHAR_LENGTH(definer) - CHAR_LENGTH($host) - 1)), '@', QUOTE($host))"
  missing="$definers AND (matters OR kind = 'view') AND $orphaned AND $host <> ''"
  added=$(ask "SELECT DISTINCT CONCAT('the dump lacks account ', definer, ', a definer in ', $(quoted db),
    '; it now exists without a login, and with all privileges there') FROM $missing")
  statements=$(ask "SELECT DISTINCT CONCAT('CREATE USER IF NOT EXISTS ', $name, ' ACCOUNT LOCK; GRANT ALL ON ',
    $(quoted "REPLACE(REPLACE(db, '_', '\\\\_'), '%', '\\\\%')"), '.* TO ', $name, ';') FROM $missing")
  ask "$session; $statements"
  # A file is not expected to have accounts.
  if has file; then note "$added"; else fault "$added"; fi
}

# Creates the views again, as the dump has them. The arguments are for the client.
secure_views() {
  { echo "SET sql_mode = '';" && sed '/^\/\*!50001 DROP /d; s/^\/\*!50001 CREATE /&OR REPLACE /' "$work/views"; } |
    sql "$@" --force >/dev/null 2>"$work/errors" || [ -s "$work/errors" ]
  fault "$(errors_in "$work/errors" | sed "s/^[^:]*: /a view runs with its caller's privileges, in place of its definer's: /")"
}

prepare_server() {
  session='DO 0' row_end='' kept=''
  if is_root; then
    # The binary log would keep a second copy of all rows. The settings end with the scratch task.
    session='SET sql_log_bin = 0'
    ask 'SET GLOBAL max_allowed_packet = 1073741824, GLOBAL log_bin_trust_function_creators = 1'
    # An event must not work on half of the data.
    [ "$(ask 'SELECT @@event_scheduler')" != ON ] || ask 'SET GLOBAL event_scheduler = OFF'
  fi
  [ -z "$mariadb" ] || row_end=$(ask "SELECT IF(FROM_UNIXTIME(4294967295) IS NULL, '2038-01-19 03:14:07', '2106-02-07 06:28:15')")
  unread=$(ask "SELECT 1 $hidden LIMIT 1")
  [ -z "$unread" ] || empty_databases 'IS NOT NULL'
  ! has file || empty_databases "= UPPER('$(hex "$database")')"
}

load() {
  need dd mktemp rm sleep
  work=$(mktemp -d 2>/dev/null || mktemp -d /dev/shm/tmp.XXXXXXXXXX) database=$(setting DATABASE) status=0 closing='-- Dump completed'
  trap 'rm -rf "$work"' EXIT
  dd bs=1 count=8192 of="$work/head" 2>/dev/null
  case $(od -An -N4 -tx1 "$work/head") in
    ' 1f 8b'* | ' 28 b5 2f fd' | ' fd 37 7a'* | ' 42 5a 68'* | ' 50 4b'*) fail "the file is compressed, as by gzip: unpack it first" ;;
    ' ff fe'* | ' fe ff'*) fail "the file is in UTF-16, as PowerShell's > saves it: dump again with --result-file, or convert it with iconv" ;;
  esac
  ! has file || grep -aqE '^-- (MySQL|MariaDB) dump ' "$work/head" ||
    fail "the file does not begin like the output of mysqldump or mariadb-dump: make it with one of those, and with its comments"
  ! grep -aqx -e '-- floe: begin' "$work/head" || closing='-- floe: end'
  await
  require_volume
  prepare_server
  set -- --init-command="$session"
  ! has file || set -- "$@" ${database:+--database="$database"}
  if has ignore-errors || [ -n "$kept" ]; then set -- "$@" --force; fi
  cat "$work/head" - | { edit && : >"$work/edited"; } | sql "$@" >/dev/null 2>"$work/errors" || status=$?
  if [ -n "$kept" ] && [ -s "$work/errors" ]; then
    # The dump cannot drop root's views and events, and finds them in place.
    sed -Ei '/^ERROR (1227 .* SYSTEM_USER |1050 |1537 )/d' "$work/errors"
    [ -s "$work/errors" ] || status=0
  fi
  errors=$(errors_in "$work/errors") cut_off=''
  [ ! -e "$work/edited" ] || grep -q -e "^$closing" "$work/comments" || cut_off="the dump is cut off before its closing line, \"$closing\""
  if has ignore-errors && [ -n "$errors" ] && ! lines "$errors" | grep -Eq '^ERROR 2[0-9]{3} '; then
    fault "$errors"
  elif [ "$status" != 0 ] || [ -n "$errors" ]; then
    # MariaDB's client repeats the failed statement first, with all of its rows.
    grep -a '^ERROR' "$work/errors" >&2 || cat "$work/errors" >&2
    ! grep -q '^ERROR 1046 ' "$work/errors" || fail "The file names no database: set MYSQL_DATABASE in the task"
    ! grep -q '^ERROR 1419 ' "$work/errors" || fail "Only root can load it: set MYSQL_ROOT_PASSWORD in place of a random one"
    fail "${cut_off:+$cut_off. }Restore a corrected dump with -file, or all the rest with -ignore-errors"
  fi
  [ -e "$work/edited" ] || fail "the dump was not read to its end"
  [ -z "$cut_off" ] || has ignore-errors || fail "$cut_off: make it again, or load what it has with -ignore-errors"
  fault "$cut_off"
  [ -z "$wrong" ] || has_table || fail "no table could be loaded"
  ! grep -qx -e '-- Current Database: `mysql`' "$work/comments" ||
    note "the file's database mysql, with its accounts, is left out: create those that the first start does not"
  ! has file || [ -z "$database" ] || has_table "AND HEX(table_schema) = UPPER('$(hex "$database")')" ||
    note "the file has no table for database $database, which the task's variables name"
  load_accounts
  if is_root; then
    # A dump with accounts lacks only the definers that were missing before, and those must not regain privileges.
    grep -q '^-- floe: accounts' "$work/comments" || add_definers
    secure_views "$@"
  fi
  broken=$(orphans)
  note "$broken"
  locked=$(locked_out)
  fault "$locked"
  facts >"$work/facts"
  is_root || sed -n 's/^-- floe-fact: \(account \)/\1/p' "$work/comments" >>"$work/facts"
  fault "$(sed -n 's/^-- floe-fact: //p' "$work/comments" | sort - "$work/facts" "$work/facts" | uniq -u | sed 's/^/no longer true: /')"
  [ -z "$wrong" ] || ! has strict || fail "the app cannot use the loaded database as it used the dumped one"
}

has_table() { [ "$(ask "SELECT count(*) FROM information_schema.tables WHERE table_schema NOT IN $system ${1:-}")" -gt 0 ]; }

# Reads every row.
check() {
  await
  has_table || fail "the databases have no table"
  useless=$(broken_views)
  dump_databases "$useless" >/dev/null
  broken=$(orphans && locked_out)
  [ -z "$broken" ] || fail "$broken"
}

"$action"
