//! Lists: filters, pages, prefixes, namespaces.

use crate::world::{World, escape};

/// Each list route: path, identifying field, minimum row count in [`World::populated`], a filter, and the number of rows that match it.
const LISTS: &[(&str, &str, usize, &str, usize)] = &[
    ("/v1/jobs", "ID", 2, "Status == running and Type != batch", 1),
    ("/v1/jobs?namespace=*", "Namespace", 3, "ID == web", 2),
    ("/v1/jobs?meta=true", "ID", 2, "Meta[\"a.b\"] == dotted", 1),
    ("/v1/jobs", "ID", 2, "JobSummary.Summary.g.Running == 2", 1),
    ("/v1/job/web/allocations", "ID", 2, "ClientStatus == running and \"n1\" in NodeID", 1),
    ("/v1/job/web/evaluations", "ID", 1, "TriggeredBy == \"job-register\"", 1),
    ("/v1/job/web/deployments", "ID", 1, "Status != running and Status != successful", 0),
    ("/v1/job/web/services", "ID", 2, "Tags contains blue", 2),
    ("/v1/allocations", "ID", 3, "JobID matches `^batch/`", 1),
    ("/v1/allocations?namespace=*", "ID", 4, "TaskStates.task.State == running", 4),
    ("/v1/allocations?resources=true", "ID", 3, "AllocatedResources.Tasks.task is not empty", 3),
    ("/v1/evaluations?namespace=*", "ID", 3, "JobID == web", 2),
    ("/v1/deployments?namespace=*", "ID", 2, "Namespace == other", 1),
    ("/v1/nodes", "ID", 2, "Drivers.exec.Healthy == true and Name == `node-n2`", 1),
    ("/v1/nodes?os=true", "ID", 2, "Attributes[\"os.name\"] == nixos", 2),
    ("/v1/node/n1/allocations", "ID", 1, "any Job.TaskGroups as g { g.Count == 2 }", 1),
    ("/v1/services", "Namespace", 1, "any Services as s { s.ServiceName == www }", 1),
    ("/v1/service/www", "ID", 2, "Tags contains \"traefik.enable=true\"", 2),
    ("/v1/service/www", "ID", 2, "Tags not contains \"traefik.enable=true\"", 0),
    ("/v1/service/www?namespace=*", "ID", 2, "Port == 8080", 2),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_list_is_filtered() {
    let world = World::populated().await;
    // Finishing deployments create more evaluations, so wait until the lists are stable.
    world.wait("/v1/deployments?namespace=*", |d| d.as_array().unwrap().iter().all(|d| d["Status"] == "successful")).await;
    for (path, field, min_rows, filter, matching) in LISTS {
        let separator = if path.contains('?') { '&' } else { '?' };
        let unfiltered = world.get(path).await.column(field);
        assert!(unfiltered.len() >= *min_rows, "{path}: {unfiltered:?}");
        let kept = world.get(&format!("{path}{separator}filter={}", escape(filter))).await.column(field);
        assert_eq!(kept.len(), *matching, "{path} where {filter}: {kept:?}");
        assert!(kept.iter().all(|id| unfiltered.contains(id)));
        let rest = world.get(&format!("{path}{separator}filter={}", escape(&format!("not ({filter})")))).await.column(field);
        assert_eq!(kept.len() + rest.len(), unfiltered.len(), "{path} where not {filter}");
    }
    world.stop().await;
}

#[tokio::test]
async fn every_list_is_paginated() {
    let world = World::populated().await;
    world.wait("/v1/deployments?namespace=*", |d| d.as_array().unwrap().iter().all(|d| d["Status"] == "successful")).await;
    for (path, field, ..) in LISTS {
        let separator = if path.contains('?') { '&' } else { '?' };
        for reverse in ["", "&reverse=true"] {
            let unpaged = world.get(&format!("{path}{separator}{reverse}")).await.ok();
            let (mut pages, mut token) = (Vec::new(), String::new());
            loop {
                let page = world.get(&format!("{path}{separator}per_page=1{reverse}&next_token={}", escape(&token))).await;
                assert_eq!(page.column(field).len(), 1, "{path}");
                pages.extend(page.ok().as_array().unwrap().clone());
                match page.header("x-nomad-nexttoken") {
                    Some(next) => token = next.to_owned(),
                    None => break,
                }
            }
            assert_eq!(serde_json::Value::from(pages), unpaged, "{path}{reverse}");
        }
    }
    world.stop().await;
}

#[tokio::test]
async fn invalid_filter_is_rejected_with_its_position() {
    let world = World::populated().await;
    let with_filter = |path: &str, filter: &str| format!("{path}?filter={}", escape(filter));
    world
        .get(&with_filter("/v1/jobs", "Status = running"))
        .await
        .fails(400, "filter: unexpected \"=\": equality is == at character 8\n  Status = running\n         ^");
    world.get(&with_filter("/v1/jobs", "Statsu == running")).await.fails(
        400,
        "filter: no object of this list has a field \"Statsu\" (did you mean Status?) at character 1\n  Statsu == running\n  ^",
    );
    // A syntax error is rejected even if the list is empty, but an unknown field is not.
    world.get(&with_filter("/v1/service/none", "((")).await.fails_with(400, "expected a field");
    assert!(world.get(&with_filter("/v1/service/none", "Whatever == 1")).await.column("ID").is_empty());
    // A blocking query must reject an invalid filter before it blocks.
    world.get(&format!("{}&index=1000000&wait=5m", with_filter("/v1/jobs", "Status"))).await.fails_with(400, "expected an operator");
    for path in ["/v1/job/web", "/v1/job/web/summary", "/v1/job/web/deployment", "/v1/node/n1", "/v1/agent/self", "/v1/status/peers"] {
        let message = format!("query parameter filter: GET {path} does not return a filterable list");
        world.get(&with_filter(path, "ID == x")).await.fails(400, &message);
        assert_eq!(world.get(&with_filter(path, "")).await.status, 200, "{path}: an empty filter is ignored");
    }
    world.stop().await;
}

#[tokio::test]
async fn filters_work_with_pagination() {
    let world = World::populated().await;
    let all = world.get(&format!("/v1/allocations?namespace=*&filter={}", escape("JobID == web"))).await.column("ID");
    assert_eq!(all.len(), 3);
    for per_page in 1..5_usize {
        let (mut found, mut token) = (Vec::new(), String::new());
        loop {
            let query = format!("namespace=*&per_page={per_page}&next_token={token}&filter={}", escape("JobID == web"));
            let page = world.get(&format!("/v1/allocations?{query}")).await;
            let rows = page.column("ID");
            assert!(rows.len() == per_page || page.header("x-nomad-nexttoken").is_none());
            found.extend(rows);
            match page.header("x-nomad-nexttoken") {
                Some(next) => token = next.to_owned(),
                None => break,
            }
        }
        assert_eq!(found, all, "pages of {per_page}");
    }
    world.get("/v1/allocations?next_token=nonsense").await.fails_with(400, "invalid next_token \"nonsense\"");
    world.get("/v1/allocations?per_page=-1").await.fails_with(400, "invalid query parameter per_page");
    world.stop().await;
}

#[tokio::test]
async fn lists_use_nomads_sort_order() {
    let world = World::populated().await;
    let created =
        |list: &serde_json::Value| list.as_array().unwrap().iter().map(|r| r["CreateIndex"].as_u64().unwrap()).collect::<Vec<_>>();
    for path in ["/v1/allocations", "/v1/evaluations", "/v1/deployments"] {
        let (ascending, descending) =
            (world.get(&format!("{path}?namespace=*")).await.ok(), world.get(&format!("{path}?namespace=*&reverse=true")).await.ok());
        assert!(created(&ascending).is_sorted(), "{path}: the oldest first");
        let mut reversed = descending.as_array().unwrap().clone();
        reversed.reverse();
        assert_eq!(ascending, serde_json::Value::from(reversed), "{path}");
    }
    assert_eq!(world.get("/v1/jobs?namespace=*").await.column("Namespace"), ["default", "default", "other"]);
    assert_eq!(world.get("/v1/jobs?namespace=*&reverse=1").await.column("ID"), ["web", "web", "batch/one"]);
    world.stop().await;
}

#[tokio::test]
async fn prefixes_and_namespaces_narrow_lists() {
    let world = World::populated().await;
    assert_eq!(world.get("/v1/jobs?prefix=ba").await.column("ID"), ["batch/one"]);
    assert_eq!(world.get("/v1/jobs?namespace=other").await.column("ID"), ["web"]);
    assert!(world.get("/v1/jobs?namespace=none").await.column("ID").is_empty());
    assert_eq!(world.get("/v1/nodes?prefix=n2").await.column("ID"), ["n2"]);
    let alloc = world.get("/v1/allocations").await.column("ID").remove(0);
    assert_eq!(world.get(&format!("/v1/allocations?prefix={}", &alloc[..8])).await.column("ID"), [alloc]);
    assert_eq!(world.get("/v1/evaluations?job=batch/one").await.column("JobID"), ["batch/one"]);
    assert!(world.get("/v1/evaluations?status=blocked").await.column("ID").is_empty());
    assert!(
        world
            .get("/v1/allocations?task_states=false")
            .await
            .ok()
            .as_array()
            .unwrap()
            .iter()
            .all(|a| a["TaskStates"] == serde_json::json!({}))
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_list_is_streamed_from_one_version_of_the_state() {
    use floe_model::{EvalStatus, Evaluation};
    use std::io::Read;
    let world = World::new().await;
    let add = async |ids: std::ops::Range<u32>| {
        let eval = |id| Evaluation {
            id: format!("{id:04}").into(),
            namespace: "default".into(),
            status: EvalStatus::Complete,
            ..Default::default()
        };
        world.server.propose(floe_state::Command::UpdateEvals { evals: ids.map(eval).collect() }).await.unwrap();
    };
    add(1_000..2_000).await;
    add(0..1_000).await;
    let oldest_first: Vec<_> = (1_000..2_000).chain(0..1_000).map(|id| format!("{id:04}")).collect();
    let plain = world.get("/v1/evaluations").await;
    assert_eq!((plain.column("ID"), plain.header("content-length")), (oldest_first.clone(), None));
    assert_eq!(world.get("/v1/evaluations?pretty").await.text(), format!("{:#}\n", plain.json()));
    assert_eq!(world.get("/v1/evaluations?filter=Status==complete").await.body, plain.body);
    world.get("/v1/evaluations?filter=Statsu!=failed").await.fails_with(400, "did you mean Status?");
    assert_eq!(world.get("/v1/evaluations?prefix=01").await.column("ID"), oldest_first[1_100..1_200]);
    let page = world.get("/v1/evaluations?per_page=1500").await;
    let rest = world.get(&format!("/v1/evaluations?next_token={}", page.header("x-nomad-nexttoken").unwrap())).await;
    assert_eq!([page.column("ID"), rest.column("ID")].concat(), oldest_first);

    let request = axum::http::Request::get("/v1/evaluations").header("accept-encoding", "gzip").body(axum::body::Body::empty()).unwrap();
    let unread = tower::ServiceExt::oneshot(world.router.clone(), request).await.unwrap();
    add(2_000..2_001).await;
    let (compressed, mut json) = (axum::body::to_bytes(unread.into_body(), usize::MAX).await.unwrap(), Vec::new());
    flate2::read::GzDecoder::new(&*compressed).read_to_end(&mut json).unwrap();
    assert_eq!(json, plain.body);
    world.stop().await;
}
