//! Search and job statuses.

use crate::world::World;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_prefixes_and_parts_of_names() {
    let world = World::populated().await;
    let search = async |path: &str, context: &str, text: &str| {
        world.put(&format!("/v1/search{path}"), &json!({"Context": context, "Prefix": text, "Text": text})).await
    };
    assert_eq!(search("", "jobs", "").await.ok()["Matches"], json!({"jobs": ["batch/one", "web"]}));
    assert_eq!(search("?namespace=other", "jobs", "").await.ok()["Matches"], json!({"jobs": ["web"]}));
    assert_eq!(search("/fuzzy", "all", "WW").await.ok()["Matches"], json!({"services": [{"ID": "www", "Scope": ["default", "web", "g"]}]}));
    assert_eq!(
        search("/fuzzy?namespace=*", "jobs", "eb").await.ok()["Matches"]["jobs"][1],
        json!({"ID": "web", "Scope": ["other", "web"]})
    );
    search("/fuzzy", "all", "w").await.fails_with(400, "at least 2");
    search("", "job", "").await.fails_with(400, "one of jobs, ");
    for count in 1..=101 {
        world.add_node(&format!("xy{count}")).await;
        for (path, limit) in [("", 20), ("/fuzzy", 100)] {
            let found = search(path, "nodes", "xy").await.ok();
            assert_eq!(found["Matches"]["nodes"].as_array().unwrap().len(), count.min(limit));
            assert_eq!(found["Truncations"]["nodes"], count > limit);
        }
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn statuses_list_all_jobs_or_the_named_ones() {
    let world = World::populated().await;
    let web = &world.get("/v1/jobs/statuses?filter=ID==web").await.ok()[0];
    assert!(
        web["GroupCountSum"] == 2 && web["Allocs"][1]["ClientStatus"] == "running" && web["LatestDeployment"]["JobVersion"] == 0,
        "{web}"
    );
    let page = world.get("/v1/jobs/statuses?per_page=1").await;
    assert!(page.column("ID").len() == 1 && page.header("x-nomad-nexttoken").is_some());
    let named = json!({"Jobs": [{"ID": "web", "Namespace": "other"}, {"ID": "missing"}]});
    assert_eq!(world.put("/v1/jobs/statuses", &named).await.column("Namespace"), ["other"]);
    world.put("/v1/jobs/statuses", &json!({})).await.fails_with(400, "no jobs");
    world.stop().await;
}
