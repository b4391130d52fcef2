//! Tests of each template function, and that errors never leak secrets.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]
mod catalog;
mod nomad;

use super::*;
use floe_model::ServiceRegistration;
use std::sync::Arc;

const TASK_PATHS: [&str; 4] = ["nomad/jobs", "nomad/jobs/web", "nomad/jobs/web/front", "nomad/jobs/web/front/app"];

fn values() -> Values {
    let env = [("NAME".to_owned(), "floe".to_owned()), ("LIST".to_owned(), "a,b".to_owned())].into();
    Values { env, ..Values::default() }
}

fn variable(path: &str, items: &[(&str, &str)]) -> (Dependency, Found) {
    let items = items.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let found = VariableItems { namespace: "default".into(), create_index: 5, modify_index: 7, items };
    (Dependency::Variable(path.to_owned()), Found::Variable(Arc::new(found)))
}

/// The result of listing the variables with `prefix`.
fn listing(prefix: &str, paths: &[&str]) -> (Dependency, Found) {
    let metadata = VariableItems { namespace: "default".into(), create_index: 5, modify_index: 7, items: Default::default() };
    let listed = paths.iter().map(|path| ((*path).to_owned(), metadata.clone())).collect();
    (Dependency::Variables(prefix.to_owned()), Found::Variables(Arc::new(listed)))
}

fn instances(ids: &[&str]) -> (Dependency, Found) {
    let one = |id: &&str| ServiceRegistration {
        id: (*id).to_owned(),
        service_name: "db".to_owned(),
        address: format!("10.0.0.{}", id.len()),
        port: 5432,
        tags: vec!["main".to_owned(), (*id).to_owned()],
        ..ServiceRegistration::default()
    };
    (Dependency::Service("db".to_owned()), Found::Service(Arc::new(ids.iter().map(one).collect())))
}

fn run(source: &str) -> Result<String, TemplateError> {
    render(source, &RenderOptions::default(), &values()).map(|r| r.text.unwrap())
}

fn render_with(source: &str, found: Vec<(Dependency, Found)>) -> Result<Rendered, TemplateError> {
    render(source, &RenderOptions::default(), &Values { found: found.into_iter().collect(), ..values() })
}

fn render_text(source: &str, found: Vec<(Dependency, Found)>) -> String {
    render_with(source, found).unwrap().text.unwrap()
}

fn render_error(source: &str, found: Vec<(Dependency, Found)>) -> String {
    render_with(source, found).unwrap_err().to_string()
}

#[test]
fn values_and_helpers() {
    for (source, want) in [
        ("hello {{ env \"NAME\" }}", "hello floe"),
        ("{{ env \"NONE\" }}|", "|"),
        ("{{ envOrDefault \"NONE\" \"x\" }}", "x"),
        ("{{ \"NAME\" | env | toUpper }}", "FLOE"),
        ("{{ range split \",\" (env \"LIST\") }}[{{ . }}]{{ end }}", "[a][b]"),
        ("{{ if eq (env \"NAME\") \"floe\" }}yes{{ else }}no{{ end }}", "yes"),
        ("a{{- /* gone */ -}} b", "ab"),
        ("{{ replaceAll \"l\" \"L\" (env \"NAME\") }}{{ trimSpace \" x \" }}", "fLoex"),
        ("{{ join \"-\" (split \",\" (env \"LIST\")) }}", "a-b"),
        ("{{ printf \"%05d\" 42 }}", "00042"),
    ] {
        assert_eq!(run(source).as_deref(), Ok(want), "{source}");
    }
}

#[test]
fn string_functions() {
    for (source, want) in [
        ("{{ \"ice floe's edge\" | toTitle }}", "Ice Floe's Edge"),
        ("{{ \"##a#b##\" | trim \"#\" }}", "a#b"),
        ("{{ \"foobar\" | trimPrefix \"foo\" }}{{ \"foobar\" | trimSuffix \"bar\" }}{{ trimPrefix \"x\" \"y\" }}", "barfooy"),
        ("{{ \"a\\n\\nb\\n\" | indent 2 }}", "  a\n\n  b\n"),
        ("{{ if \"foo.bar\" | regexMatch \"^foo([.a-z]+)$\" }}yes{{ end }}", "yes"),
        ("{{ \"foo.bar\" | regexReplaceAll \"foo([.a-z]+)\" \"<$1>\" }}", "<.bar>"),
        (
            "{{ base64Encode \"hi?\" }}{{ base64Decode \"aGk/\" }}{{ base64URLEncode \"hi?\" }}{{ base64URLDecode \"aGk_\" }}",
            "aGk/hi?aGk_hi?",
        ),
        ("{{ sha256Hex \"\" }}", "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"),
        ("{{ md5sum \"\" }}", "d41d8cd98f00b204e9800998ecf8427e"),
    ] {
        assert_eq!(run(source).as_deref(), Ok(want), "{source}");
    }
    assert!(render_error("{{ regexMatch \"(\" \"x\" }}", vec![]).contains("not a regular expression"));
    assert!(render_error("{{ base64Decode \"*\" }}", vec![]).contains("not base64"));
    assert!(render_error("{{ regexReplaceAll \"a{1000}{1000}{1000}\" \"\" \"x\" }}", vec![]).contains("regexReplaceAll"));
}

