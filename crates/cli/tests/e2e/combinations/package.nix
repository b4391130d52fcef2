# All programs of an image of the database tests, with their libraries in the store.
{ name }:
derivation {
  inherit name;
  system = builtins.currentSystem;
  builder = "/bin/sh";
  PATH = "/usr/bin:/bin";
  # A new image makes a new package.
  recipe = builtins.readFile "/var/cache/floe-stack/db-${name}.recipe";
  args = [
    "-ec"
    ''
      mkdir -p $out/bin root
      tar -xOf /var/cache/floe-stack/db-$name.tar layer.tar | tar -x --no-same-owner --no-same-permissions -C root
      for directory in bin lib; do
        [ -L root/$directory ] || cp -a --remove-destination root/$directory root/usr
      done
      mv root/usr $out
      libraries=$(echo $out/usr/lib/*-linux-gnu)
      for program in $out/usr/bin/* $out/usr/sbin/* $out/usr/lib/postgresql/*/bin/*; do
        [ -f $program ] && [ ! -L $program ] && patchelf --print-interpreter $program >/dev/null 2>&1 || continue
        patchelf --force-rpath --set-rpath $libraries $program
        patchelf --set-interpreter $libraries/ld-linux* $program
        ln -sf $program $out/bin
      done
      ln -s dash $out/bin/sh
      ln -s dash $out/bin/bash
      for tool in $($out/usr/bin/busybox --list); do
        [ -e $out/bin/$tool ] || ln -s $out/usr/bin/busybox $out/bin/$tool
      done
      if [ -e $out/usr/bin/patroni ]; then
        printf '#!/bin/sh\nexec %s %s "$@"\n' $out/usr/bin/python3.* $out/usr/bin/patroni >$out/bin/patroni
        chmod +x $out/bin/patroni
      fi
      install -D /etc/ssl/certs/ca-certificates.crt $out/etc/ssl/certs/ca-bundle.crt
    ''
  ];
}
