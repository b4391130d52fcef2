# shellcheck shell=sh
# usage: sh link-system-disk.sh /sys/block LINK
# Points LINK at a cloud server's own disk: the first that is not a Hetzner Volume, whose SCSI vendor is "HC".
set -eu

# NixOS ignores this script's status. It is the missing link that stops grub-install.
rm -f "$2"
for disk in "$1"/sd* "$1"/vd*; do
  [ -e "$disk" ] || continue
  read -r vendor <"$disk/device/vendor"
  [ "$vendor" = HC ] || exec ln -s "/dev/${disk##*/}" "$2"
done
echo "floe: found no disk for GRUB that is not a Hetzner Volume: set boot.loader.grub.devices" >&2
exit 1