#[test]
fn numbers() {
    for (source, want) in [
        ("{{ add 1 2 }} {{ 5 | subtract 2 }} {{ multiply 2 2.5 }} {{ divide 2 11 }} {{ divide 2 11.0 }} {{ modulo 2 5 }}", "3 3 5 5 5.5 1"),
        ("{{ minimum 2 5 }}{{ maximum 2 5 }}{{ subtract 5 2 }}", "25-3"),
        ("{{ divide 2 5.5 }}", "2.75"),
        ("{{ range loop 3 }}{{ . }}{{ end }}|{{ range $i := loop 5 8 }}{{ $i }}{{ end }}|{{ range loop 3 1 }}x{{ end }}", "012|567|"),
        ("{{ add (parseInt \"-4\") (parseUint \"5\") }} {{ parseFloat \"1.5\" }} {{ if parseBool \"true\" }}t{{ end }}", "1 1.5 t"),
    ] {
        assert_eq!(run(source).as_deref(), Ok(want), "{source}");
    }
    for source in ["{{ divide 0 1 }}", "{{ modulo 0 1 }}", "{{ add 9223372036854775807 1 }}", "{{ divide 0.0 1 }}"] {
        assert!(render_error(source, vec![]).contains("there is no such number"), "{source}");
    }
    assert!(render_error("{{ add \"1\" 2 }}", vec![]).contains("use parseInt"));
    assert!(render_error("{{ parseInt \"x\" }}", vec![]).contains("not a whole number"));
    assert!(run("{{ range loop 10000 }}{{ end }}").is_ok());
    assert!(render_error("{{ range loop 10001 }}{{ end }}", vec![]).contains("more than 10000 numbers"));
}

#[test]
fn lists_and_json() {
    for (source, want) in [
        ("{{ if in (split \",\" (env \"LIST\")) \"b\" }}yes{{ end }}", "yes"),
        ("{{ if (split \",\" (env \"LIST\")) | contains \"c\" }}{{ else }}no{{ end }}", "no"),
        (
            "{{ $l := split \",\" \"a,b,c\" }}{{ containsAll (split \",\" \"a,b\") $l }} {{ containsAny (split \",\" \"x,b\") $l }}",
            "true true",
        ),
        (
            "{{ $l := split \",\" \"a,b,c\" }}{{ containsNone (split \",\" \"x,b\") $l }} {{ containsNotAll (split \",\" \"x,b\") $l }}",
            "false true",
        ),
        (
            "{{ with parseJSON `{\"b\":[1,2.5,null],\"a\":{\"x\":\"<y>\"}}` }}{{ .a.x }} {{ index .b 1 }} {{ toJSON . }}{{ end }}",
            "<y> 2.5 {\"a\":{\"x\":\"\\u003cy\\u003e\"},\"b\":[1,2.5,null]}",
        ),
        ("{{ parseJSON `{\"a\":{\"x\":\"<\"}}` | toUnescapedJSONPretty }}", "{\n  \"a\": {\n    \"x\": \"<\"\n  }\n}"),
    ] {
        assert_eq!(run(source).as_deref(), Ok(want), "{source}");
    }
    let yaml =
        "{{ parseJSON `{\"b\":[1,{\"c\":\"two: words\"}],\"a\":{\"n\":null,\"t\":\"true\",\"l\":\"x\\ny\\n\"}}` | toYAML | indent 1 }}";
    let want = " a:\n   l: |\n     x\n     y\n   \"n\": null\n   t: \"true\"\n b:\n - 1\n - c: \"two: words\"";
    assert_eq!(run(yaml).as_deref(), Ok(want));
    let toml = "{{ parseJSON `{\"b\":{\"c\":[1,2]},\"a\":\"x\",\"d\":true}` | toTOML }}";
    assert_eq!(run(toml).as_deref(), Ok("a = \"x\"\nd = true\n\n[b]\nc = [1, 2]"));
    assert!(render_error("{{ parseJSON `[1]` | toTOML }}", vec![]).contains("toTOML: the value cannot be written"), "TOML needs a map");
    let read =
        "{{ with parseYAML `a: {n: 1, t: on}\nb: [x, 2.5, \"3\", null, true]` }}{{ .a.n }} {{ toJSON . }}{{ end }}{{ len (parseYAML ``) }}";
    assert_eq!(run(read).as_deref(), Ok("1 {\"a\":{\"n\":1,\"t\":true},\"b\":[\"x\",2.5,\"3\",null,true]}0"));
    for (function, source) in [("JSON", "{hush"), ("YAML", "hush: [")] {
        let error = render_error(&format!("{{{{ parse{function} `{source}` }}}}"), vec![]);
        assert!(error.contains(&format!("not {function} (line 1")) && !error.contains(&format!("text {source}")), "{error}");
    }
}

