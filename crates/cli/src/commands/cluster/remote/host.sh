# shellcheck shell=sh
# What `floe cluster` does on a host. It arrives on the standard input of `sh -s`, after a `set --` line with the operation and its arguments, so that
# no secret is in a command line. It must also work in a rescue system, and on hosts with an older floe.
set -eu
PATH=/run/wrappers/bin:/run/current-system/sw/bin:$PATH:/usr/local/bin:/usr/sbin:/sbin
state=/var/lib/floe-apply
profile=/nix/var/nix/profiles/system

section() { printf '\n@@ %s\n' "$1"; }

describe() {
  section "$1.path"
  readlink -e "$2" || true
  section "$1.parts"
  for part in kernel initrd kernel-modules; do readlink "$2/$part" || echo -; done
  section "$1.params"
  cat "$2/kernel-params" 2>/dev/null || true
  section "$1.unit"
  cat "$2/etc/systemd/system/floe.service" 2>/dev/null || true
  section "$1.inhibitors"
  cat "$2/switch-inhibitors" 2>/dev/null || true
}

# ask_systemd SYSTEMCTL_ARGUMENT...: sets $reply. systemd does not respond while it re-executes, as it does during a switch. Silence must not be read as
# a unit's state, so this retries, and in the end fails the whole operation.
ask_systemd() {
  attempts=20
  until reply=$(systemctl "$@"); do
    attempts=$((attempts - 1))
    [ $attempts -gt 0 ] || exit 1
    sleep 1
  done
}

# The marker alone is not enough: a power cut leaves it behind.
is_on_trial() {
  [ -e $state/trial ] || return 1
  # A number is a queued job: after a reboot, sshd may start before the guard does.
  ask_systemd show --property ActiveState,Job --value floe-apply-guard.service floe-apply-boot.service
  echo "$reply" | grep -Eqx 'active|activating|[0-9]+' && return
  case $(cat $state/status) in
    rebooting | rebooting-back) [ "$(cat $state/boot-id)" = "$(cat /proc/sys/kernel/random/boot_id)" ] ;;
    *) return 1 ;;
  esac
}

# Sets $reply.
failed_units() {
  ask_systemd list-units --state=failed,auto-restart --plain --no-legend
  reply=$(echo "$reply" | cut -d' ' -f1)
}

is_installer() { grep -Eqs '^VARIANT_ID="?installer' /etc/os-release; }
is_installed() { [ -e /etc/NIXOS ] && ! is_installer; }

membership() {
  section installed
  if is_installed; then echo yes; fi
  section joined
  if [ -e /var/lib/floe/server/raft.redb ]; then echo server; elif [ -e /var/lib/floe/client/state.redb ]; then echo client; fi
}

