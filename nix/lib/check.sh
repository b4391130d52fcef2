# shellcheck shell=bash
# usage: bash check.sh agents|job-files|jobs, in a directory with the files that checks.nix gives that check.
set -euo pipefail
shopt -s nullglob
# A build without a sandbox must not reach this machine's own agent.
export FLOE_ADDR=http://127.0.0.1:0
unset FLOE_TOKEN NOMAD_TOKEN

# usage: validate config|job FILE...
validate() {
  local file status=0
  for file in "${@:2}"; do
    floe "$1" validate "$file" >/dev/null || { echo "${file##*/} is invalid" >&2 && status=1; }
  done
  return "$status"
}

# Starts an empty server without clients, so that it runs no task.
start_server() {
  local port=$((10000 + RANDOM % 10000))
  floe server keyring-key -out keyring-key >output 2>&1 || { cat output >&2 && return 1; }
  echo "ports { http = $port, rpc = $((port + 1)) }" >ports.hcl
  CREDENTIALS_DIRECTORY=$PWD floe agent -config server.json -config ports.hcl -data-dir "$PWD/data" >server.log 2>&1 &
  server=$!
  trap 'kill "$server" 2>/dev/null || true; wait' EXIT
  wait_for grep -q "address=http://127.0.0.1:$port" server.log
  FLOE_ADDR=http://127.0.0.1:$port
  if grep -q '"acl":{"enabled":true' server.json; then
    wait_for floe acl bootstrap -t '{{ .SecretID }}'
    FLOE_TOKEN=$(<output)
    export FLOE_TOKEN
  fi
  wait_for floe namespace list
}

wait_for() {
  until "$@" >output 2>&1; do
    if ((SECONDS > 300)) || ! kill -0 "$server" 2>/dev/null; then
      cat server.log output >&2
      echo "the check's own server did not start" >&2
      exit 1
    fi
    sleep 0.2
  done
}

# Prints only if the command fails. This server has no nodes, so its warnings say nothing about the real cluster.
quietly() {
  "$@" >output 2>&1 || { grep -v '^Warning: ' output >&2; return 1; }
}

apply_tenancy() {
  local file name
  for file in node-pool/*; do quietly floe node pool apply "$file"; done
  for file in namespace/*; do quietly floe namespace apply "$file"; done
  if [ ! -e any-namespace ]; then
    [ "$(<objects.json)" = '{"authMethods":{},"namespaces":{}}' ] && return 0
    mkdir no-jobs
    wait_for floe var put check/ready a=b
    quietly floe cluster jobs -owner check -objects objects.json no-jobs
    return
  fi
  for file in jobs/*/*/*; do
    while read -r name; do
      floe namespace apply "${name//\"/}" >/dev/null 2>&1 || true
    done < <(grep -ioE 'namespace"? *[:=] *"[^"]+"' "$file" | grep -oE '"[^"]+"$')
  done
}

# Registers a file's jobs in the API's format, which names no app: floe job run refuses a file whose app an inventory declares.
register() {
  local names name
  # A file with one job gives no name.
  mapfile -t names < <(floe job validate "$1" 2>/dev/null | grep -oP '(?<=for "|, ")[^"]+')
  for name in "${names[@]:-}"; do
    floe job run -output ${name:+-job "$name"} "$1" >api-job.json && floe job run -detach api-job.json || return
  done
}

submit() {
  local file directory
  # Only the real cluster knows which images were pushed.
  for file in jobs/*/*/*; do sed -i 's|images\.floe/|images.invalid/|g' "$file"; done
  for directory in jobs/*/*; do quietly floe job reconcile -owner "${directory##*/}" "$directory"; done
  # Releases wait for their migrations here, so the first round registers their other jobs. In the second, each job meets all others.
  for file in jobs/*/*/* jobs/*/*/*; do
    register "$file" >output 2>&1 || { echo "${file##*/}: $(<output)" >&2 && return 1; }
  done
}

case $1 in
  agents) validate config ./*.json ;;
  job-files)
    validate job jobs/*/*/*
    floe cluster place placement.json
    ;;
  jobs)
    validate job jobs/*/*/*
    floe cluster place placement.json
    start_server
    apply_tenancy
    submit
    ;;
  *) exit 2 ;;
esac
