//! Constraints and affinities, compiled for evaluation against many nodes.

use super::{cache::CheckKey, target, units, version::Requirement};
use floe_model::{
    Node,
    group::{Affinity, Constraint},
};
use regex::{Regex, RegexBuilder};
use std::cmp::Ordering;

/// Maximum size of a compiled regex, in bytes. Job registration enforces the same limit.
const MAX_PATTERN_BYTES: usize = 1 << 20;

/// A comparison of two targets.
#[derive(Debug)]
pub(crate) struct Condition<'a> {
    left: &'a str,
    right: &'a str,
    operand: &'a str,
    operator: Operator,
}

/// The comparison operator. Regexes and version requirements are compiled once, unless the right side depends on the node.
#[derive(Debug)]
enum Operator {
    Equal,
    NotEqual,
    Order(fn(Ordering) -> bool),
    Regexp(Option<Regex>),
    Version(Option<Requirement>),
    /// The right side is compiled for each node.
    PerNode(PerNode),
    ContainsAll,
    ContainsAny,
    IsSet,
    IsNotSet,
    /// Never holds.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
enum PerNode {
    Regexp,
    Version { strict: bool },
}

impl<'a> Condition<'a> {
    /// Compiles a constraint; `None` for `distinct_*` constraints, which depend on other allocations and not only on the node.
    pub(crate) fn from_constraint(c: &'a Constraint) -> Option<Self> {
        (!c.operand.starts_with("distinct_")).then(|| Self::new(&c.l_target, &c.operand, &c.r_target))
    }

    /// Compiles an affinity.
    pub(crate) fn from_affinity(a: &'a Affinity) -> Self {
        Self::new(&a.l_target, &a.operand, &a.r_target)
    }

    fn new(left: &'a str, operand: &'a str, right: &'a str) -> Self {
        Self { left, right, operand, operator: Operator::new(operand, right) }
    }

    /// The condition's key in the feasibility cache.
    pub(crate) fn cache_key(&self) -> CheckKey {
        CheckKey::Condition { left: self.left.to_owned(), operand: self.operand.to_owned(), right: self.right.to_owned() }
    }

    /// Whether the condition holds on `node`.
    pub(crate) fn holds(&self, node: &Node) -> bool {
        self.operator.holds(target::resolve(self.left, node), target::resolve(self.right, node))
    }

    /// Whether the condition holds with targets resolved by `resolve`. Values with units are compared as quantities.
    pub(crate) fn holds_with(&self, resolve: impl Fn(&str) -> Option<String>) -> bool {
        let (left, right) = (resolve(self.left), resolve(self.right));
        match left.as_deref().zip(right.as_deref()).and_then(|(l, r)| units::to_common_unit(l, r)).filter(|_| self.operator.is_comparison())
        {
            Some((left, right)) => self.operator.holds(Some(&left), Some(&right)),
            None => self.operator.holds(left.as_deref(), right.as_deref()),
        }
    }

    /// Whether a condition on the device ID target `ids` allows one device instance. For set and equality operators the instance's ID must
    /// be listed; for other operators it must satisfy the condition on its own.
    pub(crate) fn allows_instance(&self, ids: &str, resolve: impl Fn(&str) -> Option<String>) -> bool {
        let (left, right) = (resolve(self.left), resolve(self.right));
        match self.operator {
            Operator::ContainsAll | Operator::ContainsAny | Operator::Equal => {
                let (id, listed) = if self.left == ids { (left, right) } else { (right, left) };
                id.zip(listed).is_some_and(|(id, listed)| members(&listed).any(|m| m == id))
            }
            _ => self.operator.holds(left.as_deref(), right.as_deref()),
        }
    }

    /// Whether either side is `target`.
    pub(crate) fn references(&self, target: &str) -> bool {
        self.left == target || self.right == target
    }
}

/// Formats the condition as the user wrote it, for explanations.
impl std::fmt::Display for Condition<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let operand = if self.operand.is_empty() { "=" } else { self.operand };
        write!(f, "{} {operand}", self.left)?;
        if !self.right.is_empty() {
            write!(f, " {}", self.right)?;
        }
        match self.operator {
            Operator::Regexp(None) => f.write_str(" (not a regular expression)"),
            Operator::Version(None) => f.write_str(" (not a version constraint)"),
            Operator::Unknown => f.write_str(" (unknown operator)"),
            _ => Ok(()),
        }
    }
}

impl Operator {
    fn new(operand: &str, right: &str) -> Self {
        let is_per_node = target::is_interpolated(right);
        match operand {
            "" | "=" | "==" | "is" => Operator::Equal,
            "!=" | "not" => Operator::NotEqual,
            "<" => Operator::Order(Ordering::is_lt),
            "<=" => Operator::Order(Ordering::is_le),
            ">" => Operator::Order(Ordering::is_gt),
            ">=" => Operator::Order(Ordering::is_ge),
            "regexp" if is_per_node => Operator::PerNode(PerNode::Regexp),
            "regexp" => Operator::Regexp(compile_regex(right)),
            "version" | "semver" if is_per_node => Operator::PerNode(PerNode::Version { strict: operand == "semver" }),
            "version" | "semver" => Operator::Version(Requirement::parse(right, operand == "semver")),
            "set_contains" | "set_contains_all" => Operator::ContainsAll,
            "set_contains_any" => Operator::ContainsAny,
            "is_set" => Operator::IsSet,
            "is_not_set" => Operator::IsNotSet,
            _ => Operator::Unknown,
        }
    }