#[test]
fn variables_are_read() {
    let found = || vec![variable("nomad/jobs/web", &[("user", "bo"), ("password", "hunter2")])];
    assert_eq!(render_text("{{ with nomadVar \"nomad/jobs/web\" }}{{ .user }}:{{ .password }}{{ end }}", found()), "bo:hunter2");
    assert_eq!(
        render_text("{{ range $k, $v := nomadVar \"nomad/jobs/web\" }}{{ $k }}={{ $v }} {{ end }}", found()),
        "password=hunter2 user=bo "
    );
    assert_eq!(render_text("{{ with nomadVar \"nomad/jobs/web\" }}{{ .none }}{{ end }}", found()), "");
    assert_eq!(render_text("{{ if nomadVarExists \"nomad/jobs/web\" }}yes{{ end }}", found()), "yes");
    let absent = |path: &str| (Dependency::Variable(path.to_owned()), Found::Absent);
    let all = || vec![absent(TASK_PATHS[0]), found().remove(0), absent(TASK_PATHS[2]), absent(TASK_PATHS[3])];
    assert_eq!(
        render_text("{{ range nomadVarList }}{{ .Path }} {{ .ModifyIndex }}{{ end }}", vec![listing("", &["nomad/jobs/web"])]),
        "nomad/jobs/web 7"
    );
    assert_eq!(render_text("{{ range nomadVarList \"nomad/jobs/web/front\" }}x{{ end }}", vec![listing("nomad/jobs/web/front", &[])]), "");
    assert_eq!(render_text("{{ if nomadVarExists \"nomad/jobs\" }}yes{{ else }}no{{ end }}", all()), "no");
    assert_eq!(
        render_with("{{ nomadVarListSafe \"nomad/jobs/web/front/\" }}", vec![listing("nomad/jobs/web/front/", &[])]).unwrap().missing.len(),
        1
    );
}

#[test]
fn all_missing_dependencies_are_reported_at_once() {
    let source = "{{ with nomadVar \"nomad/jobs\" }}{{ .a }}{{ end }}{{ (nomadVar \"nomad/jobs/web\").a.b }}{{ range nomadService \"db\" }}{{ end }}{{ file \"x\" | parseJSON | toJSON }}";
    let rendered = render_with(source, vec![]).unwrap();
    assert_eq!(rendered.text, None);
    let names: Vec<String> = rendered.missing.iter().map(Dependency::to_string).collect();
    assert_eq!(names, ["variable nomad/jobs", "variable nomad/jobs/web", "service db", "file x"]);
    assert_eq!(rendered.reads, rendered.missing);
    // A service without instances is a valid result, but an absent variable is still missing.
    let known = vec![(Dependency::Variable("nomad/jobs".to_owned()), Found::Absent), instances(&[])];
    let rendered = render_with("{{ nomadVar \"nomad/jobs\" }}{{ nomadService \"db\" }}", known).unwrap();
    assert_eq!((rendered.missing.len(), rendered.reads.len()), (1, 2));
    // An error caused by the placeholder for a missing value is ignored.
    assert_eq!(render_with("{{ divide (len (nomadService \"db\")) 1 }}", vec![]).unwrap().text, None);
}

#[test]
fn any_variable_can_be_requested_from_any_namespace() {
    let missing = render_with("{{ nomadVar \"/app/db/\" }}{{ nomadVarExists \"app/db@prod\" }}", vec![]).unwrap().missing;
    assert_eq!(missing, ["app/db", "app/db@prod"].map(|name| Dependency::Variable(name.to_owned())).into());
    let source = "{{ with nomadVar \"app/db@prod\" }}{{ .k }} {{ .Metadata.Path }}{{ end }}";
    assert_eq!(render_text(source, vec![variable("app/db@prod", &[("k", "v")])]), "v app/db");
    assert!(render_error("{{ nomadVar \"nomad/jobs@default.eu\" }}", vec![]).contains("not supported yet"));
}

