//! Describes the job language's schema as data, from which the flake's typed job options (`nix/lib/jobs`) are generated.

use serde_json::{Value as Json, json};

use crate::schema::{Cardinality, Child, JOB_FILE, Kind, Label};

/// One kind of block.
#[derive(Clone, Debug)]
pub struct BlockOutline {
    /// Unique among all blocks: the block's name, preceded by its parent's ID if a different block has the same name.
    pub id: String,
    /// Every position at which the block may appear, such as `job.group.task`.
    pub paths: Vec<String>,
    /// Its attributes and child blocks by name. Each is an object with a `type`, or with the `block` ID of a child.
    pub fields: Vec<(&'static str, Json)>,
}

/// Lists the blocks of a job file, outermost first.
pub fn job_outline() -> Vec<BlockOutline> {
    let mut blocks: Vec<(&Child, BlockOutline)> = Vec::new();
    let mut queue: std::collections::VecDeque<(&Child, String, String)> =
        JOB_FILE.children.iter().map(|child| (child, String::new(), child.name.to_owned())).collect();
    while let Some((child, parent_id, path)) = queue.pop_front() {
        let id = if let Some((_, block)) = blocks.iter_mut().find(|(known, _)| is_same_block(known, child)) {
            block.paths.push(path.clone());
            block.id.clone()
        } else {
            let is_taken = blocks.iter().any(|(_, block)| block.id == child.name);
            let id = if is_taken { format!("{parent_id}.{}", child.name) } else { child.name.to_owned() };
            blocks.push((child, BlockOutline { id: id.clone(), paths: vec![path.clone()], fields: Vec::new() }));
            id
        };
        queue.extend(child.schema.children.iter().map(|inner| (inner, id.clone(), format!("{path}.{}", inner.name))));
    }
    let id_of = |wanted: &Child| blocks.iter().find(|(known, _)| is_same_block(known, wanted)).map(|(_, block)| block.id.as_str());
    let child = |child: &Child| {
        let (repeats, is_labelled) = (child.cardinality != Cardinality::One, child.label != Label::None);
        let is_unique = matches!(child.label, Label::Unique(_));
        (child.name, json!({ "block": id_of(child), "repeats": repeats && !is_unique, "labelled": is_labelled }))
    };
    let complete = |(Child { schema, .. }, block): &(&Child, BlockOutline)| {
        let attributes = schema.attrs.iter().map(|attr| (attr.name, attribute(attr.kind)));
        BlockOutline { fields: attributes.chain(schema.children.iter().map(child)).collect(), ..block.clone() }
    };
    blocks.iter().map(complete).collect()
}

/// Compares by structure, because schemas that are constants have no fixed address.
fn is_same_block(a: &Child, b: &Child) -> bool {
    let attributes = |child: &Child| child.schema.attrs.iter().map(|attr| (attr.name, attribute(attr.kind))).collect::<Vec<_>>();
    let is_same_child = |(a, b): (&Child, &Child)| a.cardinality == b.cardinality && a.label == b.label && is_same_block(a, b);
    a.name == b.name
        && attributes(a) == attributes(b)
        && a.schema.children.len() == b.schema.children.len()
        && a.schema.children.iter().zip(b.schema.children).all(is_same_child)
}

fn attribute(kind: Kind) -> Json {
    match kind {
        Kind::Text => json!({ "type": "text" }),
        Kind::Int(min, max) => bounded("int", min, max),
        Kind::Bool => json!({ "type": "bool" }),
        Kind::Duration => json!({ "type": "duration" }),
        Kind::TextList => json!({ "type": "textList" }),
        Kind::IntList(min, max) => bounded("intList", min, max),
        Kind::TextMap => json!({ "type": "textMap" }),
        Kind::TextListMap => json!({ "type": "textListMap" }),
        Kind::Untyped => json!({ "type": "untyped" }),
        Kind::Enum(check) => json!({ "type": "enum", "values": enum_values(check) }),
        Kind::Unsupported(reason) => json!({ "type": "unsupported", "reason": reason }),
    }
}

/// Leaves out the bounds that every `i64` satisfies.
fn bounded(name: &str, min: i64, max: i64) -> Json {
    let bounds = [("min", min), ("max", max)].into_iter().filter(|(_, bound)| ![i64::MIN, i64::MAX].contains(bound));
    bounds.map(|(key, bound)| (key, Json::from(bound))).chain([("type", Json::from(name))]).collect()
}

/// The schema has only an enum's check, whose error ends with the list of its values.
fn enum_values(check: fn(&str) -> Result<(), String>) -> Vec<String> {
    let message = check("?").err().unwrap_or_default();
    message.split([':', ',']).map(str::trim).filter(|word| check(word).is_ok()).map(str::to_owned).collect()
}
