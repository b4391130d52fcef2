# The agent's scaling policy for a pool of the inventory.
cluster: pool: {
  inherit (pool) min max;
  policy = {
    cooldown = "10m";
    check.placements = {
      query = "nodes-needed";
      query_window = "10m";
      strategy.pass-through = { };
    };
  }
  // pool.policy
  // {
    target.hcloud = {
      inherit (pool) image locations;
      server_types = pool.serverTypes;
      ssh_keys = pool.sshKeys;
      networks = [ pool.network ];
      # What `floe config user-data` reads.
      user_data = ''{"name": "{{name}}", "node_pool": "{{node_pool}}", "join_token": "{{join_token}}", "servers": {{servers}}}'';
    }
    // pool.target
    // {
      # Two clusters in one project then ignore each other's servers.
      labels = {
        cluster = cluster.name;
      }
      // pool.target.labels or { };
    };
  };
}
