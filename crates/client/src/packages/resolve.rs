//! Resolves a path in a package as the task will see it.

use crate::closures::Sources;
use std::path::{Component, Path, PathBuf};

/// Maximum number of symlinks in one path, as in Linux.
const MAX_LINKS: usize = 40;

/// Returns where the file is on this host, without symlinks. A package's links must not lead the agent outside the store, and a link to an
/// uploaded store path leads to where that is unpacked.
pub(super) fn resolve_in_store(package: &Path, relative: &str, uploaded: &Sources) -> Option<PathBuf> {
    let store = package.parent()?;
    let on_host = |path: &Path| {
        let mut parts = path.strip_prefix(store).ok()?.iter();
        let top = store.join(parts.next()?);
        Some(parts.fold(uploaded.get(&top).unwrap_or(&top).clone(), |path, part| path.join(part)))
    };
    let mut path = package.join(relative);
    'links: for _ in 0..=MAX_LINKS {
        let (mut resolved, mut rest) = (PathBuf::new(), path.components());
        while let Some(component) = rest.next() {
            if component == Component::ParentDir {
                resolved.pop();
                continue;
            }
            resolved.push(component);
            if store.starts_with(&resolved) {
                continue;
            }
            let host = on_host(&resolved)?;
            if host.symlink_metadata().ok()?.is_symlink() {
                path = resolved.parent()?.join(host.read_link().ok()?).join(rest.as_path());
                continue 'links;
            }
        }
        return on_host(&resolved);
    }
    None
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::{fs, os::unix::fs::symlink};

    #[test]
    fn links_lead_to_uploaded_paths_but_not_out_of_the_store() {
        let dir = tempfile::tempdir().unwrap();
        let (env, tool) = (dir.path().join("1"), dir.path().join("2"));
        [&env, &tool.join("bin")].into_iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
        for (name, target) in [("bin", "/store/tool/bin"), ("up", "../tool/./bin"), ("etc", "/etc"), ("out", "../../etc"), ("loop", "loop")]
        {
            symlink(target, env.join(name)).unwrap();
        }
        let uploaded = Sources::from([("/store/env".into(), env), ("/store/tool".into(), tool.clone())]);
        let resolved =
            ["bin", "up", "etc", "out", "loop", "missing"].map(|name| resolve_in_store(Path::new("/store/env"), name, &uploaded));
        assert_eq!(resolved, [Some(tool.join("bin")), Some(tool.join("bin")), None, None, None, None]);
    }
}
