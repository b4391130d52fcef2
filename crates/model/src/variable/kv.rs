//! Consul keys stored as variables: the key `shop/greeting` is the variable `nomad/kv/shop/greeting`.
//!
//! Every task may read these variables in its own namespace. The prefix was reserved before, so that grant exposes no older variable.

use crate::{Task, node::store_attribute};

/// The path prefix of all keys.
pub const PREFIX: &str = "nomad/kv/";
/// The attribute of nodes that can read keys from variables. A task with a constraint on it reads them there even if its node has Consul.
pub const NODE_ATTRIBUTE: &str = "floe.kv";
/// The node attribute with the comma-separated `consul.paths`, where `/` allows everything.
pub const CONSUL_PATHS_ATTRIBUTE: &str = "consul.paths";

/// The path of the variable that holds `key`. A byte that paths do not allow, and `~` itself, is written as `~` and two hexadecimal digits.
pub fn path_of(key: &str) -> String {
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-_/".contains(&byte) { char::from(byte).to_string() } else { format!("~{byte:02X}") }
    };
    format!("{PREFIX}{}", key.bytes().map(escape).collect::<String>())
}

/// The key that a variable holds; `None` unless `path` is a result of [`path_of`].
pub fn key_of(path: &str) -> Option<String> {
    let mut parts = path.strip_prefix(PREFIX)?.split('~');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok().filter(|key| path_of(key) == path)
}

/// Where a task's templates read keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The node's Consul.
    Consul,
    /// The variables below [`PREFIX`].
    Variables,
}

impl Source {
    /// The attribute that is `true` on the nodes that offer this source.
    pub fn attribute(self) -> String {
        match self {
            Source::Consul => store_attribute("consul"),
            Source::Variables => NODE_ATTRIBUTE.to_owned(),
        }
    }

    /// The source that the task's constraints select, if any.
    pub fn of(task: &Task) -> Option<Source> {
        [Source::Variables, Source::Consul].into_iter().find(|source| {
            let target = format!("${{attr.{}}}", source.attribute());
            task.constraints.iter().any(|c| c.l_target == target && c.r_target == "true" && matches!(c.operand.as_str(), "=" | "==" | "is"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::check_path, *};

    #[test]
    fn every_key_has_exactly_one_path() {
        assert_eq!(path_of("shop/app.yml"), "nomad/kv/shop/app~2Eyml");
        for key in ["a", "a/b-c_d", "example.com/cert.pem", "~2E", "grüße und mehr", "a@b"] {
            assert_eq!((key_of(&path_of(key)).as_deref(), check_path(&path_of(key))), (Some(key), Ok(())));
        }
        for path in ["nomad/kv/~41", "nomad/kv/a~2e", "nomad/kv/a~", "nomad/kv/~FF", "nomad/kv/a.b", "nomad/kv"] {
            assert!(key_of(path).is_none() && check_path(path).is_err(), "{path}");
        }
        assert!(check_path("nomad/kv/a.b").is_err_and(|error| error.to_string().contains("nomad/kv/a~2Eb")));
    }
}
