# A floe that another nixpkgs has compiled, with the C libraries of this one. An update of this nixpkgs then compiles nothing, and the agent
# still gets glibc's security fixes.
pkgs: compiled:
pkgs.runCommand compiled.name
  {
    inherit compiled;
    inherit (compiled) meta;
    nativeBuildInputs = [ pkgs.patchelf ];
    interpreter = pkgs.stdenv.cc.bintools.dynamicLinker;
    libraries = "${pkgs.stdenv.cc.libc}/lib:${pkgs.libgcc}/lib";
    canExecute = pkgs.stdenv.buildPlatform.canExecute pkgs.stdenv.hostPlatform;
    passthru = { inherit compiled; };
  }
  ''
    bash ${./relink.sh}
  ''
