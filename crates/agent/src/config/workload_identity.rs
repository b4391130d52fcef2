//! `server.oidc_issuer`, and the keys of the `vault` block that control how tasks log in.

use super::ConfigFile;
use anyhow::bail;
use floe_client::VaultLogin;
use floe_model::{
    identity::{Issuer, MAX_TTL, MIN_TTL},
    task::WorkloadIdentity,
};

/// Nomad's default mount path of the JWT auth method.
const DEFAULT_AUTH_PATH: &str = "jwt-nomad";

pub(super) fn issuer(file: &ConfigFile) -> anyhow::Result<Issuer> {
    let url = file.server.oidc_issuer.clone();
    if !url.is_empty() && (url.contains('#') || floe_https::service::base_url(&url, None).is_err()) {
        bail!("server.oidc_issuer must be a URL without a user, query or fragment, such as https://floe.example.com");
    }
    let vault = file.vault.as_ref().filter(|vault| vault.enabled != Some(false));
    let Some(block) = vault.and_then(|vault| vault.default_identity.clone()) else { return Ok(Issuer { url, ..Issuer::default() }) };
    let default = WorkloadIdentity::for_vault();
    let ttl = block.ttl.unwrap_or(default.ttl);
    if !(MIN_TTL..=MAX_TTL).contains(&ttl) {
        bail!("vault.default_identity.ttl {ttl}: use {MIN_TTL} to {MAX_TTL}");
    }
    if block.aud.iter().any(String::is_empty) {
        bail!("vault.default_identity.aud has an empty name; remove it");
    }
    let audience = if block.aud.is_empty() { default.audience.clone() } else { block.aud };
    let identity = WorkloadIdentity { audience, ttl, env: block.env, file: block.file, ..default };
    Ok(Issuer { url, vault_identity: Some(identity), vault_claims: block.extra_claims })
}

pub(super) fn vault_login(file: &ConfigFile) -> anyhow::Result<VaultLogin> {
    let block = file.vault.clone().unwrap_or_default();
    let path = Some(block.jwt_auth_backend_path.trim_matches('/')).filter(|path| !path.is_empty()).unwrap_or(DEFAULT_AUTH_PATH);
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
        bail!("vault.jwt_auth_backend_path {path:?} is not a mount path such as {DEFAULT_AUTH_PATH:?}");
    }
    Ok(VaultLogin { auth_path: path.to_owned(), default_role: block.create_from_role })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::{AgentConfig, tests::load};

    fn load_server(keys: &str, vault: &str) -> Result<AgentConfig, String> {
        let text = format!("data_dir = \"/a\"\nserver {{\n enabled = true\n {keys}\n}}\nvault {{\n enabled = true\n {vault}\n}}");
        load(&[("a.hcl", &text)], |_| {}).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn nomad_server_settings_apply_without_a_warning() {
        let vault = "default_identity {\n aud = [\"v\"]\n extra_claims {\n id = \"${job.id}\"\n }\n}";
        let config = load_server("oidc_issuer = \"https://floe.test/eu\"", vault).unwrap();
        let identity = config.issuer.vault_identity.unwrap();
        assert_eq!(
            (identity.name.as_str(), identity.audience, identity.ttl.to_std().as_secs()),
            ("vault_default", vec!["v".to_owned()], 3600)
        );
        assert_eq!(config.issuer.vault_claims, [("id".to_owned(), "${job.id}".to_owned())].into());
        assert_eq!((config.issuer.url.as_str(), config.vault_login.auth_path.as_str()), ("https://floe.test/eu", "jwt-nomad"));
        assert!(!config.warnings.concat().contains("vault"), "{:?}", config.warnings);
    }

    #[test]
    fn errors_name_the_key() {
        for (keys, vault, key) in [
            ("oidc_issuer = \"floe.test\"", "", "server.oidc_issuer"),
            ("", "default_identity { ttl = \"1s\" }", "vault.default_identity.ttl"),
            ("", "jwt_auth_backend_path = \"../sys\"", "vault.jwt_auth_backend_path"),
        ] {
            assert!(load_server(keys, vault).err().unwrap().contains(key), "{key}");
        }
    }
}
