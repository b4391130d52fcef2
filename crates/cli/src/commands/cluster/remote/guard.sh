# shellcheck shell=sh
# Activates a generation on trial, and returns to the previous one unless `floe cluster apply` confirms it in time. It runs as a systemd unit on the
# host, so it needs no network. host.sh writes its parameters.
#
#   guard.sh switch   activate without changing the boot loader, so that a power cut also returns to the previous generation
#   guard.sh boot     boot it once, so that a reset also returns; if the boot loader cannot do that, make it the default and reboot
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
grub=/boot/grub
ACTIVATION_SECONDS=600
GRUBENV_BYTES=1024
NO_TRIAL=2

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

select_previous() {
  number=$(tr -cd 0-9 <previous-generation)
  if [ -n "$number" ]; then nix-env -p $profile --switch-generation "$number"; else nix-env -p $profile --set "$previous"; fi
}

restore_default() {
  clear_next_entry && select_previous || return
  # Otherwise a later `nixos-rebuild --rollback` could select it.
  for link in "$profile"-*-link; do
    if [ "$(readlink -e "$link")" = "$target" ] && ! grep -qxF "$link" generations-before; then
      nix-env -p $profile --delete-generations "$(echo "$link" | tr -cd 0-9)"
    fi
  done
  "$profile/bin/switch-to-configuration" boot
}

# GRUB clears next_entry by writing raw sectors. It refuses that on RAID, LVM, encrypted disks, Btrfs and ZFS.
is_grubenv_writable() {
  findmnt --noheadings --nofsroot --output FSTYPE,SOURCE --target $grub/grubenv | tail -n 1 | {
    read -r type device || exit
    case $type in ext[234] | vfat) ;; *) exit 1 ;; esac
    layers=$(lsblk --noheadings --list --inverse --output TYPE "$device") && ! echo "$layers" | grep -Eqvx 'disk|part'
  }
}

# Prints the boot loader if it can boot the target once. Otherwise it prints the reason, and fails.
find_loader() {
  if [ -e "$target/etc/floe/no-trial-boot" ]; then
    echo "the new generation has /etc/floe/no-trial-boot"
  elif [ "$(readlink -e $profile)" = "$target" ]; then
    echo "the new generation is already the default"
  elif cat /sys/firmware/efi/efivars/LoaderInfo-* 2>/dev/null | tr -d '\0' | grep -q systemd-boot; then
    echo systemd_boot && return
  elif ! grep -qs 'save_env next_entry' $grub/grub.cfg; then
    echo "the boot loader is neither systemd-boot nor GRUB in /boot"
  elif [ "$(find /boot* -maxdepth 3 -path '*/grub/grub.cfg')" != $grub/grub.cfg ]; then
    echo "GRUB has mirrored boot directories"
  elif grep -Eq '^ *(set superusers=|savedefault$)' $grub/grub.cfg; then
    # It would ask for the password of the submenu, or keep the entry as its default.
    echo "GRUB has a password or a saved default"
  elif ! is_grubenv_writable; then
    echo "GRUB cannot write $grub/grubenv"
  else
    echo grub && return
  fi
  return 1
}

# grub_entry SYSTEM: prints the titles that lead to its entry, as SUBMENU>ENTRY.
grub_entry() {
  awk -F'"' -v init=" init=$(readlink -e "$1/init") " '
    /^(submenu|menuentry) "/ { gsub(/>/, ">>", $2); depth++; path[depth] = (depth > 1 ? path[depth - 1] ">" : "") $2 }
    /^ *}$/ && depth { depth-- }
    depth && index($0, init) { print path[depth]; exit }
  ' $grub/grub.cfg | grep .
}

# systemd_boot_entry SYSTEM: prints its entry's ID, which is the file name without a boot counter.
systemd_boot_entry() {
  grep -lF "init=$(readlink -e "$1")/init" "$(bootctl --print-boot-path)"/loader/entries/nixos*.conf | sed 's|.*/||; s/+[0-9-]*\.conf$/.conf/; q' | grep .
}

