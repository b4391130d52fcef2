//! Nix builtins that this evaluator does not support, because they need the store, the network, the machine or the clock. They fail when
//! evaluated, not when merely mentioned.

/// The qualified names of the unsupported `builtins` attributes.
pub(super) const NAMES: &[&str] = &[
    "builtins.addDrvOutputDependencies",
    "builtins.appendContext",
    "builtins.break",
    "builtins.convertHash",
    "builtins.currentSystem",
    "builtins.currentTime",
    "builtins.derivation",
    "builtins.derivationStrict",
    "builtins.exec",
    "builtins.fetchClosure",
    "builtins.fetchGit",
    "builtins.fetchMercurial",
    "builtins.fetchTarball",
    "builtins.fetchTree",
    "builtins.fetchurl",
    "builtins.filterSource",
    "builtins.findFile",
    "builtins.flakeRefToString",
    "builtins.genericClosure",
    "builtins.getContext",
    "builtins.getEnv",
    "builtins.getFlake",
    "builtins.hashFile",
    "builtins.importNative",
    "builtins.nixPath",
    "builtins.nixVersion",
    "builtins.outputOf",
    "builtins.parseFlakeRef",
    "builtins.path",
    "builtins.placeholder",
    "builtins.readFileType",
    "builtins.scopedImport",
    "builtins.storeDir",
    "builtins.storePath",
    "builtins.toFile",
    "builtins.toPath",
    "builtins.toXML",
    "builtins.unsafeDiscardOutputDependency",
    "builtins.unsafeGetAttrPos",
];

/// The unsupported builtins that Nix also binds without the `builtins.` prefix.
const GLOBALS: [&str; 10] = [
    "break",
    "derivation",
    "derivationStrict",
    "fetchGit",
    "fetchMercurial",
    "fetchTarball",
    "fetchTree",
    "placeholder",
    "scopedImport",
    "fetchurl",
];

/// Returns `name` if it is an unsupported global builtin.
pub(crate) fn unsupported_global(name: &str) -> Option<&str> {
    GLOBALS.contains(&name).then_some(name)
}

/// The error message for an unsupported feature.
pub(crate) fn unsupported_message(feature: &str) -> String {
    format!("not supported in floe's evaluator: {feature}")
}
