//! Finds Nix store paths, `/nix/store/<digest>-<name>`, in text.

/// The length of the digest that starts a store path's name.
const DIGEST_CHARS: usize = 32;
/// The letters that Nix's base-32 alphabet omits, so that digests do not spell words.
const OMITTED_LETTERS: &str = "eotu";

/// The paths in `store` that appear anywhere in `text`. For `/nix/store/<digest>-hello/bin/hello`, that is `/nix/store/<digest>-hello`.
pub fn find_store_paths<'t>(store: &str, text: &'t str) -> impl Iterator<Item = &'t str> {
    let prefix_len = store.len() + 1;
    text.match_indices(store).filter_map(move |(start, _)| {
        let rest = text.get(start..)?;
        let name = rest.get(prefix_len..).filter(|_| rest.as_bytes().get(store.len()) == Some(&b'/'))?;
        let length = name.bytes().position(|b| !is_name_byte(b)).unwrap_or(name.len());
        // Drop trailing dots, which may be sentence punctuation in a configuration file.
        let name = name.get(..length)?.trim_end_matches('.');
        is_name(name).then(|| rest.get(..prefix_len + name.len())).flatten()
    })
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+-._?=".contains(&byte)
}

/// Whether this is a valid store path name. Derivations are excluded: they are build recipes, not something to run.
fn is_name(name: &str) -> bool {
    let is_digest = |c: char| (c.is_ascii_lowercase() || c.is_ascii_digit()) && !OMITTED_LETTERS.contains(c);
    name.split_once('-').is_some_and(|(digest, rest)| {
        digest.len() == DIGEST_CHARS && digest.chars().all(is_digest) && !rest.is_empty() && !rest.ends_with(".drv")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELLO: &str = "/nix/store/x6ibccl4li5bqnzzgc0b0197rlrrfsp5-hello-2.12";

    fn paths_in(text: &str) -> Vec<&str> {
        find_store_paths("/nix/store", text).collect()
    }

    #[test]
    fn paths_are_found_anywhere_in_text() {
        assert_eq!(paths_in(HELLO), [HELLO]);
        assert_eq!(paths_in(&format!("{HELLO}/bin/hello")), [HELLO]);
        assert_eq!(paths_in(&format!("PATH={HELLO}/bin:{HELLO}/sbin; # of {HELLO}.")), [HELLO; 3]);
        assert_eq!(paths_in(&format!("ä{HELLO}ä")), [HELLO]);
    }

    #[test]
    fn malformed_paths_are_ignored() {
        let digest = "x6ibccl4li5bqnzzgc0b0197rlrrfsp5";
        for text in ["", "/nix/store", "/nix/store/", "/nix/store/hello", "/nix/storeä", "/nix/store/ä"] {
            assert_eq!(paths_in(text), [""; 0], "{text}");
        }
        for name in [
            digest.to_owned(),
            format!("{digest}-"),
            format!("{digest}-."),
            format!("{digest}-x.drv"),
            format!("{}-x", digest.replace('x', "e")),
            format!("{digest}0-x"),
        ] {
            assert_eq!(paths_in(&format!("/nix/store/{name}")), [""; 0], "{name}");
        }
        assert_eq!(paths_in(&format!("/nix/store2/{digest}-x")), [""; 0]);
    }
}
