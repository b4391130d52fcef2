# lib.stateDirectories. nix/tests/companions.nix compares it with the modules and templates.
[
  # The agent's identity, the Raft log, allocations, images and dynamic host volumes.
  "/var/lib/floe"
  # The rollback of `floe cluster apply`, which continues after a reboot.
  "/var/lib/floe-apply"
  # The certificates and last configuration of the ingress.
  "/var/lib/floe-ingress"
  # Cluster snapshots, as the templates configure them.
  "/var/backups/floe"
]
