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
