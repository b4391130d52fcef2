//! `floe proxy`.

use clap::Args;
use std::net::{Ipv4Addr, SocketAddr};

#[derive(Clone, Debug, Args)]
pub(crate) struct ProxyArgs {
    /// Local port, or IP address and port; 0 picks a free port
    #[arg(long, value_name = "[ADDRESS:]PORT", default_value = "127.0.0.1:0", value_parser = parse_listen)]
    pub(crate) listen: SocketAddr,
    /// Service name, and a port label or number of its allocations; defaults to the service's port
    #[arg(value_name = "SERVICE[:PORT]", value_parser = parse_destination)]
    pub(crate) destination: Destination,
}

/// A service, and optionally one of its ports.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    pub(crate) service: String,
    pub(crate) port: Option<String>,
}

fn parse_listen(text: &str) -> Result<SocketAddr, &'static str> {
    let on_loopback = text.strip_prefix("localhost:").unwrap_or(text).parse::<u16>().map(|port| (Ipv4Addr::LOCALHOST, port).into());
    on_loopback.or_else(|_| text.parse()).map_err(|_| "write a port, or an IP address and a port, such as 5432 or 0.0.0.0:5432")
}

fn parse_destination(text: &str) -> Result<Destination, &'static str> {
    let (service, port) = text.split_once(':').map_or((text, None), |(service, port)| (service, Some(port)));
    if service.is_empty() || port.is_some_and(|port| port.is_empty() || port.contains(':')) {
        return Err("write SERVICE or SERVICE:PORT; choose the local port with -listen");
    }
    Ok(Destination { service: service.to_owned(), port: port.map(str::to_owned) })
}
