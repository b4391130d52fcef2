//! The client's local database.

use floe_model::alloc::AllocUpdate;
use floe_model::{AllocClientStatus, AllocId, Allocation, Job};
use floe_store::{
    DataDir, LocalError, LocalState,
    fake_disk::{Disk, Fault, SeededRng},
    local::NodeIdentity,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Handle {
    pid: u32,
}

fn alloc(id: &str) -> Allocation {
    let job = Job { id: "web".into(), ..Job::default() };
    Allocation { id: id.into(), job: Some(Arc::new(job)), ..Allocation::default() }
}

fn put_alloc_state(local: &LocalState, id: &str, pid: u32) -> Result<(), LocalError> {
    local.transaction(|t| {
        t.put_allocation(&alloc(id))?;
        t.put_task_handle(&id.into(), "main", &Handle { pid })?;
        t.put_task_handle(&id.into(), "side", &Handle { pid: pid + 1 })?;
        t.put_network(&id.into(), &format!("10.0.0.{pid}"))?;
        t.put_status(&AllocUpdate { id: id.into(), client_status: AllocClientStatus::Running, ..AllocUpdate::default() })
    })
}

#[test]
fn state_persists_across_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    let local = LocalState::open(&data_dir).unwrap();
    assert_eq!(local.identity().unwrap(), None);
    let identity = NodeIdentity { node_id: "n1".into(), secret: "hush".to_owned() };
    local.transaction(|t| t.put_identity(&identity)).unwrap();
    put_alloc_state(&local, "a", 1).unwrap();
    put_alloc_state(&local, "b", 5).unwrap();
    drop(local);
    let local = LocalState::open(&data_dir).unwrap();
    assert_eq!(local.identity().unwrap(), Some(identity));
    assert_eq!(local.allocations().unwrap(), [alloc("a"), alloc("b")]);
    assert_eq!(local.allocation(&"b".into()).unwrap(), Some(alloc("b")));
    let handles = local.task_handles::<Handle>(&"b".into()).unwrap();
    assert_eq!(handles, [("main".to_owned(), Handle { pid: 5 }), ("side".to_owned(), Handle { pid: 6 })].into());
    assert_eq!(local.network::<String>(&"a".into()).unwrap().as_deref(), Some("10.0.0.1"));
    assert_eq!(local.networks::<String>().unwrap().len(), 2);
    assert_eq!(local.statuses().unwrap()[&AllocId::from("a")].client_status, AllocClientStatus::Running);
}

#[test]
fn missing_tables_are_added_to_older_database() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    let local = LocalState::open(&data_dir).unwrap();
    put_alloc_state(&local, "a", 1).unwrap();
    drop(local);
    let remove = |table: &'static str| {
        let database = redb::Database::open(dir.path().join("client/state.redb")).unwrap();
        let txn = database.begin_write().unwrap();
        assert!(txn.delete_table(redb::TableDefinition::<(&str, &str), &[u8]>::new(table)).unwrap());
        txn.commit().unwrap();
    };
    remove("rendered");
    let local = LocalState::open(&data_dir).unwrap();
    assert_eq!(local.allocations().unwrap(), [alloc("a")]);
    local.transaction(|t| t.put_rendered(&"a".into(), "main", &"digest")).unwrap();
    drop(local);
    let local = LocalState::open(&data_dir).unwrap();
    assert_eq!(local.rendered::<String>(&"a".into()).unwrap(), [("main".to_owned(), "digest".to_owned())].into());
    local.transaction(|t| t.remove_allocation(&"a".into())).unwrap();
    assert!(local.rendered::<String>(&"a".into()).unwrap().is_empty());
    drop(local);
    // A missing table that every build creates means corruption.
    remove("statuses");
    assert!(matches!(LocalState::open(&data_dir), Err(LocalError::Corrupt { .. })));
}

#[test]
fn remove_allocation_removes_exactly_its_rows() {
    let local = LocalState::open_on(Disk::new(Fault::None)).unwrap();
    for id in ["a", "a\0", "aa", "b"] {
        put_alloc_state(&local, id, 1).unwrap();
    }
    local.transaction(|t| t.remove_allocation(&"a".into())).unwrap();
    let remaining: Vec<String> = local.allocations().unwrap().into_iter().map(|a| a.id.as_str().to_owned()).collect();
    assert_eq!(remaining, ["a\0", "aa", "b"]);
    assert!(local.task_handles::<Handle>(&"a".into()).unwrap().is_empty());
    assert_eq!(local.network::<String>(&"a".into()).unwrap(), None);
    assert_eq!((local.statuses().unwrap().len(), local.networks::<String>().unwrap().len()), (3, 3));
    assert_eq!(local.task_handles::<Handle>(&"aa".into()).unwrap().len(), 2);
    local.transaction(|t| t.remove_network(&"b".into())).unwrap();
    assert_eq!(local.network::<String>(&"b".into()).unwrap(), None);
}

