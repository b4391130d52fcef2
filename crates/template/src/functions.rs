//! The table of template functions, in addition to Go's built-in ones.

use crate::{catalog, data, external, host, lookup, numbers, sprig, text, values::Store};
use gtmpl_ng::Func;

/// All functions with their names.
pub(crate) fn all() -> impl Iterator<Item = &'static (&'static str, Func)> {
    FUNCTIONS.iter().chain(sprig::all())
}

const FUNCTIONS: &[(&str, Func)] = &[
    ("env", lookup::env),
    ("envOrDefault", lookup::env_or_default),
    ("mustEnv", lookup::must_env),
    ("nomadVar", lookup::nomad_var),
    ("nomadVarExists", lookup::nomad_var_exists),
    ("nomadVarList", lookup::nomad_var_list),
    ("nomadVarListSafe", lookup::nomad_var_list_safe),
    ("nomadService", lookup::nomad_service),
    ("nomadServices", lookup::nomad_services),
    ("service", catalog::service),
    ("services", catalog::services),
    ("file", lookup::file),
    ("secret", external::secret),
    ("secrets", crate::vault::secrets),
    ("pkiCert", crate::vault::pki_cert),
    ("key", external::key),
    ("keyExists", external::key_exists),
    ("keyOrDefault", external::key_or_default),
    ("ls", external::ls),
    ("safeLs", external::safe_ls),
    ("tree", external::tree),
    ("safeTree", external::safe_tree),
    ("executeTemplate", crate::nested::execute),
    ("node", crate::nodes::node),
    ("nodes", crate::nodes::nodes),
    ("datacenters", crate::nodes::datacenters),
    ("timestamp", host::timestamp),
    ("sockaddr", host::sockaddr),
    ("toLower", text::to_lower),
    ("toUpper", text::to_upper),
    ("toTitle", text::to_title),
    ("trim", text::trim),
    ("trimPrefix", text::trim_prefix),
    ("trimSuffix", text::trim_suffix),
    ("trimSpace", text::trim_space),
    ("indent", text::indent),
    ("replaceAll", text::replace_all),
    ("regexMatch", text::regex_match),
    ("regexReplaceAll", text::regex_replace_all),
    ("split", text::split),
    ("splitToMap", text::split_to_map),
    ("join", text::join),
    ("base64Decode", text::base64_decode),
    ("base64Encode", text::base64_encode),
    ("base64URLDecode", text::base64_url_decode),
    ("base64URLEncode", text::base64_url_encode),
    ("sha256Hex", text::sha256_hex),
    ("hmacSHA256Hex", text::hmac_sha256_hex),
    ("md5sum", text::md5_sum),
    ("add", numbers::add),
    ("subtract", numbers::subtract),
    ("multiply", numbers::multiply),
    ("divide", numbers::divide),
    ("modulo", numbers::modulo),
    ("minimum", numbers::minimum),
    ("maximum", numbers::maximum),
    ("loop", numbers::loop_range),
    ("parseBool", numbers::parse_bool),
    ("parseFloat", numbers::parse_float),
    ("parseInt", numbers::parse_int),
    ("parseUint", numbers::parse_uint),
    ("parseJSON", data::parse_json),
    ("parseYAML", data::parse_yaml),
    ("toJSON", data::json),
    ("toJSONPretty", data::json_pretty),
    ("toUnescapedJSON", data::json_unescaped),
    ("toUnescapedJSONPretty", data::json_unescaped_pretty),
    ("toYAML", data::yaml),
    ("toTOML", data::toml),
    ("in", data::is_in),
    ("contains", data::contains),
    ("containsAll", data::contains_all),
    ("containsAny", data::contains_any),
    ("containsNone", data::contains_none),
    ("containsNotAll", data::contains_not_all),
    ("byKey", data::by_key),
    ("byMeta", data::by_meta),
    ("byPort", data::by_port),
    ("byTag", data::by_tag),
    ("explode", data::explode),
    ("explodeMap", data::explode_map),
    ("mergeMap", data::merge_map),
    ("mergeMapWithOverride", data::merge_map_with_override),
];

/// The functions that read a store.
pub(crate) fn for_store(store: Store) -> &'static [&'static str] {
    match store {
        Store::Vault => &["secret", "secrets", "pkiCert"],
        Store::Consul => &["key", "keyExists", "keyOrDefault", "ls", "safeLs", "tree", "safeTree"],
    }
}

/// Functions that consul-template has but floe does not, with what to do instead. They get a "not supported yet" error.
const UNSUPPORTED: &[(&[&str], &str)] = &[
    (&["connect", "caRoots", "caLeaf"], "tasks get no Consul certificates; declare an upstream in a connect block"),
    (&["partitions", "peerings", "exportedServices", "importedServices"], "a cluster has no partitions or peers; use services"),
    (&["plugin"], "templates run no programs; use a prestart task"),
    (&["writeToFile"], "a template writes one file; add a template block for each"),
    (&["spew_dump", "spew_printf", "spew_sdump", "spew_sprintf"], "use toJSONPretty"),
    (&["scratch"], "call its methods directly: scratch.Key, Get, Set, SetX, MapSet, MapSetX or MapValues"),
    (&["sprig_set", "sprig_unset"], "maps cannot be changed in place; use scratch.MapSet or sprig_omit"),
    (
        &["sprig_merge", "sprig_mustMerge", "sprig_mergeOverwrite", "sprig_mustMergeOverwrite"],
        "maps cannot be changed in place; use the result of mergeMap or mergeMapWithOverride",
    ),
];

fn specific_advice(function: &str) -> Option<&'static str> {
    UNSUPPORTED.iter().find(|(names, _)| names.contains(&function)).map(|(_, advice)| *advice)
}

/// What to do instead of calling an unsupported function.
pub(crate) fn advice(function: &str) -> &'static str {
    specific_advice(function).unwrap_or("docs/reference/template-functions.md lists the supported Sprig functions")
}

/// The [`UNSUPPORTED`] or sprig function that a parse error mentions.
pub(crate) fn unsupported_in(message: &str) -> Option<&str> {
    if !message.contains("function") && !message.contains("defined") {
        return None;
    }
    let mut words = message.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.find(|word| specific_advice(word).is_some() || word.starts_with("sprig_"))
}
