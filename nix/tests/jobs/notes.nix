# An app in the short form that has only packages.
{ pkgs, ... }:
{
  app = {
    name = "notes";
    package = pkgs.busybox;
    postgres = {
      version = 17;
      package = pkgs.postgresql_17;
    };
    web = {
      command = "httpd -f -p $PORT -h /files";
      port = 8000;
    };
    volumes.files = "/files";
  };
}
