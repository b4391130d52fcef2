//! Decides which proxy a request uses, from `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, by the rules of Go's HTTP client.
//!
//! A proxy URL may contain a password, so errors name the variable and never its value.

use crate::is_loopback;
use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// Proxy settings read from environment variables.
#[derive(Clone)]
pub struct Proxies {
    http: String,
    https: String,
    bypass: String,
}

impl Proxies {
    /// Reads this process's environment. The upper-case name wins over the lower-case one.
    pub fn from_env() -> Self {
        let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let read_either_case = |name: &str| read(name).or_else(|| read(&name.to_ascii_lowercase())).unwrap_or_default();
        Self { http: read_either_case("HTTP_PROXY"), https: read_either_case("HTTPS_PROXY"), bypass: read_either_case("NO_PROXY") }
    }

    /// The proxy variables to set for a child process. They are in lower case and exempt loopback, because git reads only the lower-case
    /// `http_proxy` and has no loopback exemption of its own.
    pub fn child_environment(self) -> impl Iterator<Item = (String, String)> {
        let bypass = if self.bypass == "*" { self.bypass } else { format!("localhost,127.0.0.1,127.0.0.0/8,::1,{}", self.bypass) };
        let variables = [("http_proxy", self.http), ("https_proxy", self.https), ("no_proxy", bypass)];
        variables.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.to_owned(), value))
    }

    /// The proxy for `target`, or `None` to connect directly. An invalid proxy URL is an error, so that a typo does not bypass the proxy.
    pub(crate) fn select(&self, target: &Uri) -> Result<Option<Intercept>, String> {
        let (variable, url) = if is_https(target) { ("HTTPS_PROXY", &self.https) } else { ("HTTP_PROXY", &self.http) };
        if url.is_empty() || self.bypasses(target) {
            return Ok(None);
        }
        let proxy = Matcher::builder().all(url).build_lossy().intercept(target);
        let proxy = proxy.filter(|proxy| matches!(proxy.uri().scheme_str(), Some("http" | "https" | "socks5" | "socks5h")));
        proxy.map(Some).ok_or_else(|| format!("{variable} is not a proxy URL: use http://, https:// or socks5://[USER:PASSWORD@]HOST:PORT"))
    }

    /// Whether `target` is loopback or matches `NO_PROXY`. hyper-util matches domains and networks; this adds support for ports,
    /// `*.domain`, and `*` matching IP addresses.
    fn bypasses(&self, target: &Uri) -> bool {
        let port = format!(":{}", port(target));
        let entries = self.bypass.split(',').map(str::trim).map(|entry| {
            let host = entry.strip_suffix(&port).filter(|host| !host.contains(':') || host.ends_with(']')).unwrap_or(entry);
            host.trim_start_matches("*.").trim_matches(['[', ']'])
        });
        let entries: Vec<&str> = entries.collect();
        target.host().is_some_and(is_loopback)
            || entries.contains(&"*")
            || Matcher::builder().all("proxy.invalid").no(entries.join(",")).build_lossy().intercept(target).is_none()
    }
}

pub(crate) fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

/// The explicit port, or the scheme's default.
pub(crate) fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(match uri.scheme_str() {
        Some("https") => 443,
        Some("socks5" | "socks5h") => 1080,
        _ => 80,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn selects_by_scheme_and_no_proxy() {
        for (bypass, target, expected) in [
            ("", "http://a.example", Some("plain")),
            ("", "https://a.example", Some("secure")),
            ("", "https://localhost:8200", None),
            ("", "http://127.9.9.9", None),
            ("", "http://[::1]:8500", None),
            ("*", "https://192.0.2.1", None),
            ("x, a.example", "https://b.a.example", None),
            ("a.example", "https://ba.example", Some("secure")),
            ("*.a.example", "https://b.a.example", None),
            ("a.example:443", "https://a.example", None),
            ("a.example:443", "https://a.example:5000", Some("secure")),
            ("192.0.2.0/24", "https://192.0.2.1", None),
            ("[2001:db8::1]:80", "http://[2001:db8::1]", None),
            ("2001:db8::1:80", "http://[2001:db8::1]", Some("plain")),
        ] {
            let proxies = Proxies { http: "plain:3128".into(), https: "http://u:p@secure:3128".into(), bypass: bypass.into() };
            let proxy = proxies.select(&target.parse().unwrap()).unwrap();
            assert_eq!(proxy.as_ref().and_then(|proxy| proxy.uri().host()), expected, "{bypass} {target}");
        }
    }

    #[test]
    fn an_invalid_url_fails_without_showing_its_password() {
        let proxies = Proxies { http: String::new(), https: "htp://u:hunter2@proxy".into(), bypass: String::new() };
        let error = proxies.select(&Uri::from_static("https://a.example")).unwrap_err();
        assert!(error.contains("HTTPS_PROXY") && !error.contains("hunter2"), "{error}");
    }
}
