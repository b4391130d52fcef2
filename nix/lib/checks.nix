# The flake checks of one region. They run on the operator's machine, so they depend on no package of the hosts or the jobs.
{
  self,
  lib,
  # Of the machine that runs the checks.
  pkgs,
  nixosConfigurations,
  # Those of the authoritative region, which declares the namespaces. Null if it is in another flake.
  homeConfigurations,
}:
let
  inherit (pkgs.stdenv.hostPlatform) system;
  agentsOf =
    systems:
    lib.filterAttrs (_: config: config.services.floe.enable) (
      builtins.mapAttrs (_: host: host.config) systems
    );
  agents = agentsOf nixosConfigurations;
  configs = builtins.attrValues agents;
  server =
    (builtins.head (builtins.filter (config: config.services.floe.server.enable) configs))
    .services.floe;

  # The agent runs only on Linux.
  hasAgent = self.packages.${system} ? floe;
  floe =
    if server.package.system or null == system then server.package else self.packages.${system}.default;

  declared = import ./declared-files.nix { inherit lib pkgs; };
  json = value: { text = builtins.toJSON value; };
  install =
    path: file:
    "install -D -m 644 ${
      file.source or (pkgs.writeText "file" (builtins.unsafeDiscardStringContext file.text))
    } ${lib.escapeShellArg path}\n";
  check =
    name: files:
    pkgs.runCommand "floe-check-${name}"
      {
        nativeBuildInputs = [ floe ];
        passthru = { inherit files; };
      }
      ''
        ${builtins.concatStringsSep "" (lib.mapAttrsToList install files)}
        bash ${./check.sh} ${name}
        touch $out
      '';

  configurationOf =
    name: config:
    lib.nameValuePair "${name}.json" (
      json (
        lib.recursiveUpdate config.services.floe.configuration (
          # The user data names the servers.
          lib.optionalAttrs (config.services.floe.client.userDataSource != null) {
            client.servers = [ "192.0.2.1" ];
          }
        )
      )
    );
  # Only the settings that admission reads. With the others, this server would call the cluster's peers and services.
  throwawayServer = {
    inherit (server.configuration) region;
    name = "check";
    bind_addr = "127.0.0.1";
    server.enabled = true;
    autoscaler.enabled = false;
    acl.enabled = server.configuration.acl.enabled or true;
    acl.open_bootstrap = true;
  }
  // lib.optionalAttrs (server.configuration ? keyring) { keyring.credential.name = "keyring-key"; };
  tenancy =
    if homeConfigurations == null then
      { any-namespace.text = ""; }
    else
      declared.tenancy (builtins.attrValues (agentsOf homeConfigurations))
      // {
        "objects.json" = json homeObjects;
      };
  # Those that the throwaway server can take: it has neither nodes nor secrets.
  homeObjects =
    let
      inherit ((builtins.head (builtins.attrValues (agentsOf homeConfigurations))).services.floe) cluster;
      objects = if cluster.objects == null then { } else cluster.objects;
    in
    removeAttrs objects [
      "variables"
      "volumes"
    ]
    // {
      namespaces =
        lib.genAttrs (server.cluster.check.assume.namespaces or [ ]) (_: { }) // objects.namespaces or { };
      authMethods = builtins.mapAttrs (_: method: removeAttrs method [ "clientSecretFile" ]) (
        objects.authMethods or { }
      );
    };
  placement."placement.json" = json (
    builtins.mapAttrs (_: config: config.services.floe.placement) agents
  );
in
builtins.mapAttrs check (
  if hasAgent then
    {
      agents = lib.mapAttrs' configurationOf agents;
      jobs = declared.jobs configs // tenancy // placement // { "server.json" = json throwawayServer; };
    }
  else
    { job-files = declared.jobs configs // placement; }
)
