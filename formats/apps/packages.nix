# The paths stand for packages, so that the jobs do not depend on a nixpkgs.
let
  package = name: { outPath = "/nix/store/00000000000000000000000000000000-${name}"; };
in
{
  app = {
    name = "notes";
    package = package "notes";
    postgres = {
      version = 17;
      package = package "postgresql";
      count = 3;
      archive = true;
    };
    migrate = [
      "notes"
      "migrate"
    ];
    web = {
      command = "notes serve";
      port = 8000;
    };
    volumes.files = "/files";
  };
}
