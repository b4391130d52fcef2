//! An app in the short form whose site and database are packages, with real Nix and PostgreSQL.

use super::{Workstation, assert_contains, nix_programs, node, stage_page, start_ingress, wait_page};
use crate::{
    databases::slow::build_images,
    volume_backups::fixtures::Repository,
    world::{eventually, world},
};
use std::fs;

/// nixpkgs' C library finds its locale by itself, and Debian's needs `LOCPATH`.
const APP: &str = r#"{ pkgs, ... }: {
  app = {
    name = "notes";
    package = [ pkgs.coreutils pkgs.postgresql ];
    env.TEXT = "first";
    postgres = { version = 17; package = pkgs.postgresql; settings.max_connections = 42; };
    migrate = ''psql -c "CREATE TABLE IF NOT EXISTS t (v text)" -c "INSERT INTO t VALUES ('$TEXT')" && echo $TEXT >>/files/index.html'';
    web = { command = "httpd -f -p $PORT -h /files"; port = 8000; check = "/"; hostnames = [ "app.internal" ]; };
    volumes.files = "/files";
  };
  job.db.group.db.task.db.env.LOCPATH = "${pkgs.postgresql}/usr/lib/locale";
}"#;

#[test]
fn an_app_of_packages_keeps_its_rows_and_files() {
    let nix = nix_programs();
    build_images(&["postgres17"]);
    world(|world| {
        let (_server, _caddy) = start_ingress(world, node(world, "n1", &nix).backs_up_to(&Repository::new(world)));
        let laptop = Workstation::new(world, &nix);
        fs::write(laptop.file("job.nix"), APP).unwrap();
        laptop.sh("floe context add prod ssh://root@n1.example.com; git init; git add .; floe deploy").ok();
        wait_page(world, "first");
        let sql = |flags: &str, query: &str| laptop.sh(&format!("floe exec {flags} -job web psql -Atc '{query}'")).ok();
        assert_eq!(sql("", "SHOW is_superuser; SHOW max_connections"), "off\n42\n");
        // The schedule may have begun a backup or a drill, as on the hour.
        for line in ["floe volume backup postgres17", "floe volume backup files", "floe volume drill postgres17"] {
            eventually(line, || Some(laptop.sh(line)).filter(|outcome| !outcome.stderr.contains("is busy with"))).ok();
        }

        laptop.edit("job.nix", "first", "second");
        assert_contains(&laptop.sh("floe deploy").ok(), "app.env.TEXT");
        wait_page(world, "first\nsecond\n");
        assert_eq!(sql("", "TABLE t"), "first\nsecond\n");

        // The database follows its variable, also through the restore of an earlier dump.
        laptop.sh("floe var set nomad/apps/notes DB_PASSWORD=other").ok();
        assert_eq!(sql("", "SELECT current_user"), "app\n");
        laptop.sh("floe volume restore -yes postgres17").ok();
        assert_eq!(sql("", "TABLE t"), "first\n");
        laptop.sh("floe deploy -stage copy -from notes").ok();
        assert_eq!(sql("-stage copy", "TABLE t"), "first\nsecond\n");
        assert_eq!(stage_page(&laptop, world, "copy", "app.internal"), "first\nsecond\n");
    });
}
