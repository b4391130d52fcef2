{
  description = "A stub of crane: its derivations can be evaluated with nix/stub, and are never built";

  outputs = _: {
    mkLib = pkgs: {
      buildDepsOnly = { pname, version, ... }: pkgs.runCommand "${pname}-deps-${version}" { } "";
      buildPackage =
        arguments:
        pkgs.runCommand "${arguments.pname}-${arguments.version}" {
          inherit (arguments)
            cargoArtifacts
            meta
            nativeBuildInputs
            nativeInstallCheckInputs
            passthru
            ;
        } (arguments.preBuild + arguments.postInstall)
        // {
          buildPhase = "cargo build ${arguments.cargoExtraArgs}";
        };
    };
  };
}
