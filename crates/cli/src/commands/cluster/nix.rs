//! Falls back to `nix eval` for inventories that the built-in evaluator does not support. Nix only turns the file into data; floe still
//! validates it.

use anyhow::{Context, bail};
use std::{
    io::{ErrorKind, Read},
    path::Path,
    process::{Command, Stdio},
};

/// Evaluates an inventory to JSON. `reason` explains why the built-in evaluator could not.
pub(super) fn evaluate(file: &Path, reason: &str) -> anyhow::Result<String> {
    let path = file.canonicalize().with_context(|| format!("find {}", file.display()))?;
    let path = path.to_str().with_context(|| format!("{} is not valid UTF-8", path.display()))?;
    let mut nix = Command::new("nix");
    nix.args(["--extra-experimental-features", "nix-command", "eval", "--json", "--impure", "--expr", &expression(path)]);
    // Inherit stderr so that the user sees Nix's progress, such as downloads.
    let spawned = nix.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn();
    let mut child = match spawned {
        Ok(child) => child,
        Err(error) if error.kind() == ErrorKind::NotFound => bail!(
            "{}: only Nix can evaluate this, and nix is not installed: {reason}\nInstall it (https://nixos.org/download), or write the \
             inventory as plain data: no nixpkgs, no arguments except lib, files as strings, everything in its directory",
            file.display()
        ),
        Err(error) => return Err(error).context("start nix"),
    };
    let mut text = String::new();
    let limit = floe_inventory::read::MAX_DATA_BYTES as u64 + 1;
    let read = child.stdout.take().map(|out| out.take(limit).read_to_string(&mut text));
    // Kill Nix if its output exceeds the limit.
    let is_truncated = text.len() as u64 == limit;
    if is_truncated {
        let _ = child.kill();
    }
    let status = child.wait().context("wait for nix")?;
    read.transpose().with_context(|| format!("read the nix output for {}", file.display()))?;
    if is_truncated {
        bail!("{}: the nix output has more than {} bytes", file.display(), floe_inventory::read::MAX_DATA_BYTES);
    }
    if !status.success() {
        bail!("{}: only Nix can evaluate this ({reason}), and nix eval failed: see above ({status})", file.display());
    }
    Ok(text)
}

/// Builds a Nix expression that imports the file and, if it is a function, calls it with the `lib` and `pkgs` arguments that it takes.
fn expression(path: &str) -> String {
    let path = path.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
    let to_data = floe_inventory::read::TO_DATA;
    format!(
        "let
  toData = {to_data};
  file = import (/. + \"{path}\");
  args = builtins.functionArgs file;
  all = {{ lib = import <nixpkgs/lib>; pkgs = import <nixpkgs> {{ }}; }};
in
toData (if builtins.isFunction file then file (if args == {{ }} then all else builtins.intersectAttrs args all) else file)"
    )
}
