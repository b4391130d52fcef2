//! What a site tolerates, and the causes that its problems name.

use super::*;

#[test]
fn errors_and_slow_pages_are_notified_when_they_last() {
    for (status, seconds, share, summary) in [
        (500, 0, 14, "Over 5% of the requests to shop.test fail"),
        (0, 9, 14, "Over 5% of the requests to shop.test time out"),
        (200, 8, 100, "Most requests to shop.test take over 5s"),
    ] {
        let mut shop = Shop::new();
        shop.failure = LoggedRequest { status, latency: Nanos::from_secs(seconds), ..Default::default() };
        assert_eq!([shop.serve(200, &[(0, 3)]), shop.serve(80, &[(0, share)]), shop.serve(200, &[(0, 0)])].concat(), NONE);
        assert_eq!(shop.serve(220, &[(0, share)]), [format!("Warning: {summary}")]);
        assert_eq!(shop.serve(100, &[(0, 0)]), [format!("Resolved: {summary}")]);
    }
}

#[test]
fn the_end_of_a_long_outage_is_no_new_problem() {
    let mut shop = Shop::new();
    shop.failure.latency = Nanos::from_secs(9);
    assert_eq!(shop.serve(300, &[(0, 100)]).len(), 1);
    assert_eq!(shop.serve(200, &[(0, 0)]), ["Resolved: Most requests to shop.test fail"]);
    assert_eq!(shop.cluster.world.state.ended_problems().count(), 1);
}

#[test]
fn a_site_states_what_it_tolerates() {
    for (percent, limit, status, share, messages) in [(40, 0, 500, 30, 0), (1, 0, 500, 3, 1), (5, 0, 200, 100, 0), (5, 1, 200, 100, 1)] {
        let mut shop = Shop::new();
        let mut job = with_new_env(&public_shop(), "first");
        let block = job.task_groups[0].services[0].ingress.get_or_insert_default();
        block.tolerated_error_rate = Some(percent);
        block.tolerated_latency = Some(Nanos::from_secs(limit));
        shop.cluster.submit(&job);
        shop.cluster.report_all("web", None);
        shop.serve(20, &[(1, 0)]);
        shop.failure = LoggedRequest { status, latency: Nanos::from_secs(if limit == 0 { 8 } else { 2 }), ..Default::default() };
        assert_eq!(shop.serve(240, &[(1, share)]).len(), messages, "{percent} {limit}");
    }
}

#[test]
fn a_version_that_refuses_every_page_fails() {
    for (before, during, expected) in [
        (&[(0, 10)][..], 100, "gave status 4xx or failed for 100 of 100 requests, against 600 of 6000 before - rolling back"),
        (&[(0, 60)], 70, "successfully - 0 of 1600 requests failed, and 1120 got status 4xx"),
        (&[], 100, "successfully - 0 of 1600 requests failed, and 1600 got status 4xx"),
    ] {
        let mut shop = Shop::new();
        shop.failure.status = 400;
        shop.serve(60, before);
        shop.deploy("second");
        shop.serve(20, &[(1, during)]);
        assert!(shop.deployment(1).contains(expected), "{}", shop.deployment(1));
    }
}

#[test]
fn a_failing_site_names_its_dependency() {
    for (is_down, expected) in [(true, "Check job \"db\" first.\n  $ floe job status db"), (false, "at most a TCP check: db.")] {
        let mut shop = Shop::new();
        shop.cluster.submit(&job("db", JobType::Service, 1));
        shop.cluster.report_all("db", None);
        let mut site = with_new_env(&public_shop(), "second");
        site.task_groups[0].depends_on.push(floe_model::dependency::Dependency { job: "db".to_owned(), ..Default::default() });
        shop.cluster.submit(&site);
        shop.cluster.report_all("web", None);
        shop.serve(30, &[(1, 0)]);
        if is_down {
            shop.cluster.world.run(Command::DeregisterJob { key: key("db"), purge: false, no_shutdown_delay: false });
        }
        shop.failure = LoggedRequest { latency: Nanos::from_secs(9), ..Default::default() };
        shop.serve(25, &[(1, 100)]);
        let text = shop.cluster.pass(30).remove(0).text;
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_run_ends_with_its_purged_parent() {
    for purge in [false, true] {
        let mut cluster = Cluster::new(1);
        let periodic = Some(PeriodicConfig { specs: vec!["0 0 1 1 *".to_owned()], ..PeriodicConfig::default() });
        cluster.submit(&Job { periodic, ..job("report", JobType::Batch, 1) });
        cluster.world.run(Command::LaunchChild(Box::new(LaunchChild { parent: key("report"), cause: LaunchCause::Force })));
        cluster.pass(1);
        cluster.world.run(Command::DeregisterJob { key: key("report"), purge, no_shutdown_delay: false });
        cluster.pass(1);
        assert_eq!(cluster.world.state.allocs().map(|alloc| alloc.is_terminal()).collect::<Vec<_>>(), [purge]);
    }
}

#[test]
fn a_named_apps_group_at_zero_is_notified() {
    use floe_state::{
        apps::{App, AppChange},
        scaling::ScaleJob,
    };
    let mut cluster = Cluster::with_shop(1, 1);
    let request = ScaleJob {
        key: key("web"),
        group: "g".to_owned(),
        count: Some(0),
        message: String::new(),
        error: false,
        meta: [].into(),
        enforce_index: None,
    };
    cluster.world.run(Command::ScaleJob(Box::new(request)));
    assert_eq!(cluster.titles(1_000), NONE);
    let app = App { namespace: "default".into(), name: "default".to_owned(), ..App::default() };
    cluster.world.run(Command::App(Box::new(AppChange::Create(app))));
    assert_eq!(cluster.titles(800), NONE);
    assert_eq!(cluster.titles(200), ["Warning: Group g of job web was scaled to 0"]);
}

#[test]
fn a_named_apps_uploads_on_two_nodes_are_a_problem() {
    use floe_state::apps::{App, AppChange};
    for (nodes, expected) in [(1, &[][..]), (2, &["volume-split"])] {
        let mut cluster = Cluster::new(0);
        for number in 1..=nodes {
            let mut node = crate::volumes::operations::data_node(number);
            node.attributes.insert(SERVICE_HEALTH.to_owned(), "1".to_owned());
            cluster.world.add_node(node);
        }
        cluster.world.run(Command::App(Box::new(AppChange::Create(App { namespace: "default".into(), ..App::default() }))));
        let mut site = public_shop();
        site.task_groups[0].count = Some(2);
        let task = &mut site.task_groups[0].tasks[0];
        task.driver = "docker".to_owned();
        task.config.insert("mount".to_owned(), [("source", "uploads"), ("target", "/u")].into_iter().collect());
        cluster.submit(&site);
        cluster.report_all("web", None);
        cluster.pass(5);
        assert_eq!(cluster.kinds(), expected);
    }
}
