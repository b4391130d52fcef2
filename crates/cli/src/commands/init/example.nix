# Try it on this machine with `floe up FILE`, or submit it with `floe job run FILE`.
{
  job.example.group.web = {
    count = 1;

    # A free port of the node is mapped to port 80 of the container.
    network = {
      mode = "bridge";
      port.http.to = 80;
    };

    task.nginx = {
      driver = "docker";
      config = {
        image = "nginx:alpine";
        ports = [ "http" ];
      };
      # In MiB.
      resources.memory = 128;
    };
  };
}
