//! Files in the task directory: where a task finds them, and what it cannot reach through them. Needs root and cgroups.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

use crate::support::Fixture;
use floe_runtime::{Bind, Driver};

fn write(fixture: &Fixture, path: &str, content: &str) {
    let path = fixture.path(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

#[test]
fn command_in_the_task_dir_is_made_executable_unless_it_is_a_link() {
    for driver in [Driver::Exec, Driver::RawExec] {
        let fixture = Fixture::new("chmod");
        for (file, command) in [("web/local/a", "local/a"), ("web/local/b", "b"), ("web/c", "./c"), ("web/bin/d", "bin/d")] {
            write(&fixture, file, "#!/bin/sh\necho ran\n");
            assert!(fixture.run(&fixture.spec(driver, command, &[])).is_success(), "{command}: {}", fixture.stderr());
        }
        assert_eq!(fixture.stdout(), "ran\n".repeat(4));
        write(&fixture, "outside", "#!/bin/sh\n");
        symlink(fixture.path("outside"), fixture.path("web/local/soft")).unwrap();
        fixture.spawn_error(&fixture.spec(driver, "local/soft", &[]));
        fs::hard_link(fixture.path("outside"), fixture.path("web/local/hard")).unwrap();
        fixture.spawn_error(&fixture.spec(driver, "local/hard", &[]));
        assert_eq!(fixture.path("outside").metadata().unwrap().mode() & 0o111, 0);
    }
}

#[test]
fn an_exec_task_has_the_task_directory_in_its_root_and_sees_replaced_files() {
    let fixture = Fixture::new("taskdir");
    for file in ["my.conf", "conf/a", "etc/app.conf", "usr/share/app/b", "etc/hostname", "private/mark"] {
        write(&fixture, &format!("web/{file}"), &format!("{file} "));
    }
    let mut spec = fixture.exec(
        "cat my.conf conf/a /etc/app.conf /usr/share/app/b /etc/hostname /private/mark /run/task/private/mark
         for path in /conf/new /run/task/new /usr/share/new; do touch $path && printf '%s ' $path; done; echo ready
         until [ -e /local/go ]; do sleep 0.02; done; cat my.conf",
    );
    spec.user = Some("root".to_owned());
    let (handle, _process) = fixture.start(&spec);
    fixture.wait_for_output("ready");
    write(&fixture, "web/next", "replaced");
    fs::rename(fixture.path("web/next"), fixture.path("web/my.conf")).unwrap();
    write(&fixture, "web/local/go", "");
    fixture.finish(&handle);
    assert_eq!(fixture.stdout(), "my.conf conf/a etc/app.conf usr/share/app/b etc/hostname /conf/new ready\nreplaced");
}

#[test]
fn a_link_in_a_bind_source_does_not_lead_to_the_task_directory() {
    let fixture = Fixture::new("bindlink");
    write(&fixture, "web/conf/own", "");
    symlink("..", fixture.path("web/conf/up")).unwrap();
    symlink(".", fixture.path("web/here")).unwrap();
    let mut spec = fixture.exec("ls /in");
    let bind =
        |source: &str| Bind { source: source.into(), below: Some(fixture.path("web")), destination: "/in".into(), ..Bind::default() };
    spec.binds = vec![bind("conf/up")];
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "own\nup\n");
    spec.binds = vec![bind("here")];
    assert!(fixture.spawn_error(&spec).to_string().contains("must not be a symbolic link"));
}
