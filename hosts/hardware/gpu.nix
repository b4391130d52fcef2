# A host with an NVIDIA GPU. The driver's user-space part is unfree.
{ lib, ... }:
{
  imports = [ ./example.nix ];
  services.xserver.videoDrivers = [ "nvidia" ]; # also on a headless host
  hardware.nvidia.open = true;
  nixpkgs.config.allowUnfreePredicate = package: lib.hasPrefix "nvidia" (lib.getName package);
}
