//! Each kind of deprecated name is reachable under its released path.
#![allow(deprecated, reason = "these names are under test")]

use floe_model::{JobType, acl, container, declared, node, service, task};

#[test]
fn code_for_an_earlier_release_compiles_and_gets_the_same_results() {
    assert!(!acl::Rights::of([]).may_mount("data", true));
    assert!(matches!(declared::Owner::new(""), Err(declared::BadOwner { .. })));
    assert!(JobType::WORDS.contains(&"batch"));
    assert_eq!((node::FETCHES_FIRST, node::core_list(&[3]).as_str()), ("floe.fetches_first", "3"));
    assert_eq!(container::needs::JOURNALD, "driver.docker.journald");
    assert_eq!(service::needs::of_group(&floe_model::TaskGroup::default()).count(), 0);
    assert_eq!([false, true].map(|host_users| task::refused_capability("net_admin", host_users).is_some()), [true, false]);
}
