# The manual's example of a cluster with x86 and Arm clients.
{ floe, nixpkgs }:
floe.lib.mkCluster {
  inventory = ../../../templates/default/hosts.nix;
  jobSystem = "x86_64-linux";
  jobPkgs =
    system:
    import nixpkgs {
      inherit system;
      config.allowUnfree = true;
      overlays = [ (_: previous: { report = previous.hello; }) ];
    };
  jobs =
    { pkgs }:
    {
      job.report = {
        constraint = {
          attribute = "\${attr.cpu.arch}";
          value = "arm64";
        };
        task.report = {
          driver = "nix";
          config.command = "${pkgs.report}/bin/hello";
        };
      };
    };
}
