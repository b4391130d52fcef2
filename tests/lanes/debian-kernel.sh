#!/bin/bash
# usage: debian-kernel.sh OUT
# Makes the folder OUT with what qemu boots: the kernel of the machine's Debian (vmlinuz), its modules (lib/modules), and an initial RAM disk (initrd) that
# mounts the lane's image. Nothing is installed. Needs busybox-static and kmod.
set -euo pipefail
out=$(realpath -m "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

download() {
  apt-get -qq -o APT::Sandbox::User=root download "$(apt-cache depends linux-image-amd64 | awk '$1 == "Depends:" { print $2; exit }')"
}
# Old lists name a kernel that the mirror has no more.
download || { apt-get -qq update && download; }
dpkg-deb --extract linux-image-*.deb package
[ -d package/lib ] || mv package/usr/lib package/lib
version=$(ls package/lib/modules)
kernel=package/lib/modules/$version/kernel
# Most of it drives hardware that this machine has not.
rm -rf "$kernel/sound" "$kernel"/drivers/net/{ethernet,wireless}
find "$kernel/drivers" -mindepth 1 -maxdepth 1 ! -name virtio ! -name block ! -name net ! -name md -exec rm -rf {} +
depmod --basedir package "$version"

mkdir -p initrd/{dev,root}
cp "$(command -v busybox)" initrd/
modprobe --dirname "$work/package" --set-version "$version" --show-depends --all virtio_pci virtio_blk virtio_net crc32c_generic ext4 9pnet_virtio 9p |
  awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | while read -r module; do
  cp "$module" initrd/
  basename "$module" >>initrd/order
done
cat >initrd/init <<'END'
#!/busybox sh
for module in $(/busybox cat /order); do /busybox insmod "/$module"; done
set -e
/busybox mount -t devtmpfs dev /dev
/busybox mount -t ext4 /dev/vda /root
/busybox mkdir -p /root/host /root/usr/lib/modules
/busybox mount -t 9p -o trans=virtio,msize=512000,cache=mmap host /root/host
/busybox mount -t 9p -o trans=virtio,msize=512000,ro,cache=loose modules /root/usr/lib/modules
exec /busybox switch_root /root /lib/systemd/systemd
END
chmod +x initrd/init

rm -rf "$out"
mkdir "$out"
(cd initrd && find . | busybox cpio -o -H newc) >"$out/initrd"
mv "package/boot/vmlinuz-$version" "$out/vmlinuz"
mv package/lib "$out/lib"
