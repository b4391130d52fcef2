#!/bin/sh
# An init script: the app's role gets its password from the task, and every new database has an extension.
unset PGHOST
psql -U postgres -v ON_ERROR_STOP=1 -v password="$WEB_PASSWORD" -d template1 <<'END'
CREATE ROLE web LOGIN PASSWORD :'password';
CREATE ROLE interns;
GRANT interns TO web;
CREATE SCHEMA extensions;
CREATE EXTENSION pgcrypto SCHEMA extensions;
GRANT USAGE ON SCHEMA extensions TO PUBLIC;
ALTER DATABASE app OWNER TO web;
END
