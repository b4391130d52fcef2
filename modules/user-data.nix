# A client that takes its identity from a cloud's user data, so that many machines can boot one image. unit.nix reads it before the agent starts.
{ config, lib, ... }:
let
  cfg = config.services.floe;
in
{
  options.services.floe.client.userDataSource = lib.mkOption {
    type = lib.types.nullOr (lib.types.strMatching "(/|https?://)[^[:space:]]+");
    default = null;
    example = "http://169.254.169.254/hetzner/v1/userdata";
    description = ''
      URL or path of a JSON object with `name`, `node_pool`, `join_token` and `servers`. These override the other options, and `name` also becomes the host
      name. With a proxy, add the URL's host to {option}`networking.proxy.noProxy`.
    '';
  };

  config.assertions = [
    {
      assertion =
        cfg.enable && cfg.client.userDataSource != null -> cfg.client.enable && !cfg.server.enable;
      message = "services.floe.client.userDataSource: is for client-only machines: remove it, or enable only the client";
    }
  ];
}
