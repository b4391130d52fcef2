//! Reads the forward chains of nftables, which include those of iptables-nft. Attribute numbers are those of `nf_tables.h`.

use std::collections::BTreeMap;

use super::filter::{Condition, Field, Filter, Rule, Verdict};
use super::{Firewall, Origin};
use crate::attributes::{attributes, find, text, u32_be};
use crate::error::KernelError;
use crate::kernel::Kernel;
use crate::nft::{Listing, TableFamily, is_dormant};

const HOOK_FORWARD: u32 = 2;
const POLICY_DROP: u32 = 0;
const DATA_VALUE: u16 = 1;

fn number(body: &[u8], kind: u16) -> Option<u32> {
    find(body, kind).and_then(u32_be)
}

fn name(body: &[u8], kind: u16) -> String {
    find(body, kind).map(text).unwrap_or_default()
}

fn value(body: &[u8], kind: u16) -> Option<Vec<u8>> {
    find(find(body, kind)?, DATA_VALUE).map(<[u8]>::to_vec)
}

/// All active base chains that see forwarded IPv4 packets.
pub(crate) fn read(kernel: &mut Kernel) -> Result<Vec<Firewall>, KernelError> {
    const TABLE: u16 = 1;
    const NAME: u16 = 3;
    const HOOK: u16 = 4;
    const HOOK_NUMBER: u16 = 1;
    const POLICY: u16 = 5;
    let mut found = Vec::new();
    for (family, keyword) in [(TableFamily::Ip, "ip"), (TableFamily::Inet, "inet")] {
        let tables = kernel.list(family, Listing::Tables)?;
        for chain in kernel.list(family, Listing::Chains)? {
            let (table, base_chain) = (name(&chain, TABLE), name(&chain, NAME));
            let is_forward = find(&chain, HOOK).and_then(|hook| number(hook, HOOK_NUMBER)) == Some(HOOK_FORWARD);
            if is_forward && !tables.iter().any(|t| name(t, TABLE) == table && is_dormant(t)) {
                let chains = Table { kernel, family, name: &table }.reachable_from(&base_chain)?;
                let filter = Filter { base_chain, policy_drops: number(&chain, POLICY) == Some(POLICY_DROP), chains };
                found.push(Firewall { origin: Origin::Nftables { family: keyword, table }, filter });
            }
        }
    }
    Ok(found)
}

struct Table<'a> {
    kernel: &'a mut Kernel,
    family: TableFamily,
    name: &'a str,
}

/// The field that was last loaded into a register.
struct LoadedField {
    register: u32,
    field: Field,
    mask: Vec<u8>,
}

/// A set element. Its key is `None` if the set has intervals or a catch-all.
struct Element {
    key: Option<Vec<u8>>,
    verdict: Option<Verdict>,
}

impl Table<'_> {
    fn reachable_from(&mut self, entry: &str) -> Result<BTreeMap<String, Vec<Rule>>, KernelError> {
        const EXPRESSIONS: u16 = 4;
        let (mut chains, mut pending) = (BTreeMap::new(), vec![entry.to_owned()]);
        while let Some(chain) = pending.pop() {
            if chains.contains_key(&chain) {
                continue;
            }
            let mut rules = Vec::new();
            for rule in self.kernel.list(self.family, Listing::Rules { table: self.name, chain: Some(&chain) })? {
                rules.extend(self.translate(find(&rule, EXPRESSIONS).unwrap_or_default())?);
            }
            for rule in &rules {
                if let Verdict::Jump(target) | Verdict::Goto(target) = &rule.verdict {
                    pending.push(target.clone());
                }
            }
            chains.insert(chain, rules);
        }
        Ok(chains)
    }

    /// Translates an nftables rule into one rule per verdict that it can reach; a verdict map yields several.
    fn translate(&mut self, expressions: &[u8]) -> Result<Vec<Rule>, KernelError> {
        let (mut conditions, mut loaded) = (Vec::new(), None::<LoadedField>);
        for (_, expression) in attributes(expressions) {
            let (kind, data) = (name(expression, 1), find(expression, 2).unwrap_or_default());
            let previous = loaded.take();
            let mut verdict = None;
            match kind.as_str() {
                "counter" | "log" => {}
                "meta" | "ct" | "payload" => loaded = load(&kind, data),
                "bitwise" => loaded = previous.and_then(|previous| apply_mask(previous, data)),
                "cmp" => conditions.push(previous.and_then(|previous| compare(&previous, data)).unwrap_or(Condition::Unknown)),
                "lookup" if number(data, LOOKUP_DESTINATION) == Some(0) => return self.verdict_map(previous, data, &conditions),
                "lookup" => conditions.push(self.set_condition(previous, data)?),
                "match" => conditions.extend(match_extension(data)),
                "target" => verdict = Verdict::from_extension(&name(data, 1)),
                "immediate" => verdict = find(data, 2).and_then(parse_verdict),
                "reject" => verdict = Some(Verdict::Drop),
                "queue" | "synproxy" => verdict = Some(Verdict::Accept),
                _ => conditions.push(Condition::Unknown),
            }
            if let Some(verdict) = verdict {
                return Ok(vec![Rule { conditions, verdict }]);
            }
        }
        Ok(Vec::new())
    }

    fn set_condition(&mut self, loaded: Option<LoadedField>, lookup: &[u8]) -> Result<Condition, KernelError> {
        // Treat address sets as unknown instead of reading them: they can be block lists with millions of entries.
        let loaded = loaded.filter(|l| l.is_source_of(lookup, LOOKUP_SOURCE) && !matches!(l.field, Field::Source | Field::Destination));
        let Some(loaded) = loaded else { return Ok(Condition::Unknown) };
        let keys: Option<Vec<_>> = self.elements(lookup)?.into_iter().map(|element| element.key).collect();
        Ok(keys.map_or(Condition::Unknown, |keys| loaded.one_of(keys, number(lookup, LOOKUP_FLAGS) == Some(1))))
    }

    fn verdict_map(&mut self, loaded: Option<LoadedField>, lookup: &[u8], before: &[Condition]) -> Result<Vec<Rule>, KernelError> {
        let loaded = loaded.filter(|l| l.is_source_of(lookup, LOOKUP_SOURCE));
        let rule = |element: Element| {
            let key_matches = loaded.as_ref().zip(element.key).map_or(Condition::Unknown, |(loaded, key)| loaded.one_of(vec![key], false));
            Some(Rule { conditions: before.iter().cloned().chain([key_matches]).collect(), verdict: element.verdict? })
        };
        Ok(self.elements(lookup)?.into_iter().filter_map(rule).collect())
    }

    fn elements(&mut self, lookup: &[u8]) -> Result<Vec<Element>, KernelError> {
        const ELEMENTS: u16 = 3;
        const KEY: u16 = 1;
        const DATA: u16 = 2;
        const FLAGS: u16 = 3;
        let lists = self.kernel.list(self.family, Listing::Elements { table: self.name, set: &name(lookup, LOOKUP_SET) })?;
        let all = || lists.iter().filter_map(|list| find(list, ELEMENTS)).flat_map(attributes).map(|(_, element)| element);
        let is_exact = all().all(|element| number(element, FLAGS).unwrap_or(0) == 0);
        Ok(all().map(|e| Element { key: value(e, KEY).filter(|_| is_exact), verdict: find(e, DATA).and_then(parse_verdict) }).collect())
    }
}