#[test]
fn errors_do_not_leak_variables() {
    let found = || vec![variable("nomad/jobs", &[("password", "hunter2"), ("json", "{\"a\":\"hunter2\"}")])];
    for source in [
        "{{ with nomadVar \"nomad/jobs\" }}{{ .password.x }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ range .password }}{{ end }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ parseInt .password }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ parseJSON .password }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ index . 7 }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ (parseJSON .json).a.b }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ add .password 1 }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ regexMatch \"(\" .password }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ template .password }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ base64Decode .password }}{{ end }}",
        "{{ with nomadVar \"nomad/jobs\" }}{{ slice .password 100 }}{{ end }}",
        "{{ $v := nomadVar \"nomad/jobs\" }}{{ call $v.password }}",
    ] {
        let Err(error) = render_with(source, found()) else { continue };
        assert!(!format!("{error} {error:?}").contains("hunter"), "{source}: {error}");
    }
    let strict = RenderOptions { error_on_missing_key: true, ..RenderOptions::default() };
    let values = Values { found: found().into_iter().collect(), ..values() };
    let error = render("\n{{ with nomadVar \"nomad/jobs\" }}{{ .user }}{{ end }}", &strict, &values).unwrap_err().to_string();
    assert!(error.contains("there is no \"user\"") && error.contains("line 2") && !error.contains("hunter"), "{error}");
    assert!(!format!("{values:?}").contains("hunter"));
    let rendered = render("{{ (nomadVar \"nomad/jobs\").password }}", &strict, &values).unwrap();
    assert!(rendered.text.as_deref() == Some("hunter2") && !format!("{rendered:?}").contains("hunter"));
}

#[test]
fn missing_key_fails_in_strict_mode() {
    let strict = RenderOptions { error_on_missing_key: true, ..RenderOptions::default() };
    let source = "{{ (parseJSON `{\"a\":{\"b\":1}}`).a.c }}";
    assert_eq!(run(source).as_deref(), Ok("<no value>"));
    assert!(render(source, &strict, &values()).unwrap_err().to_string().contains('c'));
    let ranged = "{{ range $k, $v := parseJSON `{\"a\":1}` }}{{ $k }}{{ $v }}{{ end }}";
    assert_eq!(render(ranged, &strict, &values()).unwrap().text.as_deref(), Some("a1"));
}

#[test]
fn services_are_read() {
    let found = || vec![instances(&["a", "bb"])];
    assert_eq!(
        render_text("{{ range nomadService \"db\" }}{{ .Name }}={{ .Address }}:{{ .Port }} {{ end }}", found()),
        "db=10.0.0.1:5432 db=10.0.0.2:5432 "
    );
    let tagged = "{{ range $tag, $s := nomadService \"db\" | byTag }}{{ $tag }}:{{ len $s }} {{ end }}";
    assert_eq!(render_text(tagged, found()), "a:1 bb:1 main:2 ");
    let ports = "{{ range $port, $s := nomadService \"db\" | byPort }}{{ $port }}:{{ len $s }}{{ end }}";
    assert_eq!(render_text(ports, found()), "5432:2");
    assert_eq!(render_text("{{ range nomadService \"db\" }}{{ if .Tags | contains \"bb\" }}{{ .ID }}{{ end }}{{ end }}", found()), "bb");
    let names = vec![ServiceName { name: "db".to_owned(), tags: vec!["x".to_owned()] }];
    let names = vec![(Dependency::Services, Found::Services(Arc::new(names)))];
    assert_eq!(render_text("{{ range nomadServices }}{{ .Name }} {{ .Tags | join \",\" }}{{ end }}", names), "db x");
    assert_eq!(render_text("{{ range nomadService \"bb.db\" }}{{ .ID }}{{ end }}", found()), "bb");
    assert!(render_error("{{ nomadService \"db@east\" }}", found()).contains("not supported yet"));
    assert!(render_error("{{ nomadService 1 \"db\" }}", found()).contains("a count, a key and a name"));
    assert!(render_error("{{ nomadService -1 \"k\" \"db\" }}", found()).contains("negative"));
}

#[test]
fn instance_selection_is_stable() {
    let ids: Vec<String> = (0..20).map(|n| format!("i{n}")).collect();
    let all: Vec<&str> = ids.iter().map(String::as_str).collect();
    let chosen = |ids: &[&str], key: &str| -> Vec<String> {
        let source = format!("{{{{ range nomadService 3 \"{key}\" \"db\" }}}}{{{{ .ID }}}} {{{{ end }}}}");
        render_text(&source, vec![instances(ids)]).split_whitespace().map(str::to_owned).collect()
    };
    let mut seen = std::collections::BTreeSet::new();
    for key in (0..50).map(|n| format!("alloc-{n}")) {
        let before = chosen(&all, &key);
        assert_eq!(before.len(), 3);
        seen.extend(before.clone());
        let mut reversed = all.clone();
        reversed.reverse();
        assert_eq!(chosen(&reversed, &key), before, "instance order does not matter");
        let without: Vec<&str> = all.iter().filter(|id| **id != before[0]).copied().collect();
        let after = chosen(&without, &key);
        assert!(after.contains(&before[1]) && after.contains(&before[2]), "{before:?} became {after:?}");
    }
    assert!(seen.len() > 15, "the load is spread: {seen:?}");
    assert_eq!(chosen(&["only"], "k"), ["only"]);
}

