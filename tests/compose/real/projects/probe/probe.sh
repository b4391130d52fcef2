#!/bin/sh
# Writes what the container's main process sees and may do to /dev/shm/report, as NAME=VALUE lines.
exec 3>/dev/shm/partial
say() { echo "$1=$2" >&3; }
try() { if sh -c "$2"; then say "$1" works; else say "$1" fails; fi; }
status() { awk -v key="$1:" '$1 == key { print $2 }' /proc/self/status; }
cgroup() { (cd /sys/fs/cgroup && cat "$@" 2>/dev/null); }
# Copies of the standard streams, which a command substitution does not replace.
exec 4>&1 5>&2

say groups "$(grep ^Groups /proc/self/status)"
say user "$(id -u):$(id -G)"
say user-namespace "$(xargs </proc/self/uid_map)"
say arguments "$(printf '[%s]' "$@")"
say directory "$PWD"
say umask "$(umask)"
say pid-1 "$(($$ == 1))"
say hostname "$(hostname)"
env | sed 's/^/env:/' >&3
for key in NoNewPrivs Seccomp SigBlk SigIgn CapInh CapAmb; do say $key "$(status $key)"; done
effective=0x$(status CapEff) bounding=0x$(status CapBnd)
for bit in $(seq 0 40); do say "capability:$bit" "effective $((effective >> bit & 1)), bounding $((bounding >> bit & 1))"; done

awk -F '  +' 'NR > 1 { gsub(/ /, "-", $1); print "limit:" substr($1, 5) "=" $2 " " $3 }' /proc/self/limits >&3
say limit:memory "$(cgroup memory.max memory/memory.limit_in_bytes)"
say limit:cpu "$(cgroup cpu.max cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us | xargs)"
say limit:pids "$(cgroup pids.max pids/pids.max)"
say cores "$(nproc)"
say oom-score "$(cat /proc/self/oom_score_adj)"
for key in core.somaxconn ipv4.ip_unprivileged_port_start ipv4.ping_group_range; do say "sysctl:${key#*.}" "$(sysctl -n net.$key)"; done

for path in /* /dev/*; do say "exists:$path" yes; done
for path in / /tmp /etc/hosts /etc/hostname /etc/resolv.conf /dev /dev/null /dev/shm $(find /probe /run/secrets 2>/dev/null); do
  say "mode:$path" "$(stat -c %A "$path")"
  say "owner:$path" "$(stat -c %u:%g "$path")"
  if [ -d "$path" ]; then try "write:$path" "touch $path/new && rm $path/new"; fi
  if [ -f "$path" ]; then try "write:$path" ": >>$path"; fi
done
find /probe /run/secrets -type f 2>/dev/null | while read -r path; do say "content:$path" "$(md5sum "$path" 2>&1)"; done
say links "$(stat -c %h /probe/image/hard)"
for path in /dev/shm /probe/tmpfs; do
  say "size:$path" "$(df -k $path | awk 'END { print $2 }')"
  try "execute:$path" "cp /bin/busybox $path/true && $path/true"
done

say stdin "$(timeout 5 cat; echo $?)"
for stream in 1 2; do
  path=/dev/fd/$((stream + 3))
  say "stream:$stream:mode" "$(stat -Lc %A $path)"
  say "stream:$stream:owner" "$(stat -Lc %u $path)"
  try "stream:$stream:reopen" "echo >$path"
  if [ "$(id -u)" = 0 ]; then try "stream:$stream:su" "su app -c 'echo >$path'"; fi
  try "stream:$stream:chmod" "chmod 666 $path"
  try "stream:$stream:chown" "chown 1000 $path"
done
try stream:stdout 'echo >/dev/stdout'
try stream:pid-1 'echo >/proc/1/fd/1'
try ping 'ping -c1 127.0.0.1'
try mknod 'mknod /tmp/null c 1 3'
try port-80 'httpd -p 80'
try own-name 'hostname -i'

mv /dev/shm/partial /dev/shm/report
exec sleep 86400
