{
  description = "floe, a NixOS-native cluster appliance";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";
  # Only for x86_64-darwin, which later releases do not support.
  inputs.nixpkgs-darwin.url = "github:NixOS/nixpkgs/nixos-26.05";
  inputs.crane.url = "github:ipetkov/crane/v0.23.4";

  outputs =
    {
      self,
      nixpkgs,
      nixpkgs-darwin ? nixpkgs,
      crane,
    }:
    let
      inherit (nixpkgs) lib;
      systems = [
        "x86_64-linux"
        "aarch64-linux"
      ];
      forSystems = f: lib.genAttrs systems (system: f nixpkgs.legacyPackages.${system});
      packageFor =
        pkgs: arguments:
        pkgs.callPackage ./nix/package.nix (
          {
            craneLib = crane.mkLib pkgs;
            rustPlatform = null;
          }
          // arguments
        );
      cliFor = pkgs: packageFor pkgs { withAgent = false; };
      ours = import ./nix/lib { inherit self nixpkgs; };
      # The inventories that come along, each as the configurations of its hosts.
      hostsOf =
        inventory:
        let
          evaluate = _: (ours.mkCluster { inherit inventory; }).nixosConfigurations;
        in
        builtins.mapAttrs (
          name: _:
          collectGarbage (detach [ "config" "system" "build" "toplevel" ] (_: (evaluate { }).${name}))
        ) (evaluate { });
      # Forcing garbage collection is slow, and unnecessary with the stub of nixpkgs.
      collectGarbage = if nixpkgs ? isStub then value: value else import ./nix/collect-garbage.nix 2048;
      detach = import ./nix/detach.nix;
      # What runs on machines: here on those of tests/lanes, and on NixOS in those of its own test driver.
      scenarios =
        pkgs:
        import ./nixos-tests {
          inherit self;
          inherit (pkgs.stdenv.hostPlatform) system;
        };
      # A module with this flake's floe, unless somebody names another one.
      withPackage = file: {
        imports = [
          file
          (
            { lib, pkgs, ... }:
            {
              key = "floe-package";
              services.floe.package = lib.mkDefault self.packages.${pkgs.stdenv.hostPlatform.system}.floe;
            }
          )
        ];
      };
      welcomeText = ''
        1. In `flake.nix`, set `floe.url` to your clone of floe or to its Git URL.
        2. Put your SSH key in `hosts.nix`, and run `floe cluster add root@HOST` for each machine.
        3. Run `floe cluster apply`.
      '';
      stubbed = import ./nix/tests/stubbed.nix;
    in
    {
      lib = ours;

      packages =
        forSystems (
          pkgs:
          let
            floe = packageFor pkgs { tests = self.checks.${pkgs.stdenv.hostPlatform.system}; };
          in
          {
            inherit floe;
            floe-cli = cliFor pkgs;
            default = floe;
          }
        )
        // lib.genAttrs [ "x86_64-darwin" "aarch64-darwin" ] (system: rec {
          floe-cli =
            cliFor
              (if system == "x86_64-darwin" then nixpkgs-darwin else nixpkgs).legacyPackages.${system};
          default = floe-cli;
        });

      overlays.default = final: _: {
        floe = packageFor final { };
        floe-cli = cliFor final;
      };

      nixosModules = {
        default = withPackage ./modules;
        server = withPackage ./modules/server.nix;
        client = withPackage ./modules/client.nix;
        gpu = withPackage ./modules/gpu.nix;
        hetzner = ./modules/hetzner.nix;
        # Between the default above and a package that a host names.
        relink =
          { lib, pkgs, ... }:
          {
            key = "floe-relink";
            services.floe.package = lib.mkOverride 900 (
              import ./nix/relink.nix pkgs self.packages.${pkgs.stdenv.hostPlatform.system}.floe
            );
          };
      };

      nixosConfigurations = lib.foldl' (all: inventory: all // hostsOf inventory) { } [
        ./hosts/single.nix
        ./hosts/trio.nix
        ./hosts/hetzner.nix
        ./hosts/places.nix
      ];

      checks = forSystems (
        pkgs:
        builtins.mapAttrs (
          name: _: collectGarbage (import ./nix/vm-test.nix pkgs (_: (scenarios pkgs).${name}))
        ) (scenarios pkgs)
        // lib.optionalAttrs (!nixpkgs ? isStub) {
          stub-options = import ./nix/tests/stub-options.nix { inherit nixpkgs pkgs; };
        }
        // {
          modules =
            import ./nix/tests {
              buildPkgs = pkgs;
              inherit (stubbed) self nixpkgs;
            }
            // {
              # The same with the nixpkgs of this flake: some ninety machines, which take 15 GB.
              withNixpkgs = import ./nix/tests {
                inherit self nixpkgs;
                buildPkgs = pkgs;
              };
            };
          # What a user's own flake runs. nix/check covers the refusals.
          cluster-checks = collectGarbage (
            detach [ ] (
              _:
              pkgs.runCommand "floe-cluster-checks" {
                checks =
                  builtins.attrValues
                    (ours.mkCluster {
                      inventory = ./templates/default/hosts.nix;
                      jobs = ./templates/default/jobs.nix;
                    }).checks.${pkgs.stdenv.hostPlatform.system};
              } "touch $out"
            )
          );
          formatting = pkgs.runCommand "floe-nix-formatting" { nativeBuildInputs = [ pkgs.nixfmt ]; } ''
            cd ${./.}
            find flake.nix hosts modules nix nixos-tests templates -name '*.nix' -exec nixfmt --check {} +
            touch $out
          '';
          dead-code = pkgs.runCommand "floe-nix-dead-code" { nativeBuildInputs = [ pkgs.deadnix ]; } ''
            cd ${./.}
            deadnix --fail flake.nix hosts modules nix/*.nix nix/lib nix/tests nixos-tests templates
            touch $out
          '';
        }
      );

      devShells = forSystems (pkgs: {
        default = pkgs.mkShell {
          inputsFrom = [ self.packages.${pkgs.stdenv.hostPlatform.system}.floe ];
          packages = [
            pkgs.busybox
            pkgs.cargo
            pkgs.clippy
            pkgs.deadnix
            pkgs.nixfmt
            (pkgs.nodejs_26 or pkgs.nodejs)
            pkgs.rust-analyzer
            pkgs.rustc
            pkgs.rustfmt
          ];
        };
      });

      formatter = forSystems (pkgs: pkgs.nixfmt-tree);

      apps = forSystems (
        pkgs:
        let
          inherit (self.packages.${pkgs.stdenv.hostPlatform.system}) floe;
          demo = pkgs.writeShellApplication {
            name = "floe-demo";
            runtimeInputs = [ floe ];
            # A page on port 8080 until Ctrl-C, in a container of its own; nothing is left afterwards.
            text = ''
              if [ "$(id -u)" != 0 ]; then
                echo "the demo creates a container and a network, which requires root: sudo nix run .#demo" >&2
                exit 1
              fi
              exec floe up ${./nix}/demo.nix -var busybox=${lib.getExe' pkgs.busybox "busybox"} "$@"
            '';
          };
          app = package: description: {
            type = "app";
            program = lib.getExe package;
            meta = { inherit description; };
          };
        in
        {
          default = app floe "The floe CLI and agent";
          demo = app demo "Run a local node with one job until Ctrl-C";
        }
      );

      templates = {
        default = {
          path = ./templates/default;
          description = "A cluster inventory and the configuration of its hosts";
          inherit welcomeText;
        };
        hetzner = {
          path = ./templates/hetzner;
          description = "A cluster at Hetzner, with disks partitioned by disko";
          inherit welcomeText;
        };
      };
    };
}
