//! The warning about ACL tokens that a restore makes valid again. Never shows a secret or its hash.

use floe_model::{Timestamp, acl::Token};
use floe_state::State;

/// Returns a warning that lists the unexpired tokens in `restored` that are missing from `before` or have different permissions there.
/// `None` if there are none.
pub fn restored_tokens_warning(before: &State, restored: &State, now: Timestamp) -> Option<String> {
    let is_unchanged = |t: &Token| before.token_by_hash(&t.hash).is_some_and(|old| (&old.kind, &old.policies) == (&t.kind, &t.policies));
    let tokens = restored.tokens().filter(|token| !token.is_expired(now) && !is_unchanged(token));
    let mut lines: Vec<String> = tokens.map(|t| format!("  {}  {}  {:?}  policies {:?}", t.accessor, t.kind, t.name, t.policies)).collect();
    lines.sort();
    let heading = "the snapshot brings back these ACL tokens; delete any that must stay revoked with `floe acl token delete ACCESSOR`:";
    (!lines.is_empty()).then(|| format!("{heading}\n{}", lines.join("\n")))
}
