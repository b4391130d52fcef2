# floe, built from this tree. Its dependencies are a derivation of their own, which changes only with Cargo.lock and the manifests.
{
  lib,
  callPackage,
  installShellFiles,
  versionCheckHook,
  stdenv,
  # crane's library for this package set.
  craneLib,
  # The flake's checks of this package.
  tests ? { },
}:
let
  inherit (lib.importTOML ../Cargo.toml) workspace;
  emulates = stdenv.buildPlatform.canExecute stdenv.hostPlatform;
  ui = callPackage ./ui.nix { };

  common = {
    pname = "floe";
    inherit (workspace.package) version;
    src = lib.cleanSourceWith {
      name = "source";
      src = ../.;
      filter = import ./is-compiled.nix ../.;
    };
    strictDeps = true;
    env.CARGO_PROFILE = "dist";
    cargoExtraArgs = "--locked --package floe --bin floe";
    # They make containers, networks and machines, which a builder may not: ./dev test runs them.
    doCheck = false;
  };

  dependencies = craneLib.buildDepsOnly (
    common
    // {
      cargoCheckCommand = "true";
      # crane empties every crate in the tree, but openraft needs this one.
      extraDummyScript = ''
        rm -r $out/crates/consensus/base2histogram
        cp -r ${../crates/consensus/base2histogram} $out/crates/consensus/base2histogram
      '';
    }
  );
in
craneLib.buildPackage (
  common
  // {
    cargoArtifacts = dependencies;
    nativeBuildInputs = [ installShellFiles ];
    preBuild = ''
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

    passthru = { inherit dependencies tests ui; };
    meta = {
      description = "A NixOS-native cluster appliance: runs services and batch jobs on your own machines";
      homepage = workspace.package.repository;
      license = [
        lib.licenses.asl20
        lib.licenses.mit
      ];
      mainProgram = "floe";
      platforms = lib.platforms.linux;
    };
  }
)
