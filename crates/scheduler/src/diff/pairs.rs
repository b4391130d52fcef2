//! Matches the items of two lists: equal items first, then items with the same name.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The fields that can identify a list item, in order of preference.
const IDENTITY_FIELDS: &[&str] = &["Name", "Label", "ID", "DestPath", "Destination", "Attribute", "GetterSource", "Value", "Type"];

/// The name that identifies an item; `None` if only its whole content distinguishes it.
pub(super) fn identity<'v>(key: &str, item: &'v Value) -> Option<&'v str> {
    let text = |key: &str| item.get(key).and_then(Value::as_str).filter(|text| !text.is_empty());
    if key.is_empty() { IDENTITY_FIELDS.iter().find_map(|key| text(key)) } else { text(key) }
}

/// Pairs up the items of both lists: the old items in order, then the items that are only in the new list. `key` is the identifying field;
/// if empty, it is detected.
pub(super) fn pairs<'v>(key: &str, old: &'v [Value], new: &'v [Value]) -> impl Iterator<Item = (Option<&'v Value>, Option<&'v Value>)> {
    let matched_indexes = matched_indexes(key, old, new);
    let taken: BTreeSet<usize> = matched_indexes.iter().flatten().copied().collect();
    let added: Vec<_> = new.iter().enumerate().filter(|(i, _)| !taken.contains(i)).map(|(_, item)| (None, Some(item))).collect();
    let both = old.iter().zip(matched_indexes).map(|(item, matched)| (Some(item), matched.and_then(|i| new.get(i))));
    both.collect::<Vec<_>>().into_iter().chain(added)
}

/// For each old item, the index of its match in the new list.
pub(super) fn matched_indexes(key: &str, old: &[Value], new: &[Value]) -> Vec<Option<usize>> {
    let mut found = vec![None; old.len()];
    match_by(&|item| Some(item.to_string()), old, new, &mut found);
    match_by(&|item| identity(key, item).map(str::to_owned), old, new, &mut found);
    found
}

/// Matches each unmatched old item to the first unmatched new item with the same name.
fn match_by(name: &dyn Fn(&Value) -> Option<String>, old: &[Value], new: &[Value], found: &mut [Option<usize>]) {
    let taken: BTreeSet<usize> = found.iter().flatten().copied().collect();
    let mut unmatched: BTreeMap<String, VecDeque<usize>> = BTreeMap::new();
    for (i, item) in new.iter().enumerate().filter(|(i, _)| !taken.contains(i)) {
        if let Some(name) = name(item) {
            unmatched.entry(name).or_default().push_back(i);
        }
    }
    for (item, matched) in old.iter().zip(found).filter(|(_, matched)| matched.is_none()) {
        *matched = name(item).and_then(|name| unmatched.get_mut(&name)?.pop_front());
    }
}
