# Declared jobs. List this file in `modules` of one server in the inventory.
{ pkgs, ... }:
{
  services.floe.jobs.report = {
    type = "batch";
    group.all.task.greet = {
      driver = "nix";
      config.packages = [ pkgs.hello ];
      config.command = "hello";
    };
  };
}
