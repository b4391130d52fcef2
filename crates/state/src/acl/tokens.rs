//! The table of ACL tokens, with the indexes that keep a write independent of its size.

use crate::{
    Digest,
    declare::{AnyTable, Flush, Storage},
    table::Rows,
};
use floe_model::{Timestamp, acl::Token};
use imbl::OrdSet;
use std::{ops::Deref, sync::Arc};

/// Tokens by the hash of their secret, which also ends each index entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tokens {
    rows: Rows<String, Arc<Token>>,
    by_accessor: OrdSet<(Arc<str>, Arc<str>)>,
    by_expiry: OrdSet<(Timestamp, Arc<str>)>,
}

impl Tokens {
    pub(crate) fn with_accessor(&self, accessor: &str) -> Option<&Arc<Token>> {
        let (_, hash) = self.by_accessor.get_next(&(accessor.into(), Arc::default()))?;
        self.rows.get(&**hash).filter(|token| token.accessor == accessor)
    }

    /// The hashes of the expired tokens.
    pub(crate) fn expired(&self, now: Timestamp) -> impl Iterator<Item = String> {
        self.by_expiry.iter().take_while(move |(end, _)| *end <= now).map(|(_, hash)| hash.to_string())
    }
}

impl Deref for Tokens {
    type Target = Rows<String, Arc<Token>>;
    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl Storage for Tokens {
    type Key = String;
    type Row = Token;
    type Encoded = Vec<Token>;
    fn find(&self, hash: &String) -> Option<&Arc<Token>> {
        self.rows.get(hash)
    }
    fn all(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.rows.values()
    }
    fn set(&mut self, hash: String, token: Arc<Token>) {
        self.unset(&hash);
        self.by_accessor.insert((token.accessor.as_str().into(), hash.as_str().into()));
        self.by_expiry.extend(token.expires.map(|end| (end, hash.as_str().into())));
        self.rows.insert(hash, token);
    }
    fn unset(&mut self, hash: &String) -> Option<Arc<Token>> {
        let old = self.rows.remove(hash)?;
        self.by_accessor.remove(&(old.accessor.as_str().into(), hash.as_str().into()));
        if let Some(end) = old.expires {
            self.by_expiry.remove(&(end, hash.as_str().into()));
        }
        Some(old)
    }
}

impl AnyTable for Tokens {
    fn count(&self) -> usize {
        self.rows.len()
    }
    fn checksum(&self) -> Digest {
        self.rows.digest()
    }
    fn encode(&self, into: &mut Vec<u8>, flush: Flush<'_>) {
        self.rows.encode(into, flush);
    }
    fn bytes(&self) -> u64 {
        self.rows.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, option};
    use std::collections::BTreeSet;

    proptest::proptest! {
        #[test]
        fn indexes_agree_with_a_scan(steps in vec((0..6u8, option::of((0..4u8, option::of(1..4i64)))), 0..30)) {
            let mut tokens = Tokens::default();
            for (hash, content) in steps {
                let hash = hash.to_string();
                let Some((accessor, end)) = content else {
                    tokens.unset(&hash);
                    continue;
                };
                tokens.set(hash.clone(), Arc::new(Token { hash, accessor: accessor.to_string(), expires: end.map(Timestamp), ..Token::default() }));
            }
            for (accessor, now) in (0..5).map(|n| (n.to_string(), Timestamp(n))) {
                assert_eq!(tokens.with_accessor(&accessor), tokens.all().find(|token| token.accessor == accessor));
                let expired: BTreeSet<_> = tokens.all().filter(|token| token.is_expired(now)).map(|token| token.hash.clone()).collect();
                assert_eq!(expired, tokens.expired(now).collect());
            }
        }
    }
}
