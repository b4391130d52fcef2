"""A machine under Debian's own kernel, in qemu: for what the lane's User-Mode Linux has not (several processors, cpuset, quotas, an older release).

The processor is emulated, so it needs no KVM, and is about ten times as slow. Its disk is the image anew with each start.
"""

import shlex

from .uml import UmlMachine


class QemuMachine(UmlMachine):
    """Only the process differs, and the way to the host's files. `kernel` is a folder that debian-kernel.sh made."""

    def _command_line(self, shell_fd):
        words = ["console=ttyS1", "quiet", "panic=-1", "mitigations=off", "no_timer_check", "net.ifnames=0", *self._identity("eth0")]
        shared = "local,security_model=none,multidevs=remap"
        return [
            "qemu-system-x86_64", "-nodefaults", "-no-reboot", "-display", "none", "-accel", "tcg", "-smp", "2", "-m", str(self._memory_mib),
            "-kernel", f"{self._kernel}/vmlinuz", "-initrd", f"{self._kernel}/initrd", "-append", " ".join(words),
            "-drive", f"file={self._image},format=raw,if=virtio,snapshot=on,file.locking=off",
            "-chardev", f"socket,id=shell,fd={shell_fd}", "-serial", "chardev:shell", "-serial", "stdio",
            "-nic", f"tap,ifname={self._port},script=no,downscript=no,model=virtio-net-pci,mac={self._hardware_address}",
            "-virtfs", f"{shared},mount_tag=host,path=/,readonly=on", "-virtfs", f"{shared},mount_tag=modules,path={self._kernel}/lib/modules,readonly=on",
        ]

    def _mount_host(self, directory, mount):
        return f"mount --bind /host{shlex.quote(str(directory))} {mount}"
