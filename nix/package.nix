# floe, built from this tree. Its dependencies are a derivation of their own, which changes only with Cargo.lock and the manifests.
{
  lib,
  callPackage,
  installShellFiles,
  versionCheckHook,
  stdenv,
  # crane's library for this package set.
  craneLib ? null,
  # Unless it is null, as in the flake, this builds floe in place of crane, in one derivation and with the two inputs below.
  rustPlatform,
  pkg-config,
  libseccomp,
  # The flake's checks of this package.
  tests ? { },
  # Without the agent, which also serves the web UI, this is floe-cli.
  withAgent ? true,
}:
let
  inherit (lib.importTOML ../Cargo.toml) workspace;
  emulates = stdenv.buildPlatform.canExecute stdenv.hostPlatform;
  ui = callPackage ./ui.nix { };

  common = {
    pname = if withAgent then "floe" else "floe-cli";
    inherit (workspace.package) version;
    src = lib.cleanSourceWith {
      name = "source";
      src = ../.;
      filter = import ./is-compiled.nix ../.;
    };
    strictDeps = true;
    # They make containers, networks and machines, which a builder may not: ./dev test runs them.
    doCheck = false;
  };
  cargoFlags = [
    "--package"
    "floe"
    "--bin"
    "floe"
  ]
  ++ lib.optional (!withAgent) "--no-default-features";
  craneArguments.cargoExtraArgs = "--locked ${toString cargoFlags}";

  dependencies = craneLib.buildDepsOnly (
    common
    // craneArguments
    // {
      cargoCheckCommand = "true";
      # crane empties every crate in the tree, but openraft needs this one.
      extraDummyScript = ''
        rm -r $out/crates/consensus/base2histogram
        cp -r ${../crates/consensus/base2histogram} $out/crates/consensus/base2histogram
      '';
    }
  );

  build =
    arguments:
    if rustPlatform == null then
      craneLib.buildPackage (
        arguments
        // craneArguments
        // {
          cargoArtifacts = dependencies;
          passthru = arguments.passthru // {
            inherit dependencies;
          };
        }
      )
    else
      rustPlatform.buildRustPackage (
        arguments
        // {
          cargoLock.lockFile = ../Cargo.lock;
          cargoBuildFlags = cargoFlags;
          nativeBuildInputs = arguments.nativeBuildInputs ++ [ pkg-config ];
          buildInputs = lib.optional withAgent libseccomp;
        }
      );
in
build (
  common
  // {
    nativeBuildInputs = [ installShellFiles ];
    preBuild = lib.optionalString withAgent ''
      mkdir ui
      cp -r ${ui} ui/dist
    '';

    postInstall = ''
      ln -s floe $out/bin/nomad
    ''
    + lib.optionalString emulates ''
      installShellCompletion --cmd floe \
        --bash <($out/bin/floe completions bash) \
        --fish <($out/bin/floe completions fish) \
        --zsh <($out/bin/floe completions zsh)
      mkdir man
      $out/bin/floe man man
      installManPage man/*
    '';
    doInstallCheck = emulates;
    nativeInstallCheckInputs = [ versionCheckHook ];

    passthru = {
      inherit tests;
    }
    // lib.optionalAttrs withAgent { inherit ui; };
    meta = {
      description =
        if withAgent then
          "A NixOS-native cluster appliance: runs services and batch jobs on your own machines"
        else
          "The floe CLI, without the agent";
      homepage = workspace.package.repository;
      license = [
        lib.licenses.asl20
        lib.licenses.mit
      ];
      mainProgram = "floe";
      # Yields bin/nomad to Nomad's own package, so that a profile can have both.
      priority = 6;
      platforms = lib.platforms.linux ++ lib.optionals (!withAgent) lib.platforms.darwin;
    };
  }
)
