# The two disks of this host, from `ls -l /dev/disk/by-id` in the rescue system. Installation erases both.
# Do not use names such as /dev/nvme0n1, which can change between boots.
import ./dedicated.nix {
  first = "/dev/disk/by-id/nvme-REPLACE-WITH-FIRST-DISK";
  second = "/dev/disk/by-id/nvme-REPLACE-WITH-SECOND-DISK";
}