    fn is_comparison(&self) -> bool {
        matches!(self, Operator::Equal | Operator::NotEqual | Operator::Order(_))
    }

    fn holds(&self, left: Option<&str>, right: Option<&str>) -> bool {
        match self {
            Operator::NotEqual => return left != right,
            Operator::IsSet => return left.is_some(),
            Operator::IsNotSet => return left.is_none(),
            _ => {}
        }
        let (Some(left), Some(right)) = (left, right) else { return false };
        match self {
            Operator::Equal => left == right,
            Operator::Order(expected) => expected(order(left, right)),
            Operator::Regexp(pattern) => pattern.as_ref().is_some_and(|p| p.is_match(left)),
            Operator::Version(requirement) => requirement.as_ref().is_some_and(|r| r.holds(left)),
            Operator::PerNode(PerNode::Regexp) => compile_regex(right).is_some_and(|p| p.is_match(left)),
            Operator::PerNode(PerNode::Version { strict }) => Requirement::parse(right, *strict).is_some_and(|r| r.holds(left)),
            Operator::ContainsAll => members(right).all(|expected| members(left).any(|m| m == expected)),
            Operator::ContainsAny => members(right).any(|expected| members(left).any(|m| m == expected)),
            Operator::NotEqual | Operator::IsSet | Operator::IsNotSet | Operator::Unknown => false,
        }
    }
}

fn compile_regex(text: &str) -> Option<Regex> {
    RegexBuilder::new(text).size_limit(MAX_PATTERN_BYTES).build().ok()
}

fn members(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

/// Compares as integers if both sides parse as such, else as floats, else as strings.
fn order(left: &str, right: &str) -> Ordering {
    if let (Ok(l), Ok(r)) = (left.parse::<i64>(), right.parse::<i64>()) {
        return l.cmp(&r);
    }
    if let (Ok(l), Ok(r)) = (left.parse::<f64>(), right.parse::<f64>())
        && let Some(order) = l.partial_cmp(&r)
    {
        return order;
    }
    left.cmp(right)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(left: Option<&str>, operand: &str, right: &str) -> bool {
        Operator::new(operand, right).holds(left, Some(right))
    }

    #[test]
    fn each_operator_matches_and_rejects() {
        for (left, operand, right, expected) in [
            (Some("a"), "=", "a", true),
            (Some("a"), "is", "b", false),
            (None, "==", "a", false),
            (Some("a"), "!=", "b", true),
            (Some("a"), "not", "a", false),
            (None, "!=", "a", true),
            (Some("9"), "<", "10", true),
            (Some("9.5"), "<", "10", true),
            (Some("9a"), "<", "10", false),
            (Some("3"), ">=", "3", true),
            (Some("3"), "<=", "2", false),
            (None, ">", "1", false),
            (Some("linux-6.1"), "regexp", "^linux-[0-9.]+$", true),
            (Some("linux"), "regexp", "[", false),
            (None, "regexp", ".*", false),
            (Some("1.5"), "version", ">= 1.2, < 2", true),
            (Some("1.5"), "version", "banana", false),
            (Some("1.5.0-rc.1"), "semver", "> 1.4.0", true),
            (Some("a, b,c"), "set_contains", "c,a", true),
            (Some("a,b"), "set_contains_all", "a,d", false),
            (Some("a,b"), "set_contains_any", "d, b", true),
            (Some("a,b"), "set_contains_any", "d", false),
            (Some(""), "is_set", "", true),
            (None, "is_set", "", false),
            (None, "is_not_set", "", true),
            (Some("a"), "is_not_set", "", false),
            (Some("a"), "sounds_like", "a", false),
        ] {
            assert_eq!(holds(left, operand, right), expected, "{left:?} {operand} {right:?}");
        }
    }

    #[test]
    fn the_right_side_may_differ_from_node_to_node() {
        let mut node = Node::default();
        node.attributes.insert("found".to_owned(), "1.5".to_owned());
        node.meta.insert("wanted".to_owned(), ">= 1.4".to_owned());
        let mut c =
            Constraint { l_target: "${attr.found}".to_owned(), r_target: "${meta.wanted}".to_owned(), operand: "version".to_owned() };
        assert!(Condition::from_constraint(&c).is_some_and(|c| c.holds(&node)));
        c.operand = "regexp".to_owned();
        assert!(Condition::from_constraint(&c).is_some_and(|c| !c.holds(&node)));
    }

    #[test]
    fn display_shows_the_source_and_any_error() {
        let display = |l: &str, o: &str, r: &str| Condition::new(l, o, r).to_string();
        assert_eq!(display("${attr.kernel.name}", "=", "windows"), "${attr.kernel.name} = windows");
        assert_eq!(display("${meta.x}", "is_set", ""), "${meta.x} is_set");
        assert_eq!(display("${meta.x}", "regexp", "["), "${meta.x} regexp [ (not a regular expression)");
        assert_eq!(display("${meta.x}", "version", "y"), "${meta.x} version y (not a version constraint)");
        assert_eq!(display("a", "like", "b"), "a like b (unknown operator)");
    }
}
