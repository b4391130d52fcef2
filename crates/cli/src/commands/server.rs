//! `floe server ...`.

mod members;

pub(super) use members::members;

use crate::{
    args::ServerTokenArgs,
    output::{self, View},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    types::{JoinTokenRequest, JoinTokenResponse},
};
use floe_model::Nanos;
use floe_pki::BootstrapSecret;
use std::{path::Path, process::ExitCode};
use zeroize::Zeroizing;

pub(super) async fn token(client: &ApiClient, args: &ServerTokenArgs) -> anyhow::Result<View> {
    let ttl = Nanos::parse(&args.ttl).with_context(|| format!("-ttl {:?}", args.ttl))?;
    if ttl <= Nanos::ZERO {
        bail!("-ttl {:?} must be more than 0", args.ttl);
    }
    let role = if args.server { "server" } else { "client" };
    let request = JoinTokenRequest { role: role.to_owned(), ttl };
    let token: JoinTokenResponse = client.put("/v1/operator/join-token", &[], &request).await?.value;
    let (setting, servers) = (if args.server { "server.retry_join" } else { "client.servers" }, token.servers.join(", "));
    let hint = format!(
        "lets one {role} join within {}; set it as join_token_file on that machine, and list a server ({servers}) in {setting}",
        args.ttl
    );
    // Only the token goes to standard output, so that it can be redirected to a file.
    View::json_or(args.json, &token, |token| View::line(&token.token).note(hint))
}

/// Generates a bootstrap secret locally, because there is no cluster yet.
pub(super) fn bootstrap_secret() -> ExitCode {
    output::line(BootstrapSecret::generate().text().as_str());
    output::note(
        "set it as server.bootstrap_secret_file (mode 0600) on all initial servers, with their number in server.bootstrap_expect and their \
         addresses in server.retry_join",
    );
    ExitCode::SUCCESS
}

/// Generates a key-encryption key locally, without an agent: servers must obtain it only through the key file.
pub(super) fn keyring_key(out: Option<&Path>) -> anyhow::Result<ExitCode> {
    let key = floe_keyring::generate_key_file().context("generate random numbers")?;
    match out {
        Some(path) if path.exists() => {
            bail!("{} already exists: overwriting it would lose everything its key encrypts; choose another file", path.display())
        }
        Some(path) => {
            let line = Zeroizing::new(format!("{}\n", key.as_str()));
            crate::files::write_atomic(path, line.as_bytes(), false)?;
        }
        None => output::line(key.as_str()),
    }
    output::note(
        "install it on all servers, outside data_dir, as keyring \"file\" { path = ... } (mode 0600) or as a systemd credential; keep a \
         copy separate from cluster backups: without it, the cluster's secrets cannot be decrypted",
    );
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_keyring::{KekConfig, Keks, Provider};

    #[test]
    fn key_file_is_usable_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kek");
        let ids = || {
            let config = KekConfig { active: true, provider: Provider::File { path: path.clone() } };
            Keks::load(vec![config], None).unwrap().ids()
        };
        assert_eq!(keyring_key(Some(&path)).unwrap(), ExitCode::SUCCESS);
        let original = ids();
        let error = keyring_key(Some(&path)).unwrap_err().to_string();
        assert!(error.contains("already exists") && ids() == original, "{error}");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(keyring_key(Some(&path)).unwrap(), ExitCode::SUCCESS);
        assert_ne!(ids(), original);
    }
}