#[test]
fn files_are_read() {
    let found = vec![(Dependency::File("local/a".to_owned()), Found::File("two\nlines".into()))];
    assert_eq!(render_text("{{ file \"local/a\" | indent 1 }}", found), " two\n lines");
}

#[test]
fn custom_delimiters_leave_braces_literal() {
    let options = RenderOptions { delimiters: Delimiters { left: "[[".to_owned(), right: "]]".to_owned() }, ..RenderOptions::default() };
    let rendered = render("{{ x }} [[ env \"NAME\" ]] {{", &options, &values()).unwrap();
    assert_eq!(rendered.text.as_deref(), Some("{{ x }} floe {{"));
}

#[test]
fn raw_strings_are_not_unescaped() {
    for (source, want) in [
        (r"{{ `a\nb\\` }}", r"a\nb\\"),
        (r#"{{ "1-22" | regexReplaceAll `(\d)-(\d+)` `$2\$1` }}"#, r"22\1"),
        (r#"`\n` {{ "`\"\n`" }}{{/* ` */}} `\n`"#, "`\\n` `\"\n` `\\n`"),
        (r"{{ `}}\` }}\", r"}}\\"),
        ("{{ `two\nlines` }}", "two\nlines"),
    ] {
        assert_eq!(run(source).as_deref(), Ok(want), "{source}");
    }
}

#[test]
fn sprig_functions_match_sprig() {
    for (call, want) in [
        ("sprig_default \"d\" \"\"", "d"),
        ("env \"NAME\" | sprig_default \"d\"", "floe"),
        ("sprig_default 0 0", "0"),
        ("sprig_coalesce \"\" 0 \"c\" \"d\"", "c"),
        ("eq 1 1 | sprig_ternary \"yes\" \"no\"", "yes"),
        ("sprig_ternary \"yes\" \"no\" false", "no"),
        ("sprig_empty (sprig_list)", "true"),
        ("sprig_trim \" a \"", "a"),
        ("sprig_trimAll \"$\" \"$5$\"", "5"),
        ("sprig_trimPrefix \"-\" \"-a-\"", "a-"),
        ("sprig_trimSuffix \"-\" \"-a-\"", "-a"),
        ("sprig_upper \"a\"", "A"),
        ("sprig_lower \"A\"", "a"),
        ("sprig_quote \"a \\\"b\\\"\" 1", r#""a \"b\"" "1""#),
        ("sprig_squote \"a\"", "'a'"),
        ("sprig_indent 2 \"a\\n\\nb\"", "  a\n  \n  b"),
        ("\"a\" | sprig_nindent 2", "\n  a"),
        ("sprig_replace \"a\" \"b\" \"aa\"", "bb"),
        ("sprig_contains \"b\" \"abc\"", "true"),
        ("sprig_hasPrefix \"a\" \"abc\"", "true"),
        ("sprig_hasSuffix \"a\" \"abc\"", "false"),
        ("sprig_toString 5 | sprig_hasPrefix \"5\"", "true"),
        ("sprig_b64enc \"a\" | sprig_b64dec", "a"),
        ("sprig_sha256sum \"\" | sprig_hasPrefix \"e3b0c442\"", "true"),
        ("sprig_splitList \",\" \"a,,b\" | sprig_join \"-\"", "a--b"),
        ("sprig_first (sprig_list 1 2 3)", "1"),
        ("sprig_last (sprig_list 1 2 3)", "3"),
        ("sprig_dict \"a\" 1 \"b\" (sprig_list 2) | sprig_toJson", r#"{"a":1,"b":[2]}"#),
        ("sprig_get (sprig_dict \"a\" 1) \"a\"", "1"),
        ("sprig_hasKey (sprig_dict \"a\" 1) \"b\"", "false"),
        ("sprig_toRawJson (sprig_list \"<\")", r#"["<"]"#),
        ("sprig_toPrettyJson (sprig_list 1)", "[\n  1\n]"),
        ("sprig_int \"12\"", "12"),
        ("sprig_add 1 2 \"3\"", "6"),
        ("sprig_sub 5 2", "3"),
        ("sprig_mul 2 3 4", "24"),
        ("sprig_div 7 2", "3"),
        ("sprig_mod 7 2", "1"),
        ("sprig_min 3 1 2", "1"),
        ("sprig_max 3 1 2", "3"),
    ] {
        assert_eq!(run(&format!("{{{{ {call} }}}}")).as_deref(), Ok(want), "{call}");
    }
    assert!(run("{{ sprig_div 1 0 }}").unwrap_err().to_string().contains("there is no such number"));
    // Test vector from RFC 4231, section 4.3.
    let mac = run("{{ hmacSHA256Hex \"what do ya want for nothing?\" \"Jefe\" }}").unwrap();
    assert_eq!(mac, "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843");
}

#[test]
fn unsupported_functions_are_named() {
    assert_eq!(run("{{ connect \"db\" }}"), Err(TemplateError::NotSupportedYet("connect".to_owned())));
    assert_eq!(run("{{ sprig_now }}"), Err(TemplateError::NotSupportedYet("sprig_now".to_owned())));
    assert!(matches!(run("{{ nonsense }}"), Err(TemplateError::Parse(m)) if m.contains("nonsense")));
    assert!(matches!(run("{{ if }}"), Err(TemplateError::Parse(_))));
    assert!(matches!(run("{{ mustEnv \"NONE\" }}"), Err(TemplateError::Render(m)) if m.contains("NONE")));
    assert!(check("{{ plugin \"a\" \"b\" }}", &Delimiters::default()).is_err());
    assert!(check("{{ sockaddr `GetPrivateIPs` }}", &Delimiters::default()).is_err());
    assert!(check("{{ sockaddr `GetPrivateIP` | toJSON }}", &Delimiters::default()).is_ok());
}

#[test]
fn limits_are_enforced() {
    let plain = Delimiters::default();
    assert!(check(&"x".repeat(MAX_SOURCE_BYTES), &plain).is_ok());
    assert_eq!(check(&"x".repeat(MAX_SOURCE_BYTES + 1), &plain), Err(TemplateError::TooLarge(MAX_SOURCE_BYTES + 1)));
    let nested = format!("{}x{}", "{{ if true }}".repeat(500), "{{ end }}".repeat(500));
    assert!(run(&nested).is_err());
    let loops = "{{ range 1000 }}{{ range 1000 }}{{ range 1000 }}x{{ end }}{{ end }}{{ end }}";
    assert!(matches!(run(loops), Err(TemplateError::Render(_))));
    let doubling = "{{ $s := \"xxxxxxxxxxxxxxxx\" }}{{ range 64 }}{{ $s = print $s $s }}{{ end }}{{ $s }}";
    assert!(run(doubling).is_err());
    assert!(run("{{ indent 9000000 \"x\" }}").is_err());
    let joined = "{{ join (printf \"%01000000d\" 0) (split \",\" \"a,b,c,d,e\") }}";
    assert!(run(joined).unwrap_err().to_string().contains("join: the result would have"));
    let deep = run("{{ $l := 1 }}{{ range 64 }}{{ $l = sprig_list $l }}{{ end }}{{ $l = sprig_dict \"a\" $l }}").unwrap_err().to_string();
    assert!(deep.contains("more than 64 levels deep"), "{deep}");
    let large = run("{{ $l := 1 }}{{ range 60 }}{{ $l = sprig_list $l $l }}{{ end }}").unwrap_err().to_string();
    assert!(large.contains("sprig_list: the result would have"), "{large}");
    assert!(run("{{ parseJSON (printf \"%s\" (replaceAll \"x\" \"[\" (printf \"%0200d\" 0 | replaceAll \"0\" \"x\"))) }}").is_err());
}

#[test]
fn environment_files_are_read() {
    let vars = parse_env_file("# comment\n\nA=1\nexport B = \"two words\"\nC='x=y'\nD=\n").unwrap();
    let want = [("A", "1"), ("B", "two words"), ("C", "x=y"), ("D", "")].map(|(k, v)| (k.to_owned(), v.to_owned()));
    assert_eq!(vars, want);
    assert_eq!(parse_env_file("A=1\noops"), Err("line 2: expected KEY=VALUE".to_owned()));
    assert!(parse_env_file("A B=1").is_err());
    let value = |text: &str| parse_env_file(&format!("A={text}")).map(|mut vars| vars.remove(0).1).ok();
    for (text, want) in [(r#""a\"b\\c\n\u0026 #" # why"#, "a\"b\\c\n& #"), (r"'a\n' # why", r"a\n"), ("a#b  # why", "a#b")] {
        assert_eq!(value(text).as_deref(), Some(want));
    }
    assert_eq!([r#""a"#, r#""a"b""#, r#""\q""#, "'a"].map(|text| value(text).unwrap()), ["\"a", "a\"b", r"\q", "'a"]);
}

#[test]
fn maps_are_merged_and_exploded() {
    let maps = "{{ $a := parseJSON `{\"x\": 1, \"y\": \"\", \"in\": {\"a\": 1}}` }}{{ $b := parseJSON `{\"x\": 2, \"y\": 3, \"in\": {\"a\": 5, \"b\": 6}}` }}";
    for (call, want) in [
        ("mergeMap $a $b", r#"{"in":{"a":1,"b":6},"x":1,"y":3}"#),
        ("$b | mergeMapWithOverride $a", r#"{"in":{"a":5,"b":6},"x":2,"y":3}"#),
        ("mergeMapWithOverride $b $a", r#"{"in":{"a":1,"b":6},"x":1,"y":""}"#),
        ("explodeMap (parseJSON `{\"a/b/c\": 1, \"a/d\": 2, \"e\": 3}`)", r#"{"a":{"b":{"c":1},"d":2},"e":3}"#),
    ] {
        assert_eq!(run(&format!("{maps}{{{{ {call} | toJSON }}}}")).as_deref(), Ok(want), "{call}");
    }
    // Each segment adds a nesting level, and reading the result is recursive.
    let deep = run(&format!("{{{{ explodeMap (parseJSON `{{\"{}\": 1}}`) }}}}", "a/".repeat(100_000))).unwrap_err().to_string();
    assert!(deep.contains("more than 64 parts"), "{deep}");
    let clash = run("{{ explodeMap (parseJSON `{\"a\": 1, \"a/b\": 2}`) }}").unwrap_err().to_string();
    assert!(clash.contains("a key leads below another key"), "{clash}");
    assert!(run("{{ mergeMap 1 2 }}").unwrap_err().to_string().contains("argument 1 must be a map"));
}

/// Template inputs for a node that is configured for both Vault and Consul, with these dependencies already fetched.
fn store_values(found: Vec<(Dependency, Found)>) -> Values {
    let prefixes = |list: &[&str]| list.iter().map(|f| (*f).to_owned()).collect::<Vec<_>>();
    let stores = [(Store::Vault, prefixes(&["kv/data/web", "kv/data/shared"])), (Store::Consul, prefixes(&["app"]))].into();
    Values { stores, found: found.into_iter().collect(), ..values() }
}

fn render_with_stores(source: &str, found: Vec<(Dependency, Found)>) -> Result<Rendered, TemplateError> {
    render(source, &RenderOptions::default(), &store_values(found))
}

fn secret(path: &str, data: &str) -> (Dependency, Found) {
    (Dependency::Secret(path.to_owned()), Found::Secret(Arc::new(serde_json::from_str(data).unwrap()), 60))
}

fn key(path: &str, value: &str) -> (Dependency, Found) {
    (Dependency::Key(path.to_owned()), Found::Key(value.as_bytes().into()))
}

#[test]
fn vault_secrets_keep_their_engine_structure() {
    let found = || {
        vec![
            secret("kv/data/web/db", r#"{"data":{"user":"bo","ports":[1,2]},"metadata":{"version":3}}"#),
            secret("kv/data/shared", r#"{"a-b":"c"}"#),
        ]
    };
    for (source, want) in [
        ("{{ with secret \"kv/data/web/db\" }}{{ .Data.data.user }} {{ .Data.metadata.version }}{{ end }}", "bo 3"),
        ("{{ with secret \"kv/web/db\" }}{{ .Data.data.user }} {{ .LeaseDuration }} {{ .Renewable }}{{ end }}", "bo 60 false"),
        ("{{ range (secret \"/kv/data/web/db\").Data.data.ports }}{{ . }},{{ end }}", "1,2,"),
        ("{{ with \"kv/data/shared\" | secret }}{{ index .Data \"a-b\" }}{{ end }}", "c"),
        ("{{ range $k, $v := (secret \"kv/data/shared\").Data }}{{ $k }}={{ $v }}{{ end }}", "a-b=c"),
    ] {
        assert_eq!(render_with_stores(source, found()).unwrap().text.as_deref(), Some(want), "{source}");
    }
    let mistyped = render_with_stores("{{ (secret \"kv/data/web/db\").data }}", found()).unwrap_err().to_string();
    assert!(mistyped.contains("there is no \"data\"") && !mistyped.contains("bo"), "{mistyped}");
    assert!(render_with_stores("{{ secret \"kv/data/web/db\" \"user=al\" }}", found()).unwrap_err().to_string().contains("add vault {}"));
}

#[test]
fn consul_keys_are_read_singly_and_by_prefix() {
    let below = [("a", "1"), ("b/c", "2")].map(|(k, v)| (k.to_owned(), Vec::from(v))).into();
    let found = || {
        let (tree, none) = (Found::Tree(Arc::new(below)), Found::Tree(Arc::default()));
        let absent = (Dependency::Key("app/none".to_owned()), Found::Absent);
        let prefixes = [("app", tree), ("app/empty", none)].map(|(path, found)| (Dependency::Tree(path.to_owned()), found));
        [vec![key("app/size", "7"), key("app/blank", ""), absent], prefixes.to_vec()].concat()
    };
    let found = found();
    for (source, want) in [
        ("{{ key \"app/size\" }}{{ key \"/app/blank\" }}", "7"),
        ("{{ keyExists \"app/size\" }} {{ keyExists \"app/blank\" }} {{ keyExists \"app/none\" }}", "true true false"),
        ("{{ keyOrDefault \"app/size\" \"x\" }}{{ keyOrDefault \"app/blank\" \"y\" }}{{ keyOrDefault \"app/none\" \"z\" }}", "7yz"),
        ("{{ range ls \"app\" }}{{ .Key }}={{ .Value }} {{ .Path }}{{ end }}|{{ range ls \"app/empty/\" }}x{{ end }}", "a=1 app/a|"),
        (
            "{{ range $first, $all := tree \"app\" | byKey }}{{ $first }}:{{ range $rest, $pair := $all }}{{ $rest }}={{ .Value }}@{{ .Key }} {{ end }}{{ end }}",
            "b:c=2@c ",
        ),
        ("{{ tree \"app\" | explode | toJSON }}", r#"{"a":"1","b":{"c":"2"}}"#),
        ("{{ range tree \"app\" }}{{ .Key }}={{ .Value }} {{ end }}{{ range safeTree \"app\" }}{{ .Key }} {{ end }}", "a=1 b/c=2 a b/c "),
    ] {
        assert_eq!(render_with_stores(source, found.clone()).unwrap().text.as_deref(), Some(want), "{source}");
    }
    for source in ["{{ key \"app/none\" }}", "{{ safeLs \"app/empty\" }}", "{{ safeTree \"app/empty\" }}"] {
        assert_eq!(render_with_stores(source, found.clone()).unwrap().missing.len(), 1, "{source}");
    }
    assert!(render_with_stores("{{ key \"app/size@east\" }}", found.clone()).unwrap_err().to_string().contains("not supported yet"));
}

#[test]
fn job_reads_only_allowed_paths() {
    for path in [
        "kv/webb",
        "kv/other/web",
        "kv/metadata/web",
        "kv/data/webb",
        "kv/data",
        "kv/data/web/../x",
        "kv/data/web//x",
        "kv/data/web/.",
        "kv/data/other/x",
        "kv/data/Web",
    ] {
        let error = render_with_stores(&format!("{{{{ secret \"{path}\" }}}}"), vec![secret(path, "{}")]).unwrap_err().to_string();
        assert!(
            error.contains("is not a valid path") || error.contains("kv/data/web, kv/data/shared") && error.contains("vault.paths"),
            "{error}"
        );
    }
    assert!(render_with_stores("{{ ls \"ap\" }}", vec![]).unwrap_err().to_string().contains("consul.paths"));
    assert!(render_error("{{ secret \"kv/data/web\" }}", vec![]).contains("has no vault block"));
    let long = "x".repeat(MAX_STORE_PATH_BYTES - 4);
    assert_eq!(render_with_stores(&format!("{{{{ key \"app/{long}\" }}}}"), vec![]).unwrap().missing.len(), 1);
    assert!(render_with_stores(&format!("{{{{ key \"app/{long}x\" }}}}"), vec![]).unwrap_err().to_string().contains("at most 512"));
    let all = Values { stores: [(Store::Consul, vec![String::new()])].into(), ..values() };
    assert_eq!(
        render("{{ key \"any/where\" }}", &RenderOptions::default(), &all).unwrap().missing.len(),
        1,
        "the empty prefix allows every path"
    );
}

/// The placeholder for a missing value yields a bogus path, which must not be requested.
#[test]
fn path_can_depend_on_another_value() {
    let source = "{{ key (printf \"%s/size\" (key \"app/where\")) }}";
    let first = render_with_stores(source, vec![]).unwrap();
    assert_eq!(first.missing.iter().map(Dependency::to_string).collect::<Vec<_>>(), ["key app/where"]);
    let known = vec![key("app/where", "app/eu"), key("app/eu/size", "9")];
    assert_eq!(render_with_stores(source, known).unwrap().text.as_deref(), Some("9"));
    assert!(render_with_stores(source, vec![key("app/where", "other")]).unwrap_err().to_string().contains("may not read"));
}

#[test]
fn errors_do_not_leak_store_values() {
    let found = || vec![secret("kv/data/web", r#"{"password":"hunter2"}"#), key("app/password", "hunter2")];
    for source in [
        "{{ parseInt (secret \"kv/data/web\").Data.password }}",
        "{{ (secret \"kv/data/web\").Data.password.x }}",
        "{{ parseInt (key \"app/password\") }}",
        "{{ range key \"app/password\" }}{{ end }}",
    ] {
        let error = render_with_stores(source, found()).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter"), "{source}: {error}");
    }
    assert!(!format!("{:?}", store_values(found())).contains("hunter"));
}

#[test]
fn check_reports_stores_used() {
    let reads = |source: &str| check(source, &Delimiters::default()).unwrap().into_iter().collect::<Vec<_>>();
    assert_eq!(reads("{{ with secret \"a\" }}{{ end }}"), [Store::Vault]);
    assert_eq!(reads("{{ range tree \"a\" }}{{ end }}{{ with secret \"a\" }}{{ end }}"), [Store::Vault, Store::Consul]);
    assert_eq!(reads("secret key {{/* secret */}}{{ $key := \"secret\" }}{{ (parseJSON `{}`).secret }}{{ $key }}"), []);
}