# hardware PERSISTENT_PATH...
hardware() {
  membership
  section installer
  if is_installer; then
    echo yes
    # It may have just booted. A disk that is still missing afterwards is reported as such.
    udevadm settle --timeout 30 >&2 || true
  fi
  section uefi
  if [ -d /sys/firmware/efi ]; then echo yes; fi
  section virtual
  if systemd-detect-virt --quiet --vm 2>/dev/null || grep -Eqsw 'hypervisor|vServer' /proc/cpuinfo /sys/class/dmi/id/product_name; then echo yes; fi
  section boot-id
  cat /proc/sys/kernel/random/boot_id
  section host-key
  cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub 2>/dev/null || true
  section addresses
  ip -o address show scope global
  section devices
  # A host that is a container may see no block devices.
  lsblk --json --bytes --paths --output-all || is_installed
  section signatures
  # Status 2 means that it found none.
  is_installed || blkid -c /dev/null -o export || [ $? = 2 ]
  section links
  for link in /dev/disk/*/* /dev/md/*; do
    if [ -b "$link" ]; then printf '%s %s\n' "$link" "$(readlink -e "$link")"; fi
  done
  section volume-groups
  if ! is_installed && command -v pvs >/dev/null; then pvs --readonly --noheadings --options pv_name,vg_name 3<&-; fi
  section volatile
  for path; do
    existing=$path
    until [ -e "$existing" ]; do existing=$(dirname "$existing"); done
    case $(stat -f -c %T "$existing") in tmpfs | ramfs) echo "$path" ;; esac
  done
  section memory
  cat /proc/meminfo
  section kernel
  uname -r
  # The last section shows that the output is complete.
  section architecture
  uname -m
}

# prepare_build ROOT PACKAGE SWAP_BYTES DISK_BYTES MAX_CORES FITS_IN_MEMORY: adds swap, unless the package is built.
# ROOT is /mnt in the installer, and otherwise empty.
prepare_build() {
  if [ -e "$1$2" ] || [ -n "$(used_swap "$1")" ]; then return; fi
  space=$1/nix/floe-build
  umask 022
  mkdir -p "$space/tmp"
  rm -f "$space/swap"
  # The check before an installation has counted the file system's own blocks as free.
  spare=$(($(stat -f -c '%f * %S' "$space") - $3 - $4 * 9 / 10))
  if [ -n "$1" ]; then
    echo "cores = $(($5 < $(nproc) ? $5 : $(nproc)))" >"$space/nix.conf"
    # The installer's own directories are in memory.
    if [ $spare -ge 0 ] || [ "$6" = false ]; then echo "build-dir = $space/tmp" >>"$space/nix.conf"; fi
    mkdir -p ~/.config/nix
    # Nix ignores the included file once it is gone.
    echo "!include $space/nix.conf" >>~/.config/nix/nix.conf
  fi
  if [ $spare -lt 0 ]; then
    echo "/nix has less than $((($3 + $4) >> 30)) GiB free" >&2
    exit 1
  fi
  [ "$3" -gt 0 ] || return 0
  umask 077
  trap 'rm -f "$space/swap"' EXIT
  if [ "$(stat -f -c %T "$space")" = btrfs ]; then
    btrfs filesystem mkswapfile --size "$3" "$space/swap" >&2
  else
    fallocate --length "$3" "$space/swap"
    mkswap "$space/swap" >&2
  fi
  swapon "$space/swap"
  trap - EXIT
  echo added
}

# used_swap ROOT: in KiB; empty unless the swap file is on.
used_swap() { grep -s "^$1/nix/floe-build/swap[[:space:]]" /proc/swaps | tr -s ' \t' ' ' | cut -d' ' -f4; }

# end_build ROOT
end_build() {
  # In the installer, the build of an interrupted run may go on, and keep the disk busy.
  if [ -n "$1" ] && [ -d "$1/nix/floe-build" ]; then
    for _ in $(seq 60); do
      pkill -f '^[^ ]*nix-daemon --stdio' || { [ $? = 1 ] && break; } || exit 1
      sleep 1
    done
  fi
  used=$(used_swap "$1")
  if [ -n "$used" ]; then
    # swapoff would have the kernel kill a task.
    if [ "$used" -gt $(($(grep MemAvailable /proc/meminfo | tr -cd 0-9) / 2)) ]; then
      echo "its swap file is still needed, perhaps by another build: wait for that, or reboot" >&2
      exit 1
    fi
    swapoff "$1/nix/floe-build/swap"
  fi
  rm -rf "$1/nix/floe-build"
}

# built SYSTEM
built() {
  describe built "$1"
  section sizes
  stat -L -c %s "$1/kernel" "$1/initrd" 2>/dev/null || true
}

# probe SECRET_FILE...
probe() {
  membership
  section agent
  systemctl is-active floe.service 2>/dev/null || true
  section config
  cat /etc/floe/agent.json 2>/dev/null || true
  describe current /run/current-system
  describe booted /run/booted-system
  describe default $profile
  section generation
  readlink $profile || true
  section boot-free
  df -Pk /boot 2>/dev/null || true
  section trial
  if is_on_trial; then readlink $state/target; fi
  section drained
  if [ -e $state/drained ]; then echo yes; fi
  section digests
  sha256sum /dev/null "$@" 2>/dev/null || true
}

# Sets $port.
find_port() {
  port=$(tr -d ' \n' </etc/floe/agent.json | sed -n 's/.*"ports":{[^}]*"http":\([0-9]*\).*/\1/p')
  port=${port:-4646}
}

