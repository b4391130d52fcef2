//! Checks that there are no import cycles among the top-level modules of a crate.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use anyhow::{Result, anyhow};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The crates that are checked.
pub(crate) const PACKAGES: &[&str] =
    &["floe-admission", "floe-client", "floe-inputs", "floe-node", "floe-server", "floe-services", "floe-storage"];

/// Modules on one layer: the first and the others must not import each other.
const SEPARATE: &[(&str, &str, &[&str])] = &[("floe-server", "controllers", &["http", "rpc"])];

/// The crate root. It counts as importing every module, so using one of its items or re-exports creates a cycle.
const ROOT: &str = "lib";

/// Reports the modules that are part of a cycle, ignoring test code. `sources` yields each file's path relative to `src`, and its text.
pub(crate) fn check<'a>(package: &str, sources: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Vec<String>> {
    let mut imports = read_imports(package, "crate", sources)?;
    let modules: BTreeSet<String> = imports.keys().cloned().collect();
    for (module, used) in &mut imports {
        let owner = |name: &String| if modules.contains(name) { name.clone() } else { ROOT.to_owned() };
        *used = if module == ROOT { modules.clone() } else { used.iter().map(owner).collect() };
        used.remove(module);
    }
    let cyclic: Vec<&str> = modules.iter().filter(|module| reaches(&imports, module, module)).map(String::as_str).collect();
    let violation = format!("{package}: these modules import each other in a circle: {}", cyclic.join(", "));
    let mut violations = Vec::from_iter((!cyclic.is_empty()).then_some(violation));
    for (_, one, others) in SEPARATE.iter().filter(|(name, ..)| *name == package) {
        let linked = others.iter().filter(|other| reaches(&imports, one, other) || reaches(&imports, other, one));
        violations.extend(linked.map(|other| format!("{package}: {one} and {other} must not import each other")));
    }
    Ok(violations)
}

/// The CLI's command modules that make a deploy.
const DEPLOY_PATH: [&str; 10] = ["app", "build", "compose", "deploy", "plan", "project", "release", "scope", "source", "stage"];

/// Reports the modules of [`DEPLOY_PATH`] that are part of a cycle. `sources` is as for [`check`], with the CLI's files.
pub(crate) fn check_deploy_path<'a>(sources: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Vec<String>> {
    let commands = sources.into_iter().filter_map(|(path, text)| Some((path.strip_prefix("commands/")?, text)));
    let mut imports = read_imports("floe", "commands", commands)?;
    for (module, used) in &mut imports {
        used.remove(module);
    }
    let cyclic = DEPLOY_PATH.into_iter().filter(|module| !imports.contains_key(*module) || reaches(&imports, module, module));
    Ok(cyclic.map(|module| format!("floe: commands::{module} is missing, or in an import circle")).collect())
}

/// What each module directly below `parent` imports from there.
fn read_imports<'a>(
    package: &str,
    parent: &str,
    sources: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (path, text) in sources.into_iter().filter(|(path, _)| !path.ends_with("tests.rs")) {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let tokens = TokenStream::from_str(code).map_err(|error| anyhow!("{package}: {path}: {error}"))?;
        let module = path.split(['/', '.']).next().unwrap_or_default();
        let is_top_level = [format!("{module}.rs"), format!("{module}/mod.rs")].iter().any(|own| own == path);
        let roots: &[&str] = if is_top_level { &[parent, "super"] } else { &[parent] };
        collect_imports(tokens, roots, imports.entry(module.to_owned()).or_default());
    }
    Ok(imports)
}

/// Adds to `names` the segment that follows the root in each path that starts with one of `roots`, such as `a` in `crate::a::B`.
fn collect_imports(stream: TokenStream, roots: &[&str], names: &mut BTreeSet<String>) {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    for window in tokens.windows(4) {
        let [TokenTree::Ident(root), TokenTree::Punct(_), TokenTree::Punct(_), next] = window else { continue };
        match next {
            _ if !roots.iter().any(|name| root == name) => {}
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
                let items: Vec<TokenTree> = group.stream().into_iter().collect();
                let paths = items.split(|token| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ','));
                names.extend(paths.filter_map(|path| path.first().map(ToString::to_string)));
            }
            name => _ = names.insert(name.to_string()),
        }
    }
    for token in tokens {
        if let TokenTree::Group(group) = token {
            collect_imports(group.stream(), roots, names);
        }
    }
}

fn reaches(imports: &BTreeMap<String, BTreeSet<String>>, from: &str, to: &str) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![from]);
    while let Some(next) = pending.pop() {
        pending.extend(imports.get(next).into_iter().flatten().map(String::as_str).filter(|used| seen.insert(*used)));
    }
    seen.contains(to)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn controllers_cannot_reach_the_endpoints() {
        let with = |text| check("floe-server", [("controllers/a.rs", text), ("b.rs", "use crate::http;"), ("http.rs", "")]).unwrap();
        assert_eq!(with(""), [""; 0]);
        assert_eq!(with("use crate::b;"), ["floe-server: controllers and http must not import each other"]);
    }

    #[test]
    fn cycles_are_reported() {
        let cycle = |last: &str| {
            let sources = [("lib.rs", ""), ("a.rs", "use crate::{b::{X, Y}, c};"), ("b/x.rs", "fn f() { crate::c::g() }"), ("c.rs", last)];
            check("p", sources).unwrap().concat().replace("p: these modules import each other in a circle: ", "")
        };
        assert_eq!(cycle("// crate::a\n#[cfg(test)]\nmod tests { use crate::a; }"), "");
        assert_eq!(cycle("use super::b::X;"), "b, c");
        assert_eq!(cycle("use crate::Reexported;"), "a, b, c, lib");
    }
}
