//! Several teams on one cluster: revoked tokens, namespaces and untrusted text.
