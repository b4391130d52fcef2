# services.floe: an agent of floe on this machine, as a server, as a client, or as both. Options are declared in options.nix; settings.nix makes the
# agent's configuration of them, unit.nix what runs it, jobs.nix brings jobs to the cluster, checks.nix says what cannot work.
{
  imports = [
    ./options.nix
    ./containers.nix
    ./dns.nix
    ./consul-api.nix
    ./ingress.nix
    ./settings.nix
    ./unit.nix
    ./mounts.nix
    ./shutdown.nix
    ./jobs.nix
    ./cluster-jobs.nix
    ./placement.nix
    ./rollback.nix
    ./network.nix
    ./checks.nix
    ./user-data.nix
    ./floating-ip.nix
    ./notifications.nix
    ./backup.nix
    ./federation.nix
    ./gpu.nix
    ./hetzner-csi.nix
  ];
}
