# shellcheck shell=bash
# What each line of a script can use.

floe() { "$CLI" "$@"; }

# job NAME ATTRIBUTES SCRIPT [TASK_ATTRIBUTES]: a job in Nix, with the group g and the task t.
job() {
  echo "job.$1 = { $2 group.g.task.t = { driver = \"exec\"; resources = { cpu = 10; memory = 32; }; ${4:-}
    config = { command = \"/bin/sh\"; args = [ \"-c\" \"$3\" ]; }; }; };"
}
batch() { job "$1" "type = \"batch\"; $2" "$3"; }
# service NAME ATTRIBUTES COMMANDS [TASK_ATTRIBUTES]: stays up after the commands.
service() { job "$1" "update.min_healthy_time = \"${HEALTHY:-1s}\"; $2" "$3; exec sleep 9000" "${4:-}"; }

# write FILE JOB...
write() { echo "{ ${*:2} }" >"$1"; }

# status JOB JQ_CONDITION
status() { floe job status -json "$1" | jq -e "$2"; }
# runs JOB VERSION [COUNT]
runs() { status "$1" "[.Allocations[] | select(.ClientStatus == \"running\") | .JobVersion] == [range(${3:-1}) | $2]"; }
alloc() { floe job status -json "$1" | jq -r '[.Allocations[] | select(.ClientStatus == "running")][0].ID'; }

# soon COMMAND...: repeats it until it succeeds.
soon() {
  until "$@" >/dev/null; do
    [ $SECONDS -lt 150 ] || return 1
    sleep 0.5
  done
}
