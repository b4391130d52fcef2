//! Tests of `service` and `services`.

use super::*;
use floe_model::service::CheckStatus::{self, Critical, Passing, Warning};

fn db(instances: &[(&str, CheckStatus, &str)]) -> Found {
    let one = |&(id, status, namespace): &(&str, CheckStatus, &str)| ServiceRegistration {
        id: id.to_owned(),
        namespace: namespace.into(),
        datacenter: format!("dc-{id}"),
        status: Some(status),
        port: 5432,
        tags: vec![format!("tag.{id}")],
        meta: [("role".to_owned(), id.to_owned())].into(),
        tagged_addresses: [("wan", "[fd00::1]:9"), ("lan", "fd00::2")].map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        ..ServiceRegistration::default()
    };
    Found::Service(Arc::new(instances.iter().map(one).collect()))
}

#[test]
fn service_lists_passing_instances_unless_a_filter_says_otherwise() {
    let found = || vec![(Dependency::Service("db".into()), db(&[("a", Passing, ""), ("b", Warning, ""), ("c", Critical, "")]))];
    for (arguments, ids) in [
        ("`db`", "a"),
        ("`db` `passing,warning`", "ab"),
        ("`db|any`", "abc"),
        ("`tag.b.db|any`", "b"),
        ("`db@dc-c` `critical`", "c"),
        ("``", ""),
    ] {
        assert_eq!(render_text(&format!("{{{{ range service {arguments} }}}}{{{{ .ID }}}}{{{{ end }}}}"), found()), ids, "{arguments}");
    }
    let fields = "{{ range service `db` }}{{ .ServiceMeta.role }} {{ .Status }} {{ .Weights.Passing }}\
                  {{ range .ServiceTaggedAddresses }} {{ .Address }}/{{ .Port }}{{ end }}{{ end }}";
    assert_eq!(render_text(fields, found()), "a passing 1 fd00::2/5432 fd00::1/9");
    for bad in ["db~near", "db|sick", "db@../x", "a/b"] {
        assert!(render_with(&format!("{{{{ service `{bad}` }}}}"), found()).is_err(), "{bad}");
    }
}

#[test]
fn consul_adds_instances_missing_from_the_catalog() {
    let names = |name: &str| Found::Services(Arc::new(vec![ServiceName { name: name.to_owned(), tags: vec![] }]));
    let found = [
        (Dependency::Service("db".into()), db(&[("a", Passing, "default")])),
        (Dependency::ConsulService("db".into()), db(&[("a", Passing, "default"), ("gone", Passing, "default"), ("vm", Passing, "")])),
        (Dependency::Services, names("db")),
        (Dependency::ConsulServices, names("consul")),
    ];
    let env = [("NOMAD_NAMESPACE".to_owned(), "default".to_owned())].into();
    let values = Values { env, found: found.into(), stores: [(Store::Consul, vec![])].into(), ..values() };
    let source = "{{ range service `db` }}{{ .ID }} {{ end }}{{ range services }}{{ .Name }} {{ end }}";
    assert_eq!(render(source, &RenderOptions::default(), &values).unwrap().text.unwrap(), "a vm consul db ");
}
