# shellcheck shell=sh
# Activates a generation on trial, and returns to the previous one unless `floe cluster apply` confirms it in time. It runs as a systemd unit on the
# host, so it needs no network. host.sh writes its parameters.
#
#   guard.sh switch   activate without changing the boot loader, so that a power cut also returns to the previous generation
#   guard.sh boot     make it the default and reboot
#   guard.sh booted   continue after that reboot (floe-apply-boot.service)
#
# status: activating, rebooting, waiting, committing, rolling-back, rebooting-back; finally done, rolled-back or stuck.
set -u
# A unit's default PATH on NixOS has only systemd's programs. The previous generation comes first, because the new one's may be what is broken.
export PATH=/var/lib/floe-apply/previous/sw/bin:/run/current-system/sw/bin${PATH:+:$PATH}
cd /var/lib/floe-apply || exit
exec >>log 2>&1
target=$(readlink target)
previous=$(readlink previous)
profile=/nix/var/nix/profiles/system
ACTIVATION_SECONDS=600

report() {
  echo "$1" >status.new
  mv status.new status
  sync
}

finish() {
  report "$1"
  rm -f trial
  [ "$1" = stuck ] || rm -rf /nix/var/nix/gcroots/floe-apply
  sync
  exit 0
}

# Status 4 means that a unit failed. The health check tells whether that is new.
activate() {
  timeout $ACTIVATION_SECONDS "$1/bin/switch-to-configuration" test
  case $? in 0 | 4) ;; *) return 1 ;; esac
}

# What `nixos-rebuild boot` does.
make_default() { nix-env -p $profile --set "$target" && "$target/bin/switch-to-configuration" boot; }

restore_default() {
  added=$(readlink $profile)
  number=$(tr -cd 0-9 <previous-generation)
  if [ -n "$number" ]; then nix-env -p $profile --switch-generation "$number"; else nix-env -p $profile --set "$previous"; fi || return
  # Otherwise a later `nixos-rebuild --rollback` could select it.
  if [ -n "$added" ] && ! grep -q "/$added\$" generations-before; then
    nix-env -p $profile --delete-generations "$(echo "$added" | tr -cd 0-9)"
  fi
  "$profile/bin/switch-to-configuration" boot
}

# Hosts that leave at the end of this run are not in the new firewall. Until then they may reach the RPC port and the default dynamic ports.
keep_open() {
  read -r rpc_port addresses <keep-open
  for address in $addresses; do
    case $address in *:*) family=ip6 ;; *) family=ip ;; esac
    nft insert rule inet nixos-fw input "$family" saddr "$address" meta l4proto '{ tcp, udp }' th dport "{ $rpc_port, 20000-32000 }" accept comment '"floe-apply"'
  done
}

is_confirmed() {
  report waiting
  left=$(cat timeout)
  while [ ! -e verdict ] && [ "$left" -gt 0 ]; do
    sleep 1
    left=$((left - 1))
  done
  [ -e verdict ] || echo "floe: not confirmed in time"
  grep -qsx keep verdict
}

switch() {
  if activate "$target"; then
    keep_open
    [ "$(cat restart-agent)" = no ] || systemctl restart floe.service
    if is_confirmed; then
      report committing
      make_default && finish "done"
      restore_default
    fi
  fi
  report rolling-back
  # Afterwards the journal would end with the previous generation's messages.
  agent_error=$(systemctl is-active --quiet floe.service || journalctl --no-pager --quiet --output cat --lines 3 _SYSTEMD_UNIT=floe.service)
  activate "$previous" || finish stuck
  [ -z "$agent_error" ] || printf 'floe: the agent of the new generation logged:\n%s\n' "$agent_error"
  finish rolled-back
}

boot() {
  if make_default; then
    report rebooting
    systemctl reboot && exit
  fi
  restore_default || finish stuck
  finish rolled-back
}

booted() {
  # A switch starts this unit, too.
  [ "$(cat boot-id)" != "$(cat /proc/sys/kernel/random/boot_id)" ] || exit 0
  if [ "$(readlink -e /run/booted-system)" != "$target" ]; then
    grep -qx rebooting status && echo "floe: the machine booted another generation"
    [ "$(readlink -e $profile)" != "$target" ] || restore_default
    finish rolled-back
  fi
  # Another attempt would reboot for ever.
  ! grep -qx rebooting-back status || finish stuck
  # The firewall may start later than this unit.
  [ -z "$(cat keep-open)" ] || { systemctl start nftables.service; keep_open; }
  is_confirmed && finish "done"
  report rolling-back
  restore_default || finish stuck
  # The previous generation may not have this unit. host.sh then tells from the boot ID that the rollback is over.
  cat /proc/sys/kernel/random/boot_id >boot-id
  report rebooting-back
  systemctl reboot
}

"$1"
