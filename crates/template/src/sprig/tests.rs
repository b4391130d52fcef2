//! Results of the list, map, number and string functions.
#![allow(clippy::unwrap_used)]

use crate::{RenderOptions, Values, render};

fn run(action: &str) -> Result<String, String> {
    let output = render(&format!("{{{{ {action} }}}}"), &RenderOptions::default(), &Values::default());
    output.map(|output| output.text.unwrap()).map_err(|error| error.to_string())
}

pub(crate) const RESULTS: &[(&str, &str)] = &[
    (r#"sprig_trunc 3 "abcdef""#, "abc"),
    (r#"sprig_trunc -2 "abcdef""#, "ef"),
    (r#"sprig_trunc 9 "abc""#, "abc"),
    (r#"sprig_substr 1 3 "abcdef""#, "bc"),
    (r#"sprig_substr 4 -1 "abcdef""#, "ef"),
    (r#"sprig_title "it's a_b c.d""#, "It'S A_b C.D"),
    (r#"sprig_nospace " a b ""#, "ab"),
    (r#"sprig_cat "a" 1"#, "a 1"),
    (r#"sprig_plural "one" "many" 2"#, "many"),
    (r#"(sprig_split ":" "a:b:c")._1"#, "b"),
    (r#"(sprig_splitn ":" 2 "a:b:c")._1"#, "b:c"),
    (r#"sprig_regexMatch "^a" "ab""#, "true"),
    (r#"sprig_regexFind "[0-9]+" "a12b3""#, "12"),
    (r#"sprig_regexFindAll "[0-9]" "a12b3" 2"#, "[1 2]"),
    (r#"sprig_regexSplit ",+" ",a,,b," -1 | toJSON"#, r#"["","a","b",""]"#),
    (r#"sprig_regexSplit "," "a,b,c" 2"#, "[a b,c]"),
    (r#"sprig_regexReplaceAll "a(x*)" "axxb" "<${1}>""#, "<xx>b"),
    (r#"sprig_regexReplaceAllLiteral "a(x*)" "axxb" "${1}""#, "${1}b"),
    (r#"sprig_regexQuoteMeta "a.b-c""#, r"a\.b-c"),
    (r#"sprig_cat (sprig_base "/a/b/") (sprig_dir "/a/b") (sprig_dir "a") (sprig_ext "a.b/c.d")"#, "b /a . .d"),
    (r#"sprig_cat (sprig_clean "/../a//b/../c") (sprig_clean "../a/..") (sprig_isAbs "/")"#, "/a/c .. true"),
    (r#"sprig_sha1sum "" | sprig_trunc 8"#, "da39a3ee"),
    (r#"sprig_sha512sum "" | sprig_trunc 8"#, "cf83e135"),
    ("sprig_prepend (sprig_append (sprig_tuple 1) 2) 0", "[0 1 2]"),
    ("sprig_concat (sprig_list 1) (sprig_list 2 3) | sprig_reverse", "[3 2 1]"),
    ("sprig_list 1 2 3 | sprig_rest | sprig_initial", "[2]"),
    (r#"sprig_list 1 "" "1" 1 0 | sprig_compact | sprig_uniq | toJSON"#, r#"[1,"1"]"#),
    ("sprig_without (sprig_list 1 2 3) 1 3", "[2]"),
    ("sprig_push (sprig_list 1) 2", "[1 2]"),
    ("sprig_mustFromJson `[1]` | sprig_mustToJson | sprig_mustToRawJson | sprig_mustToPrettyJson", r#""\"[1]\"""#),
    ("sprig_has 2 (sprig_list 1 2)", "true"),
    ("sprig_slice (sprig_list 1 2 3) 1 2", "[2]"),
    ("sprig_chunk 2 (sprig_list 1 2 3)", "[[1 2] [3]]"),
    (r#"sprig_list "b" 10 9 | sprig_sortAlpha"#, "[10 9 b]"),
    ("sprig_list 1 | sprig_toStrings | toJSON", r#"["1"]"#),
    (r#"sprig_dict "b" 1 "a" 2 | sprig_keys | sprig_sortAlpha"#, "[a b]"),
    (r#"sprig_pick (sprig_dict "b" 1 "a" 2) "a" | sprig_values"#, "[2]"),
    (r#"sprig_omit (sprig_dict "b" 1 "a" 2) "a" | toJSON"#, r#"{"b":1}"#),
    (r#"sprig_pluck "a" (sprig_dict "a" 1) (sprig_dict) (sprig_dict "a" 2)"#, "[1 2]"),
    (r#"sprig_fromJson `{"a":{"b":"c"}}` | sprig_dig "a" "b" "none""#, "c"),
    (r#"sprig_dict | sprig_dig "a" "b" "none""#, "none"),
    ("sprig_deepEqual (sprig_list 1) (sprig_deepCopy (sprig_list 1))", "true"),
    (r#"sprig_cat (sprig_all 1 "") (sprig_any 1 "")"#, "false true"),
    (r#"sprig_cat (sprig_atoi "010") (sprig_int64 "7") (sprig_add1 1) (sprig_float64 "1.5")"#, "10 7 2 1.5"),
    ("sprig_cat (sprig_ceil 1.2) (sprig_floor 1.8) (sprig_round 1.256 2)", "2 1 1.26"),
    (r#"sprig_mulf "100" 0.29 | sprig_int"#, "29"),
    ("sprig_cat (sprig_addf 0.1 0.2) (sprig_subf 1 0.9) (sprig_divf 1 4) (sprig_minf 1 0.5) (sprig_maxf 1 1.5)", "0.3 0.1 0.25 0.5 1.5"),
    ("sprig_cat (sprig_until 3) (sprig_untilStep 6 0 -3) (sprig_untilStep 0 3 0)", "[0 1 2] [6 3] []"),
    ("sprig_cat (sprig_seq 3) (sprig_seq 2 0) (sprig_seq 0 5 10)", "1 2 3 2 1 0 0 5 10"),
    (r#"sprig_list (sprig_dict "ServiceMeta" (sprig_dict "v" "7" "z" "a.b")) | byMeta "z,v|int,x" | sprig_keys"#, "[a_b_00007__no_x_]"),
];

#[test]
fn results_match_sprig() {
    for (action, expected) in RESULTS {
        assert_eq!(run(action).as_deref(), Ok(*expected), "{action}");
    }
}

#[test]
fn bad_arguments_are_errors() {
    for (action, expected) in [
        (r#"sprig_substr 3 1 "abcd""#, "after the end"),
        ("sprig_slice (sprig_list 1) 0 2", "outside the list"),
        ("sprig_chunk 0 (sprig_list 1)", "at least 1"),
        ("sprig_divf 1 0", "no such number"),
        ("sprig_until 100001", "more than 100000"),
        (r#"sprig_fail "no port""#, "no port"),
        (r#"sprig_set (sprig_dict) "a" 1"#, "use scratch.MapSet"),
        ("$l := sprig_list 1 }}{{ range 60 }}{{ $l = sprig_concat $l $l }}{{ end", "the result would have"),
    ] {
        let error = run(action).unwrap_err();
        assert!(error.contains(expected), "{action}: {error}");
    }
    assert_eq!(run("sprig_until 100000 | len").unwrap(), "100000");
}