# request CURL_ARGUMENT... PATH...: each response ends with a line that has its status.
request() {
  find_port
  for argument; do
    shift
    case $argument in /*) set -- "$@" "http://127.0.0.1:$port$argument" ;; *) set -- "$@" "$argument" ;; esac
  done
  token=$(cat "/run/floe/tokens/$port" 2>/dev/null) || true
  printf 'header = "X-Nomad-Token: %s"\n' "$token" |
    curl --disable --config - --silent --noproxy '*' --globoff --max-time 20 --write-out '\n@@ %{http_code}\n' "$@" || true
}

# In this order, the status of a trial that is over is final.
status() {
  section trial
  if is_on_trial; then echo yes; fi
  section status
  cat $state/status 2>/dev/null || true
  section expired
  grep -s 'floe: not confirmed in time' $state/log || true
  section agent
  ask_systemd show --property ActiveState --value floe.service
  echo "$reply"
  section failed
  failed_units
  echo "$reply" | grep -vxFf $state/failed-before 2>/dev/null || true
}

journal() {
  tail -n 20 $state/log 2>/dev/null || true
  agent_log
}

# systemd's lines about a restarting unit would displace the agent's own.
agent_log() {
  journalctl --no-pager --quiet --output cat --boot --lines 5 _SYSTEMD_UNIT=floe.service | uniq
  journalctl --no-pager --quiet --output cat --boot --lines 2 UNIT=floe.service || true
}

# put PATH CONTENT_AS_PRINTF_ESCAPES...
put() {
  while [ $# -gt 0 ]; do
    (umask 022 && mkdir -p "$(dirname "$1")")
    (umask 077 && rm -f "$1.new" && printf %b "$2" >"$1.new")
    mv "$1.new" "$1"
    shift 2
  done
  sync
  # The agent reads copies of these secrets. If this fails, the unit retries, and the activation reports it.
  for kind in notification backup federation; do
    systemctl try-restart floe-$kind-secrets.service 2>/dev/null || true
  done
}

make_state() { (umask 022 && mkdir -p $state); }

drained() {
  make_state
  if [ "$1" = yes ]; then touch $state/drained; else rm -f $state/drained; fi
  sync
}

# arm GUARD_SCRIPT switch|boot SYSTEM SECONDS RESTART_AGENT '[RPC_PORT ADDRESS...]'
arm() {
  if is_on_trial; then
    echo "another activation is in progress" >&2
    exit 1
  fi
  [ -e "$3/nixos-version" ] || {
    echo "$3 is missing, or is not a NixOS system" >&2
    exit 1
  }
  make_state
  cd $state
  rm -f verdict log loader
  printf %s "$1" >guard.sh
  ln -sfn "$3" target
  previous=/run/current-system
  readlink $profile >previous-generation || true
  # If only the reboot is left to do, the way back is the system that was booted.
  if [ "$2" = boot ] && [ "$(readlink -e $profile)" = "$3" ]; then
    previous=/run/booted-system
    : >previous-generation
  fi
  ln -sfn "$(readlink -e $previous)" previous
  mkdir -p /nix/var/nix/gcroots/floe-apply
  cp -Pf target previous /nix/var/nix/gcroots/floe-apply
  ls -d $profile-*-link >generations-before 2>/dev/null || true
  echo "$4" >timeout
  echo "$5" >restart-agent
  echo "$6" >keep-open
  cat /proc/sys/kernel/random/boot_id >boot-id
  failed_units
  echo "$reply" >failed-before
  echo activating >status
  touch trial
  sync
  systemd-run --quiet --collect --unit floe-apply-guard --description "floe cluster apply: activation" /bin/sh $state/guard.sh "$2"
}

verdict() {
  echo "$1" >$state/verdict.new
  mv $state/verdict.new $state/verdict
}

# Removes the firewall rules that guard.sh added.
close() {
  nft --handle list chain inet nixos-fw input 2>/dev/null | sed -n 's/.*comment "floe-apply" # handle //p' | while read -r handle; do
    nft delete rule inet nixos-fw input handle "$handle"
  done
}

# lock HOLDER: held for as long as lines arrive, so it ends with the connection, or a minute after the holder went silent.
lock() {
  umask 077
  exec 9>>/run/floe-apply.lock
  if ! flock --wait 2 9; then
    echo "held by $(cat /run/floe-apply.lock)"
    return
  fi
  echo "$1" >/run/floe-apply.lock
  echo locked
  while timeout 60 sh -c 'read -r _' <&3; do :; done
}

# cluster_jobs FLAG COMMIT: the last line has the exit status.
cluster_jobs() {
  code=0
  FLOE_DECLARED_COMMIT=$2 sh /etc/floe/cluster-jobs "$1" 2>&1 || code=$?
  echo "$code"
}

# follow_release NAMESPACE NUMBER APP
follow_release() {
  find_port
  floe releases status -monitor -address "http://127.0.0.1:$port" -namespace "$1" -number "$2" -- "$3" 2>&1
}

"$@" 3<&0 </dev/null
