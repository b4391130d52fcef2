//! A real PostgreSQL as PID 1, which takes any killed child for a crashed backend, does not notice how the commands in its task end.

mod slow {
    use crate::{
        api::id,
        command::{FLOE, Running, run},
        databases::slow::prepare_images,
        images::job as container,
        volume_backups::fixtures::Repository,
        world::{eventually, world},
    };
    use nix::sys::signal::Signal;
    use serde_json::json;

    const IMAGES: &str = "/var/cache/floe-stack";
    /// A shell with a child that is connected to the database.
    const SLOW: &str = "echo started; psql -U postgres -c 'SELECT pg_sleep(600)'; echo late";

    #[test]
    fn postgres_survives_every_end_of_a_command() {
        prepare_images();
        world(|world| {
            let node = world.agent("n1").backs_up_to(&Repository::new(world)).set(|c| c["client"]["images"]["sources"] = json!([IMAGES]));
            // With FLOE_OLDER_BUILD, the task is one that the older build has started.
            let agent = node.older_build().start();
            let job = container("db", "")
                .task(|t| {
                    let image = format!("docker-archive:{IMAGES}/db-postgres15.tar");
                    t["Config"] = json!({ "image": image, "volume_driver": "local", "volumes": ["db:/var/lib/postgresql/data"] });
                    t["Env"] = json!({ "POSTGRES_PASSWORD": "secret" });
                    t["Resources"]["MemoryMB"] = json!(256);
                })
                .group(|g| {
                    g["Backup"] =
                        json!({ "Schedule": "manual", "Dump": ["sh", "-c", SLOW], "Load": ["true"], "Timeout": 4_000_000_000_u64 })
                });
            let alloc = id(&agent.api().run(&job).remove(0));
            let sql = |text: &str| {
                world.floe(&["alloc", "exec", &alloc, "env", "PGPASSWORD=secret", "psql", "-h127.0.0.1", "-Upostgres", "-Atc", text])
            };
            eventually("the database responds", || (sql("CREATE UNLOGGED TABLE cart AS SELECT 1").code == Some(0)).then_some(()));
            let pid = agent.task_pid(&alloc, "t");
            assert_eq!(world.floe(&["alloc", "exec", &alloc, "cat", "/proc/1/comm"]).ok(), "postgres\n");
            agent.terminate();
            agent.upgrade();
            agent.start();

            let clients = || world.floe(&["alloc", "exec", &alloc, "sh", "-c", "grep -lx psql /proc/*/comm"]).stdout.lines().count();
            let wait_for_client = || eventually("the command's child runs", || (clients() > 0).then_some(()));
            let assert_unharmed = |case: &str| {
                eventually("the task can be entered", || (world.floe(&["alloc", "exec", &alloc, "true"]).code == Some(0)).then_some(()));
                eventually("the command's child is gone", || (clients() == 0).then_some(()));
                // Crash recovery empties an unlogged table.
                assert_eq!(sql("TABLE cart").ok(), "1\n", "{case}");
                let log = agent.api().logs(&alloc, "t", "stderr");
                assert!(!log.contains("terminated by signal") && !log.contains("reinitializing"), "{case}: {log}");
            };
            let session = || {
                let running = Running::start(world.command(&["alloc", "exec", &alloc, "sh", "-c", SLOW]));
                wait_for_client();
                running
            };

            let endless = "psql -U postgres -c 'COPY (SELECT generate_series(1, 50000000)) TO STDOUT'; echo late";
            run(world.program("sh", &["-c", "\"$0\" alloc exec \"$1\" sh -c \"$2\" | head -1", FLOE, &alloc, endless])).ok();
            assert_unharmed("a closed pipe");
            world.floe(&["alloc", "exec", &alloc, "sh", "-c", "sleep 600 & sleep 600 &"]).ok();
            assert_unharmed("children that stay");
            for signal in [Signal::SIGINT, Signal::SIGKILL] {
                let running = session();
                running.signal(signal);
                running.wait();
                assert_unharmed(&format!("the CLI gets {signal}"));
            }
            world.floe(&["volume", "backup", "db"]).fails(1, &["timeout"]);
            assert_unharmed("a dump times out");
            let backup = world.floe(&["volume", "backup", "-detach", "-json", "db"]).json();
            wait_for_client();
            world.floe(&["volume", "operation", "cancel", &id(&backup)]).ok();
            assert_unharmed("a dump is cancelled");
            for signal in [Signal::SIGTERM, Signal::SIGKILL] {
                let _running = session();
                agent.signal(signal);
                agent.wait();
                agent.start();
                assert_unharmed(&format!("the agent gets {signal}"));
            }
            assert_eq!(agent.task_pid(&alloc, "t"), pid);
        });
    }
}
