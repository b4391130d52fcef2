# shellcheck shell=bash
# Runs the steps of ./dev: timing, progress, parallel steps, retries, resuming and the summary. tests/steps tests it.
# A failed step does not stop the others. Results are files, so that steps in subshells count too.

retry_list=tests/retries.txt
progress_seconds=60
# VM tests wait for most of their time, but miss their deadlines when more than two share two cores.
pool_size=2
pool=()
background=()

# usage: begin_steps DIRECTORY [--resume]. The directory keeps the logs and the steps that passed.
begin_steps() {
  run_dir=$1
  [ "${2:-}" = --resume ] || rm -rf "$run_dir"
  mkdir -p "$run_dir"/{passed,logs}
  scratch=$(mktemp -d)
  mkdir "$scratch"/{results,flaky,unfinished}
  first_tree=$(tree_digest)
  # Background jobs ignore Ctrl-C.
  trap 'stop_processes $(jobs -rp); rm -rf "$scratch"' EXIT
  report_progress &
}

# Stops the processes and their descendants.
stop_processes() {
  local pid children
  for pid in "$@"; do
    mapfile -t children < <(pgrep --parent "$pid" 2>/dev/null)
    kill "$pid" 2>/dev/null || true
    stop_processes "${children[@]}"
  done
}

# A digest of the source files, committed or not. The error message for a deleted file is not part of it.
tree_digest() {
  { git ls-files -z --cached --others --exclude-standard | sort -z | xargs -0 sha256sum 2>/dev/null || true; } | sha256sum | cut -c1-12
}

file_name() { echo "${1//[^a-zA-Z0-9-]/_}"; }

report_progress() {
  local ticks=0 name key verdict started
  while sleep 1 && kill -0 $$ 2>/dev/null; do
    ((++ticks % progress_seconds == 0)) || continue
    while read -r name; do
      key=$(file_name "$name")
      read -r verdict started _ <"$scratch/results/$key" || continue
      [ "$verdict" = UNFINISHED ] || continue
      printf '... %s, %d s  %.100s\n' "$name" $((SECONDS - started)) "$(tail -n 1 "$run_dir/logs/$key" 2>/dev/null)" >&2
    done <"$scratch/names"
  done
}

# usage: prerequisite NAME COMMAND... A step that others need: it runs even in a resumed run, and returns its status.
prerequisite() {
  local step_name=$1 step_key step_started=$SECONDS verdict=ok tree
  shift
  step_key=$(file_name "$step_name")
  rm -f "$run_dir/logs/$step_key"
  echo "UNFINISHED $step_started" >"$scratch/results/$step_key"
  echo "$step_name" >>"$scratch/names"
  echo "==> $step_name" >&2
  attempt "$@" || retry "$@" || verdict=FAILED
  # After an edit, a step may have seen a mix of two trees.
  tree=$(tree_digest)
  [ "$tree" = "$first_tree" ] || tree=edited
  echo "$verdict $((SECONDS - step_started)) $tree" >"$scratch/results/$step_key"
  echo "<== $step_name: $verdict, $((SECONDS - step_started)) s" >&2
  [ "$verdict" = ok ]
}

attempt() {
  if [ -z "${is_logged:-}" ]; then
    "$@"
    return
  fi
  local log=$run_dir/logs/$step_key
  if ("$@") >"$log" 2>&1 </dev/null; then
    note_flaky "$log"
  else
    cat "$log"
    cp "$log" "$log.failed"
    return 1
  fi
}

retry() {
  awk -F ' [|] ' -v name="$step_name" '$1 == name { found = 1 } END { exit !found }' "$retry_list" || return
  echo "dev: $step_name failed, and is retried because $retry_list lists it" >&2
  attempt "$@" && echo "FLAKY: $step_name passed only on its retry" >>"$scratch/flaky/$step_key"
}

# Adds the FLAKY lines of a log to the current step's result.
note_flaky() {
  sed -n '/^FLAKY: /p' "$1" >>"$scratch/flaky/$step_key"
}

is_left_out() { grep -qsxF "$1" "$scratch/left-out"; }

# usage: step NAME COMMAND... Skipped if it is left out, or passed in the run that is being resumed.
step() {
  local key record
  ! is_left_out "$1" || return 0
  key=$(file_name "$1")
  record=$run_dir/passed/$key
  : >"$scratch/flaky/$key"
  if [ -s "$record" ]; then
    sed -n '1s/^ok/skipped/p' "$record" >"$scratch/results/$key"
    sed 1d "$record" >"$scratch/flaky/$key"
    echo "$1" >>"$scratch/names"
  elif prerequisite "$@"; then
    cat "$scratch"/{results,flaky}/"$key" >"$record"
  fi
}

# Runs steps with their output in log files. A log is printed only if its step fails.
logged() {
  local is_logged=1
  "$@"
}

# Runs steps at the lowest priority, so that they use the CPU time that waiting tests leave.
start_background() {
  local marker
  marker=$(mktemp "$scratch/unfinished/XXXXXX")
  {
    renice -n 19 -p "$BASHPID" >/dev/null
    logged "$@"
    rm "$marker"
  } &
  background+=($!)
}

# Starts a step as soon as the pool has a free place.
pooled_step() {
  while [ "$(jobs -rp | grep -cxFf <(printf '%s\n' "${pool[@]}"))" -ge "$pool_size" ]; do sleep 0.5; done
  logged step "$@" &
  pool+=($!)
}

# Ignores their exit statuses: bash forgets one when its process ID is reused, which happens in a long run.
join_processes() {
  [ $# = 0 ] || wait "$@" 2>/dev/null || true
}

join_pool() {
  join_processes "${pool[@]}"
  pool=()
}

join_background() {
  join_processes "${background[@]}"
  background=()
}

# Waits for all steps, and prints their results. Fails if one failed or did not finish.
summary() {
  join_pool
  join_background
  rmdir "$scratch/unfinished" 2>/dev/null || step "background steps ended early" false
  local name verdict seconds tree remark last_tree passed=0 failed=0 skipped=0 outdated=0 flaky
  last_tree=$(tree_digest)
  # Repeated here, because a CI service may keep only the end of the output.
  [ ! -s "$scratch/failures" ] || head -n 60 "$scratch/failures"
  echo
  while read -r name; do
    read -r verdict seconds tree <"$scratch/results/$(file_name "$name")"
    remark=
    case $verdict in
      ok) passed=$((passed + 1)) ;;
      skipped) skipped=$((skipped + 1)) remark="  passed in an earlier run, on this tree" ;;
      UNFINISHED) failed=$((failed + 1)) seconds=0 ;;
      *) failed=$((failed + 1)) ;;
    esac
    if [[ $verdict =~ ^(ok|skipped)$ && $tree != "$last_tree" ]]; then
      outdated=$((outdated + 1)) remark="  passed on an EARLIER TREE"
    fi
    printf '%-34s %10s  %4d s%s\n' "$name" "$verdict" "$seconds" "$remark"
  done <"$scratch/names"
  mapfile -t flaky < <(find "$scratch/flaky" -type f -exec cat {} +)
  printf '%s\n' "${flaky[@]}" ""
  [ "$outdated" = 0 ] || echo "Files have changed since $outdated of these steps started, so this tree has not passed as a whole."
  echo "steps: $passed passed, $failed failed, $skipped skipped; flaky: ${#flaky[@]}; $SECONDS s; logs in $run_dir/logs"
  [ "$failed" = 0 ]
}
