//! Parses volume, ACL policy, namespace and node pool specifications. They use the job file syntaxes with their own schemas, and have no
//! variables.

use std::cell::{Cell, RefCell};

use floe_model::{HostVolume, acl::Rules, wire};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use crate::{
    Format, ParseErrors, ParseInput,
    budget::Budget,
    convert::{Converter, Syntax},
    data::{Data, Node, StringMode},
    data_body::Reader,
    diagnostic::{Error, Errors, Fallible, Location, Sources},
    hcl::{
        self,
        eval::{Context, Env, SourceUnit},
        legacy,
        scope::Scope,
    },
    nix,
    nix_source_map::SourceMap,
    schema::{ACL_POLICY_FILE, HOST_VOLUME_FILE, Schema, csi::CSI_VOLUME_FILE},
    tree::Body,
};

/// Parses a host volume specification.
///
/// # Errors
/// All errors that can be found in one pass, each with its position.
pub fn parse_volume(input: &ParseInput<'_>) -> Result<HostVolume, ParseErrors> {
    parse(input, &HOST_VOLUME_FILE)
}

/// A volume specification of either type.
#[derive(Clone, Debug, PartialEq)]
pub enum VolumeSpec {
    /// `type = "host"`, the default.
    Host(Box<HostVolume>),
    /// `type = "csi"`.
    Csi(Box<floe_model::csi::CsiVolume>),
}

/// Parses the specification of a host volume or a CSI volume.
///
/// # Errors
/// As [`parse_volume`].
pub fn parse_any_volume(input: &ParseInput<'_>) -> Result<VolumeSpec, ParseErrors> {
    let mut is_csi = false;
    let source = if input.format == Format::Hcl2 { maps_as_attributes(input.source) } else { input.source.to_owned() };
    let csi_input = &ParseInput { source: &source, ..input.clone() };
    // Parse once only to read `type`, which selects the schema. Errors in this pass are ignored.
    drop(parse_with::<Json>(csi_input, &CSI_VOLUME_FILE, &mut |body| {
        is_csi = body
            .attribute("type")
            .is_some_and(|kind| matches!(&kind.value, crate::value::Value::Text(text) if **text == *floe_model::csi::CSI));
    }));
    if is_csi { parse(csi_input, &CSI_VOLUME_FILE).map(VolumeSpec::Csi) } else { parse(input, &HOST_VOLUME_FILE).map(VolumeSpec::Host) }
}

/// Rewrites map blocks such as `segments {` to attributes (`segments = {`). Nomad reads these files as HCL1, which allows quoted keys and
/// commas in blocks; HCL2 allows them only in map values.
fn maps_as_attributes(source: &str) -> String {
    let mut out = String::with_capacity(source.len());
    let (mut in_string, mut is_escaped) = (false, false);
    for c in source.chars() {
        if c == '{' && !in_string {
            let word = out.trim_end_matches([' ', '\t']).rsplit([' ', '\t', '\n', '{']).next().unwrap_or_default();
            if ["segments", "secrets", "parameters", "context"].contains(&word) {
                out.push_str("= ");
            }
        }
        in_string = c != '\n' && in_string != (c == '"' && !is_escaped);
        is_escaped = c == '\\' && !is_escaped;
        out.push(c);
    }
    out
}

/// Parses an ACL policy. [`Rules::check`] validates it.
///
/// # Errors
/// As [`parse_volume`].
pub fn parse_policy(input: &ParseInput<'_>) -> Result<Rules, ParseErrors> {
    parse(input, &ACL_POLICY_FILE)
}

/// Parses a namespace specification.
///
/// # Errors
/// As [`parse_volume`].
pub fn parse_namespace(input: &ParseInput<'_>) -> Result<floe_model::tenancy::NamespaceSpec, ParseErrors> {
    parse(input, &crate::schema::tenancy::NAMESPACE_FILE)
}

/// Parses a file of `node_pool` blocks.
///
/// # Errors
/// As [`parse_volume`].
pub fn parse_node_pools(input: &ParseInput<'_>) -> Result<Vec<floe_model::tenancy::NodePool>, ParseErrors> {
    let blocks: std::collections::BTreeMap<String, Vec<_>> = parse(input, &crate::schema::tenancy::NODE_POOL_FILE)?;
    Ok(blocks.into_values().flatten().collect())
}

