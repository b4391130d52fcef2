//! Tests of the job language, by feature.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod functions;
mod heredocs;
mod limits;
mod malicious_input;
mod nix_files;
mod nomad;
mod variables;

use floe_jobspec::{Format, MemoryFiles, ParseErrors, ParseInput, Parsed, parse};

/// Parses HCL with a few fixture files in its directory.
fn parse_hcl(source: &str) -> Result<Parsed, ParseErrors> {
    let files = MemoryFiles(
        [
            ("a.txt".to_owned(), b"text of a".to_vec()),
            ("conf/x.conf".to_owned(), b"x".to_vec()),
            ("conf/deep/y.conf".to_owned(), b"y".to_vec()),
            ("binary".to_owned(), vec![0xff, 0]),
        ]
        .into(),
    );
    parse(&ParseInput { files: &files, ..ParseInput::text(source, "job.hcl", Format::Hcl2) })
}

/// Evaluates an expression and returns its value as JSON text.
fn eval_to_json(expression: &str) -> Result<String, String> {
    let source = format!("locals {{\n  x = {expression}\n}}\njob \"j\" {{\n  name = jsonencode(local.x)\n}}\n");
    parse_hcl(&source).map(|p| p.job.name).map_err(|e| e.errors[0].message.clone())
}