#[test]
fn failed_transaction_rolls_back() {
    #[derive(Debug, thiserror::Error)]
    enum TestError {
        #[error("no")]
        No,
        #[error(transparent)]
        Local(#[from] LocalError),
    }
    let local = LocalState::open_on(Disk::new(Fault::None)).unwrap();
    put_alloc_state(&local, "a", 1).unwrap();
    let result: Result<(), TestError> = local.transaction(|t| {
        t.remove_allocation(&"a".into())?;
        t.put_allocation(&alloc("b"))?;
        Err(TestError::No)
    });
    assert!(matches!(result, Err(TestError::No)));
    assert_eq!(local.allocations().unwrap(), [alloc("a")]);
}

#[test]
fn decode_error_names_the_record() {
    let local = LocalState::open_on(Disk::new(Fault::None)).unwrap();
    put_alloc_state(&local, "a", 1).unwrap();
    let error = local.task_handles::<String>(&"a".into()).unwrap_err();
    assert!(matches!(error, LocalError::Decode { table: "task-handles", .. }), "{error:?}");
    assert!(error.to_string().contains("a/main"), "{error}");
}

#[test]
fn the_secret_is_never_printed() {
    let identity = NodeIdentity { node_id: "n1".into(), secret: "hush".to_owned() };
    assert!(!format!("{identity:?}").contains("hush"));
}

#[test]
fn second_open_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    let local = LocalState::open(&data_dir).unwrap();
    assert!(matches!(LocalState::open(&data_dir), Err(LocalError::InUse { .. })));
    drop(local);
    LocalState::open(&data_dir).unwrap();
}

#[test]
fn corruption_error_names_file_and_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    drop(LocalState::open(&data_dir).unwrap());
    let path = dir.path().join("client/state.redb");
    for content in [vec![0; 5000], b"rubbish".to_vec(), Vec::new()] {
        std::fs::write(&path, content).unwrap();
        let error = LocalState::open(&data_dir).unwrap_err();
        assert!(matches!(error, LocalError::Corrupt { .. }), "{error:?}");
        assert!(error.to_string().contains("client/state.redb") && error.to_string().contains("move it away"), "{error}");
    }
}

#[test]
fn corruption_is_detected_or_harmless() {
    let disk = Disk::new(Fault::None);
    let ids: Vec<String> = (0..20).map(|n| format!("alloc-{n:02}")).collect();
    {
        let local = LocalState::open_on(disk.clone()).unwrap();
        ids.iter().for_each(|id| put_alloc_state(&local, id, 1).unwrap());
    }
    let content = disk.content();
    let read_all = |local: &LocalState| -> Result<_, LocalError> {
        Ok((local.allocations()?, local.networks::<String>()?, local.statuses()?, local.task_handles::<Handle>(&ids[3].as_str().into())?))
    };
    let expected = read_all(&LocalState::open_on(Disk::with_content(content.clone(), Fault::None)).unwrap()).unwrap();
    assert_eq!(expected.0.len(), 20);
    let mut detected = 0;
    for seed in 0..400 {
        let mut rng = SeededRng::new(seed);
        let mut bad = content.clone();
        let start = usize::try_from(rng.below(bad.len() as u64)).unwrap();
        bad.iter_mut().skip(start).take(512).for_each(|b| *b = u8::try_from(rng.below(256)).unwrap());
        match LocalState::open_on(Disk::with_content(bad, Fault::None)).and_then(|local| read_all(&local)) {
            Ok(read) => assert_eq!(read, expected, "seed {seed}: damage at {start} was served"),
            Err(_) => detected += 1,
        }
    }
    assert!(detected > 10, "only {detected} were found");
}

#[test]
fn acknowledged_transactions_survive_any_power_cut() {
    let total = {
        let disk = Disk::new(Fault::None);
        run_transactions(&disk);
        disk.operations()
    };
    for cut in 0..total {
        let fault = if cut % 2 == 0 { Fault::PowerCut { at: cut } } else { Fault::SyncFails { at: cut } };
        let disk = Disk::new(fault);
        let acknowledged = run_transactions(&disk);
        let image = disk.after_crash(&mut SeededRng::new(cut));
        let opened = LocalState::open_on(Disk::with_content(image, Fault::None));
        let Ok(local) = opened else {
            assert_eq!(acknowledged, 0, "cut {cut}: {}", opened.unwrap_err());
            continue;
        };
        let count = local.allocations().unwrap().len();
        assert!(count >= acknowledged && count <= acknowledged + 1, "cut {cut}: {acknowledged} were acknowledged, {count} are there");
        assert_eq!(local.statuses().unwrap().len(), count, "cut {cut}: half a transaction");
    }
}

/// Runs eight transactions, and returns how many were acknowledged before the first failure. Asserts that all later ones fail too.
fn run_transactions(disk: &Disk) -> usize {
    let Ok(local) = LocalState::open_on(disk.clone()) else { return 0 };
    let results: Vec<bool> = (0..8).map(|n| put_alloc_state(&local, &format!("a{n}"), n).is_ok()).collect();
    let acknowledged = results.iter().take_while(|ok| **ok).count();
    assert!(results[acknowledged..].iter().all(|ok| !ok), "a transaction succeeded after one that failed: {results:?}");
    acknowledged
}
