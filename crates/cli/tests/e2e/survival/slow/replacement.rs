//! `floe node replace` of a node that still serves visitors, and the commands that floe advises on the way.

use crate::{
    command::run,
    images::local_image,
    survival::machines::Machines,
    volume_backups::fixtures::assert_contains,
    world::{eventually, world},
};
use std::collections::BTreeSet;

const JOBS: &str = r#"let
  task = volume: { driver = "docker"; config = { image = "IMAGE"; init = true; volume_driver = "local"; volumes = [ "${volume}:/data" ];
    args = [ "echo started; [ -e /data/index.html ] || date +%N > /data/index.html; exec busybox httpd -f -p 8000 -h /data" ]; }; };
in {
  app = "shop";
  job.web = { update.min_healthy_time = "1s"; group.web = {
    network = { mode = "bridge"; port.http.to = 8000; };
    service = { name = "web"; port = "http"; hostnames = [ "shop.localhost" ]; };
    backup.schedule = "manual";
    task.web = task "pages";
  }; };
  job.queue = { update.min_healthy_time = "1s"; group.queue.task.queue = task "queue"; };
  job.cache = { update.min_healthy_time = "1s"; group.cache.task.cache = task "cache"; };
  job.notes = { update.min_healthy_time = "1s"; group.notes = { backup.schedule = "manual"; task.notes = task "notes"; }; };
}"#;

/// The commands with an argument from the cluster: those in backticks, and those that end a line.
fn advised(output: &str) -> BTreeSet<String> {
    let quoted = output.split('`').skip(1).step_by(2).filter(|text| text.starts_with("floe "));
    let is_command = |text: &&str| !text.contains(['`', ',']) && !text.ends_with('.');
    let last = output.lines().filter_map(|line| line.get(line.rfind("floe ")?..)).filter(is_command);
    quoted.chain(last).map(str::to_owned).collect()
}

#[test]
fn a_node_that_still_serves_is_replaced_forgotten_and_closed() {
    world(|world| {
        world.expect_errors(&[""]);
        let machines = Machines::start(world, None);
        let sh = |line: &str| machines.sh(0, "", line);
        world.file("shop/jobs.nix", JOBS.replace("IMAGE", &local_image(world)));
        let set = |flag| format!("for node in n1 n2; do floe node eligibility {flag} $node; done");
        machines.sh(0, "shop", &format!("{}; floe deploy; floe volume backup pages notes; {}", set("-disable"), set("-enable"))).ok();
        let visit = |index: usize| {
            let to = format!("::{}:", machines.all[index].host.ip());
            let arguments = ["--silent", "--fail", "--insecure", "--max-time", "5", "--connect-to", &to, "https://shop.localhost/"];
            machines.all[index].host.run(|| run(world.program("curl", &arguments)))
        };
        let page = eventually("the site responds", || Some(visit(2).stdout).filter(|page| !page.is_empty()));
        eventually("the request is logged", || sh("floe logs -namespace shop -requests web").stdout.contains("n3").then_some(()));

        // Only the agents' port is cut, so that its ingress still responds to the CLI's machine.
        let port = machines.all[2].agent.rpc().rsplit_once(':').unwrap().1.to_owned();
        let rules = "nft add table inet rpc; nft add chain inet rpc i '{ type filter hook input priority 0; }'";
        let cut = format!(
            "nft add rule inet rpc i iifname up0 tcp dport {port} drop; nft add rule inet rpc i iifname up0 tcp sport 4647-4660 drop"
        );
        machines.sh(2, "", &format!("{rules}; {cut}")).ok();
        let has_all = |text: &String| ["Node n3 is", "\"web\"", "\"queue\"", "\"notes\""].iter().all(|part| text.contains(part));
        let problems = eventually("the problems are open", || Some(sh("floe problems -verbose").stdout).filter(has_all));
        // Each job's data goes another way, so the commands that decide about data run for one job each.
        let (changes, mut commands): (Vec<_>, Vec<_>) = advised(&problems)
            .into_iter()
            .partition(|command| ["claim delete", "volume restore", "node replace"].iter().any(|verb| command.contains(verb)));
        for (job, verb) in [("notes", "volume restore"), ("queue", "claim delete")] {
            let status = sh(&format!("floe job status -namespace shop {job}")).ok();
            let own = advised(&status).into_iter().find(|command| command.contains(verb) && changes.contains(command));
            commands.push(own.unwrap_or_else(|| panic!("{status}{problems}")));
        }
        assert!(commands.len() >= 5, "{problems}");
        for command in commands {
            // On a terminal, a restore would ask.
            let outcome = sh(&command.replace("volume restore", "volume restore -yes"));
            assert!(!outcome.stderr.contains("Error") && !outcome.stdout.is_empty(), "{command}: {outcome:#?}");
        }

        let replace = changes.iter().find(|command| command.contains("node replace -with")).unwrap_or_else(|| panic!("{problems}"));
        sh(&format!("{replace} -yes -start-empty"))
            .fails(1, &["nothing was changed", "node n3 still serves visitors at", "-while-serving"]);
        let first = sh(&format!("{replace} -yes -while-serving"));
        assert_contains(&first.stderr, &["node n3 still serves visitors at", "shop/cache: it has no backup"]);
        assert_contains(&first.stdout, &["Restored backup"]);
        assert_eq!((first.code, first.stdout.contains("volume delete")), (Some(1), false));
        assert_contains(&sh(&format!("{replace} -yes -while-serving -start-empty")).ok(), &["Node n1 has replaced node n3"]);
        eventually("the site has its data", || (visit(0).stdout == page).then_some(()));
        let volumes = sh("floe volume status -namespace shop").ok();
        assert!(volumes.contains("pages") && !volumes.contains("n3"), "{volumes}");
        let logs = sh("floe logs -all -namespace shop web");
        assert_eq!((logs.code, logs.stdout.contains("started"), logs.stderr.lines().count()), (Some(0), true, 1), "{logs:#?}");

        machines.sh(2, "", "nft delete table inet rpc").ok();
        let refused = Some(7);
        eventually("the revoked node closes its ingress", || (visit(2).code == refused).then_some(()));
        let all = machines.all[0].agent.api().get("/v1/job/web/allocations?namespace=shop");
        let old = crate::api::id(all.as_array().unwrap().iter().find(|alloc| alloc["NodeName"] == "n3").unwrap());
        let read = || sh(&format!("floe logs -namespace shop {old}")).stdout.contains("started").then_some(());
        eventually("the logs of a revoked node that runs can be read", read);

        // The repaired machine rejoins with its old files, and takes the data back.
        machines.power_off(2, &[]);
        machines.rejoin(2);
        sh("floe volume backup -namespace shop pages").ok();
        let copies = sh("floe volume status -namespace shop").ok();
        assert!(copies.lines().any(|line| ["pages", "n3", "moved"].iter().all(|word| line.contains(word))), "{copies}");
        sh("floe volume delete -namespace shop -force -node n3 pages; floe volume move -namespace shop pages n3").ok();
        eventually("the site has its data", || (visit(2).stdout == page).then_some(()));

        // It dies again while its former node is still listed. The advice avoids n1, which has a stale copy now.
        sh("floe volume backup -namespace shop pages").ok();
        machines.power_off(2, &[]);
        let replace = "floe node replace -with n2 n3";
        eventually("the advice names a clean node", || sh("floe problems").stdout.contains(replace).then_some(()));
        sh("floe volume restore -detach -yes -namespace shop -to-node n2 pages").ok();
        sh(&format!("{replace} -yes")).ok();
        eventually("the site has its data", || (visit(1).stdout == page).then_some(()));
    });
}
