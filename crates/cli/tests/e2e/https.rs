//! Ingress with the real Caddy: certificates, host names and routes.
