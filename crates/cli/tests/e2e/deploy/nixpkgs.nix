# The flake.nix of a stub nixpkgs whose packages are built from the machine's static BusyBox. The test adds nix/stub/lib as ./lib.
{
  outputs =
    _:
    let
      lib = import ./lib;
      # The ELF machine number, as an escape for printf.
      machines = {
        x86_64-linux = "\\076";
        aarch64-linux = "\\267";
      };
      pkgsFor = system: machine: rec {
        build =
          name: env: script:
          derivation (
            env
            // {
              inherit name system;
              builder = "/bin/sh";
              args = [
                "-ec"
                script
              ];
              PATH = "/usr/bin:/bin";
            }
          );

        busybox = build "busybox" { } ''
          mkdir -p $out/bin
          cp /usr/bin/busybox $out/bin
          printf '${machine}' | dd of=$out/bin/busybox bs=1 seek=18 conv=notrunc status=none
          for tool in sh httpd sleep; do ln -s busybox $out/bin/$tool; done
        '';

        writeShellScriptBin =
          name: text:
          build name { text = "#!${busybox}/bin/sh\n${text}"; } ''
            mkdir -p $out/bin
            printf %s "$text" >$out/bin/${name}
            chmod +x $out/bin/${name}
          '';

        bash = writeShellScriptBin "bash" ''exec ${busybox}/bin/sh "$@"'';
        coreutils = build "coreutils" { } ''
          mkdir -p $out/bin
          for tool in $(busybox --list); do ln -s ${busybox}/bin/busybox $out/bin/$tool; done
        '';
        gnugrep = coreutils;
        gnused = coreutils;
        cacert = build "cacert" { } "install -D /dev/null $out/etc/ssl/certs/ca-bundle.crt";

        # Debian's programs, from an image of the database tests, with their libraries in the store.
        postgresql = build "postgresql" { } ''
          mkdir -p $out/bin
          tar -xOf /var/cache/floe-stack/db-postgres17.tar layer.tar | tar -x -C $out ./usr/lib ./usr/share/postgresql
          libraries=$(echo $out/usr/lib/*-linux-gnu)
          for program in $out/usr/lib/postgresql/17/bin/*; do
            patchelf --force-rpath --set-rpath $libraries $program 2>/dev/null || continue
            patchelf --set-interpreter $libraries/ld-linux* $program
            ln -s $program $out/bin
          done
        '';

        # An archive like those of dockerTools, and a script that prints it.
        image = build "tools.tar" { } ''
          tar -C ${busybox} -cf layer.tar bin
          layer=$(sha256sum layer.tar | cut -c -64)
          architecture=${if system == "x86_64-linux" then "amd64" else "arm64"}
          printf '{"architecture":"%s","os":"linux","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' $architecture $layer >config.json
          echo '[{"Config":"config.json","RepoTags":["tools:v1"],"Layers":["layer.tar"]}]' >manifest.json
          tar -cf $out manifest.json config.json layer.tar
        '';
        streamImage = build "stream-tools" { } ''
          printf '#!/bin/sh\nexec cat ${image}\n' >$out
          chmod +x $out
        '';
      };
    in
    {
      inherit lib;
      legacyPackages = builtins.mapAttrs pkgsFor machines;
    };
}
