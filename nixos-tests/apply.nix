# A cluster of one server grows to three, replaces one, and shrinks again.
{ cluster, ... }:
let
  host = role: number: {
    inherit role;
    address = "192.168.1.${toString number}";
  };
  generation = hosts: {
    hosts = hosts // {
      one = host "both" 3;
    };
    jobs = import ./web-job.nix 1;
  };
  two = host "server" 5;
  grown = generation {
    inherit two;
    three = host "both" 4;
  };
in
import ./deployed.nix {
  inherit cluster;
  generations = {
    first = generation { };
    inherit grown;
    notifying = grown // {
      cluster.notifications.heartbeat.urlFile = "monitor-url";
    };
    replaced = generation {
      inherit two;
      four = host "server" 2;
    };
    shrunk = generation { three = host "client" 4; };
  };
}
