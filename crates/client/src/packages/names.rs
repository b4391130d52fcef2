//! Finds Nix store paths, `/nix/store/<digest>-<name>`, in text.

/// The length of the digest that starts a store path's name.
const DIGEST_CHARS: usize = 32;
/// The letters that Nix's base-32 alphabet omits, so that digests do not spell words.
const NO_DIGEST: &str = "eotu";

/// The paths in `store` that appear anywhere in `text`. For `/nix/store/<digest>-hello/bin/hello`, that is `/nix/store/<digest>-hello`.
pub(crate) fn named_in<'t>(store: &str, text: &'t str) -> impl Iterator<Item = &'t str> {
    let before = store.len() + 1;
    text.match_indices(store).filter_map(move |(at, _)| {
        let rest = text.get(at..)?;
        let name = rest.get(before..).filter(|_| rest.as_bytes().get(store.len()) == Some(&b'/'))?;
        let length = name.bytes().position(|b| !is_of_a_name(b)).unwrap_or(name.len());
        // A trailing dot may be sentence punctuation in a configuration file.
        let name = name.get(..length)?.trim_end_matches('.');
        is_name(name).then(|| rest.get(..before + name.len())).flatten()
    })
}

fn is_of_a_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+-._?=".contains(&byte)
}

/// Whether this is a valid store path name. Derivations are excluded: they are build recipes, not something to run.
fn is_name(name: &str) -> bool {
    let is_digest = |c: char| (c.is_ascii_lowercase() || c.is_ascii_digit()) && !NO_DIGEST.contains(c);
    name.split_once('-').is_some_and(|(digest, rest)| {
        digest.len() == DIGEST_CHARS && digest.chars().all(is_digest) && !rest.is_empty() && !rest.ends_with(".drv")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELLO: &str = "/nix/store/x6ibccl4li5bqnzzgc0b0197rlrrfsp5-hello-2.12";

    fn found(text: &str) -> Vec<&str> {
        named_in("/nix/store", text).collect()
    }

    #[test]
    fn paths_are_found_wherever_they_stand() {
        assert_eq!(found(HELLO), [HELLO]);
        assert_eq!(found(&format!("{HELLO}/bin/hello")), [HELLO]);
        assert_eq!(found(&format!("PATH={HELLO}/bin:{HELLO}/sbin; # of {HELLO}.")), [HELLO; 3]);
        assert_eq!(found(&format!("ä{HELLO}ä")), [HELLO]);
    }

    #[test]
    fn what_only_looks_like_one_is_none() {
        let digest = "x6ibccl4li5bqnzzgc0b0197rlrrfsp5";
        for text in ["", "/nix/store", "/nix/store/", "/nix/store/hello", "/nix/storeä", "/nix/store/ä"] {
            assert_eq!(found(text), [""; 0], "{text}");
        }
        for name in [
            digest.to_owned(),
            format!("{digest}-"),
            format!("{digest}-."),
            format!("{digest}-x.drv"),
            format!("{}-x", digest.replace('x', "e")),
            format!("{digest}0-x"),
        ] {
            assert_eq!(found(&format!("/nix/store/{name}")), [""; 0], "{name}");
        }
        assert_eq!(found(&format!("/nix/store2/{digest}-x")), [""; 0]);
    }
}
