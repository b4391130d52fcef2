# shellcheck shell=bash
# The steps that each app takes. An app's script sources this file, defines these functions, and calls `follow`:
#
#   front_page  Succeeds if the site shows the app's own page.
#   version     Prints which version of the image serves the site.
#   write       Stores $TEXT through the app, and uploads it as a file if the app has a volume.
#   stored      Prints what the app says of its data.
#   votes       Prints the column that the second version's migration adds to that data.
#   delete      Deletes the data and the file through the app.
#   uploaded    Prints the response to a request for the file. An app without a volume does not define it.
set -Eeuo pipefail
shopt -s inherit_errexit
trap 'echo "failed at ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&2' ERR
TEXT=text-$RANDOM-$RANDOM

fail() {
  echo "failed: $*" >&2
  exit 1
}

# usage: request PATH [CURL_ARGUMENT...]. Prints the response of $host, whatever its status is.
request() {
  # Any of the machines may have issued the certificate.
  cat "$CADDY_DIR"/../../n?/caddy/storage/*/pki/authorities/local/root.crt >authorities.pem
  curl --silent --show-error --max-time 60 --noproxy '*' --cacert authorities.pem --resolve "$host:443:$INGRESS" \
    ${login:+--user "$login"} "${@:2}" "https://$host$1"
}

# usage: call PATH [CURL_ARGUMENT...]. Fails if the status is an error.
call() { request "$@" --fail-with-body; }

# usage: has TEXT COMMAND...
has() {
  local output
  output=$("${@:2}")
  [[ $output == *"$1"* ]] || fail "${*:2} lacks $1: ${output:0:2000}"
}

# usage: lacks TEXT COMMAND...
lacks() {
  local output
  output=$("${@:2}")
  [[ $output != *"$1"* ]] || fail "${*:2} has $1: ${output:0:2000}"
}

# usage: is TEXT COMMAND...
is() {
  local output
  output=$("${@:2}")
  [ "$output" = "$1" ] || fail "${*:2} is not $1: ${output:0:2000}"
}

# usage: secret KEY [FLAG...]. Prints the value that an instance of the site has.
secret() { floe exec "${@:2}" -job web printenv "$1"; }

# usage: serves VERSION
serves() {
  front_page
  is "$1" version
  has "$TEXT" stored
  [ -z "$uploads" ] || is "$TEXT" uploaded
}

# usage: follow APP DATABASE_VOLUME SECRET...
follow() {
  local app=$1 database=$2 host=$1.internal uploads='' key ours theirs
  ! declare -F uploaded >/dev/null || uploads=uploads
  cp "$(dirname "${BASH_SOURCE[0]}")/$app.nix" jobs.nix

  floe deploy
  front_page
  # shellcheck disable=SC2034 # The functions of the app use it.
  password=$(secret ADMIN_PASSWORD)
  lacks "$TEXT" stored
  write
  serves 1
  echo "passed: deploy"

  ! votes 2>/dev/null || fail "the column exists before its migration"
  sed -i "s/app-$app-1/app-$app-2/" jobs.nix
  floe deploy
  is 7 votes
  serves 2
  echo "passed: migration"

  floe rollback -yes
  serves 1
  is 7 votes
  echo "passed: rollback"

  floe volume backup "$database"
  [ -z "$uploads" ] || floe volume backup "$uploads"
  floe deploy -stage copy -from "$app"
  for key in "${@:3}"; do
    ours=$(secret "$key")
    theirs=$(secret "$key" -stage copy)
    [[ ${#ours} = 64 && ${#theirs} = 64 && $ours != "$theirs" ]] || fail "the stage does not have its own $key"
  done
  host=copy.$app.internal
  is 401 request / --output /dev/null --write-out '%{http_code}'
  login=stage:$(floe var get -stage copy -item PASSWORD stage/login) front_page
  # The app's API needs the Authorization header for its own login.
  sed -i "s/name = \"$app\";/& stages.public = true;/" jobs.nix
  floe deploy -stage copy
  serves 2
  delete
  lacks "$TEXT" stored
  host=$app.internal
  serves 1
  echo "passed: stage"

  floe stage remove -yes copy
  delete
  lacks "$TEXT" stored
  floe volume restore -yes "$database"
  has "$TEXT" stored
  if [ -n "$uploads" ]; then
    lacks "$TEXT" uploaded
    floe volume restore -yes "$uploads"
  fi
  serves 1
  echo "passed: restore"
}