fn parse<T: DeserializeOwned>(input: &ParseInput<'_>, schema: &'static Schema) -> Result<T, ParseErrors> {
    parse_with(input, schema, &mut |_| {})
}

/// Parses a specification, calling `inspect` on the body before converting it to `T`.
fn parse_with<T: DeserializeOwned>(
    input: &ParseInput<'_>,
    schema: &'static Schema,
    inspect: &mut dyn FnMut(&Body),
) -> Result<T, ParseErrors> {
    let input = &ParseInput { source: input.source.strip_prefix('\u{feff}').unwrap_or(input.source), ..input.clone() };
    let evaluated = if input.format == Format::Nix { Some(nix::evaluate(input)?.0) } else { None };
    let mut sources = Sources::default();
    sources.add(input.name, input.source);
    let mut errors = Errors::default();
    let parsed = read(input, evaluated.as_ref(), schema, &mut errors, inspect);
    match errors.take(parsed) {
        Some(parsed) if errors.is_empty() => Ok(parsed),
        _ => {
            if evaluated.is_some() {
                sources.set_source_map(SourceMap::scan(input.source));
            }
            Err(errors.report(&sources))
        }
    }
}

fn read<T: DeserializeOwned>(
    input: &ParseInput<'_>,
    evaluated: Option<&Json>,
    schema: &'static Schema,
    errors: &mut Errors,
    inspect: &mut dyn FnMut(&Body),
) -> Fallible<T> {
    if input.source.len() > input.limits.source_bytes {
        return Err(Error::fatal(&Location::File(0), format!("the file has more than {} bytes, the limit", input.limits.source_bytes)));
    }
    let budget = Budget::new(input.limits.clone());
    let cx = Context { budget: &budget, files: input.files, scope: Scope::default(), depth: Cell::new(0), warnings: RefCell::default() };
    let (body, syntax) = match (evaluated, input.format) {
        (Some(json), _) => (data_body(&cx, &nix::data(json)?, (StringMode::Verbatim, schema), errors)?, Syntax::Data),
        (None, Format::Json) => {
            (data_body(&cx, &crate::json::parse(input.source, 0)?, (StringMode::Templates, schema), errors)?, Syntax::Data)
        }
        (None, _) => match hcl1_only(input) {
            Some(json) => (data_body(&cx, &nix::data(&json)?, (StringMode::Verbatim, schema), errors)?, Syntax::Data),
            None => (hcl_body(&cx, input.source, errors)?, Syntax::Hcl),
        },
    };
    inspect(&body);
    let out = Converter { syntax, errors }.body(schema, &body);
    wire::from_value::<T>(Json::Object(out)).map(|decoded| decoded.value).map_err(|e| Error::new(&Location::File(0), e.to_string()))
}

/// Reads a file that is valid HCL1 but not HCL2. Nomad reads these files as HCL1, which allows several items on a line.
fn hcl1_only(input: &ParseInput<'_>) -> Option<Json> {
    let error = hcl::parse_body(input.source, 0).err()?;
    // The later of two values must not win, because the earlier may be a `deny`.
    if error.fatal { None } else { legacy::parse(input.source, legacy::Repeated::Refused).ok() }
}

fn hcl_body(cx: &Context<'_>, text: &str, errors: &mut Errors) -> Fallible<Body> {
    let file = hcl::parse_body(text, 0)?;
    let unit = SourceUnit { source: 0, text, error_span: None };
    for block in file.blocks().filter(|b| matches!(b.ident.as_str(), "variable" | "variables" | "locals")) {
        errors.add(&unit.at_node(&block.ident), format!("not supported yet: {} outside of job files", block.ident.as_str()));
    }
    Ok(hcl::body::file(cx, &file, unit, errors))
}

fn data_body(cx: &Context<'_>, data: &Data, (strings, schema): (StringMode, &'static Schema), errors: &mut Errors) -> Fallible<Body> {
    let Node::Map(entries) = &data.node else {
        return Err(Error::new(&data.at, format!("expected a map, found {}", data.describe())));
    };
    Ok(Reader { cx, strings, errors }.body(schema, entries, &data.at, &Env::EMPTY))
}