# grub_set_next ENTRY: what grub-reboot does, which NixOS does not install on a host that boots only with UEFI.
grub_set_next() {
  { echo '# GRUB Environment Block' && sed '/^#/d; /^next_entry=/d' $grub/grubenv && echo "next_entry=$1"; } >grubenv || return
  padding=$((GRUBENV_BYTES - $(wc -c <grubenv)))
  [ $padding -ge 0 ] && printf "%${padding}s" '' | tr ' ' '#' >>grubenv && dd if=grubenv of=$grub/grubenv conv=notrunc,fsync status=none
}

systemd_boot_set_next() { bootctl set-oneshot "$1"; }

# The boot loader normally does this itself.
clear_next_entry() { [ ! -s loader ] || "$(cat loader)_set_next" ''; }

# Runs the target's pre-switch checks as `switch-to-configuration boot` would, without installing its boot loader. The action `check` also
# runs the switch inhibitors, which are the very reason for some reboots. The program's wrapper names the script.
passes_boot_checks() {
  checks=$(sed -n "s/^export PRE_SWITCH_CHECK='\(.*\)'\$/\1/p" "$target/bin/switch-to-configuration")
  if [ -x "$checks" ]; then NIXOS_ACTION=boot "$checks" "$target" boot; else "$target/bin/switch-to-configuration" check; fi
}

# The previous generation writes the menu: that makes it the default, and lists the newer generation too.
# Returns NO_TRIAL if the boot loader cannot do it. Any other failure must not lead to a reboot without a trial.
boot_once() {
  loader=$(find_loader) || {
    echo "floe: no trial boot: $loader"
    return $NO_TRIAL
  }
  if ! { nix-env -p $profile --set "$target" && select_previous && "$profile/bin/switch-to-configuration" boot; }; then
    echo "floe: the previous generation could not write the boot menu; /etc/floe/no-trial-boot in the new one reboots without a trial"
    return 1
  fi
  if ! "${loader}_entry" $profile >/dev/null || ! entry=$("${loader}_entry" "$target"); then
    echo "floe: no trial boot: the boot menu does not list both generations"
    return $NO_TRIAL
  fi
  echo "$loader" >loader && sync && "${loader}_set_next" "$entry" && echo "floe: trial boot of $entry" && return
  echo "floe: no trial boot: the next boot entry could not be set"
  rm -f loader
  return $NO_TRIAL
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
  started=$(date +%s)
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
  agent_error=$(systemctl is-active --quiet floe.service || for field in _SYSTEMD_UNIT UNIT; do
    journalctl --no-pager --quiet --output cat --since "@$started" "$field=floe.service" | tail -n 3
  done)
  activate "$previous" || finish stuck
  [ -z "$agent_error" ] || printf 'floe: the journal of the agent before the rollback:\n%s\nfloe: and after it:\n' "$agent_error"
  finish rolled-back
}

boot() {
  passes_boot_checks || {
    echo "floe: a pre-switch check of the new generation failed, so the host is not rebooted"
    finish rolled-back
  }
  if boot_once || { [ $? = $NO_TRIAL ] && make_default && echo "floe: the new generation is the default, so a reset does not return to the previous one"; }; then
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
    if ! grep -qx rebooting-back status; then
      # A default that an operator has set since then stays.
      if [ "$(readlink -e $profile)" = "$target" ] || { [ -s loader ] && [ "$(readlink $profile)" = "$(cat previous-generation)" ]; }; then
        restore_default || finish stuck
      fi
      echo "floe: the machine booted another generation: the new one did not start, or the machine was reset"
    fi
    finish rolled-back
  fi
  # Another attempt would reboot for ever.
  ! grep -qx rebooting-back status || finish stuck
  # The firewall may start later than this unit.
  [ -z "$(cat keep-open)" ] || { systemctl start nftables.service; keep_open; }
  if is_confirmed; then
    [ -s loader ] || finish "done"
    report committing
    clear_next_entry && make_default && finish "done"
  fi
  report rolling-back
  restore_default || finish stuck
  # The previous generation may not have this unit. host.sh then tells from the boot ID that the rollback is over.
  cat /proc/sys/kernel/random/boot_id >boot-id
  report rebooting-back
  systemctl reboot
}

"$1"
