# What a client needs for jobs with GPUs of NVIDIA: its tools write into /var/run/cdi what containers get to use them, and the agent reads that, and
# /etc/cdi, by itself. Other vendors' tools need nothing here: let them write there.
{ config, lib, ... }:
let
  cfg = config.services.floe.client;
  # NixOS' own unit, which writes the file when the machine boots and when a GPU comes.
  generator = "nvidia-container-toolkit-cdi-generator.service";
in
{
  options.services.floe.client.gpu.enable =
    lib.mkEnableOption "NVIDIA GPUs for tasks, which request them with `device \"nvidia/gpu\"`. Configure the NVIDIA driver separately";

  config = lib.mkIf cfg.gpu.enable {
    hardware.nvidia-container-toolkit.enable = true;
    # Wanted and not required: without a GPU, or when the generator is started again, the agent and its tasks go on.
    systemd.services.floe = {
      wants = [ generator ];
      after = [ generator ];
    };
    assertions = [
      {
        assertion = cfg.enable;
        message = "services.floe.client.gpu.enable: requires the client role; set services.floe.client.enable or remove this option";
      }
    ];
  };
}