const LOOKUP_SET: u16 = 1;
const LOOKUP_SOURCE: u16 = 2;
const LOOKUP_DESTINATION: u16 = 3;
const LOOKUP_FLAGS: u16 = 5;

impl LoadedField {
    /// Whether the expression's `source` attribute names this register. False for a concatenation, which starts in an earlier register.
    fn is_source_of(&self, expression: &[u8], source: u16) -> bool {
        number(expression, source) == Some(self.register)
    }

    fn one_of(&self, values: Vec<Vec<u8>>, is_negated: bool) -> Condition {
        Condition::OneOf { field: self.field, mask: self.mask.clone(), values, is_negated }
    }
}

fn load(kind: &str, data: &[u8]) -> Option<LoadedField> {
    const NETWORK_HEADER: u32 = 1;
    let (register, key_or_base, offset) = (number(data, 1)?, number(data, 2)?, number(data, 3));
    let field = match (kind, key_or_base, offset) {
        ("meta", 6, _) => Field::InputInterface,
        ("meta", 7, _) => Field::OutputInterface,
        ("meta", 15, _) => Field::Family,
        ("meta", 16, _) | ("payload", NETWORK_HEADER, Some(9)) => Field::Protocol,
        ("payload", NETWORK_HEADER, Some(12)) => Field::Source,
        ("payload", NETWORK_HEADER, Some(16)) => Field::Destination,
        ("ct", 0, _) => Field::State,
        ("ct", 2, _) => Field::Status,
        _ => return None,
    };
    Some(LoadedField { register, field, mask: Vec::new() })
}

fn apply_mask(loaded: LoadedField, data: &[u8]) -> Option<LoadedField> {
    let (register, mask, xor) = (number(data, 2)?, value(data, 4)?, value(data, 5)?);
    let is_plain = loaded.is_source_of(data, 1) && loaded.mask.is_empty() && xor.iter().all(|byte| *byte == 0);
    is_plain.then_some(LoadedField { register, field: loaded.field, mask })
}

fn compare(loaded: &LoadedField, data: &[u8]) -> Option<Condition> {
    const NOT_EQUAL: u32 = 1;
    let (operator, operand) = (number(data, 2)?, value(data, 3)?);
    (loaded.is_source_of(data, 1) && operator <= NOT_EQUAL).then(|| loaded.one_of(vec![operand], operator == NOT_EQUAL))
}

fn match_extension(data: &[u8]) -> Option<Condition> {
    let (extension, revision, info) = (name(data, 1), number(data, 2).unwrap_or(0), find(data, 3).unwrap_or_default());
    Condition::from_extension(&extension, revision, info)
}

fn parse_verdict(data: &[u8]) -> Option<Verdict> {
    let verdict = find(data, 2)?;
    let (code, chain) = (number(verdict, 1)?.cast_signed(), name(verdict, 2));
    match code {
        libc::NF_DROP => Some(Verdict::Drop),
        libc::NFT_CONTINUE | libc::NFT_BREAK => None,
        libc::NFT_JUMP => Some(Verdict::Jump(chain)),
        libc::NFT_GOTO => Some(Verdict::Goto(chain)),
        libc::NFT_RETURN => Some(Verdict::Return),
        _ => Some(Verdict::Accept),
    }
}
