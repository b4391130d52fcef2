//! The requests and responses of the routes that link regions.

use floe_model::{Nanos, Timestamp, wire};

/// The default port on which servers accept the servers of other regions.
pub const FEDERATION_PORT: u16 = 4648;

wire! {
    /// Another region, as one server of this region sees it.
    pub struct RegionStatus {
        "Name" name: String,
        /// False for a declared peer that has not joined yet.
        "Linked" linked: bool,
        "Reachable" reachable: bool,
        /// When the region last responded; null if it has not since this server started.
        "LastContact" last_contact: Option<Timestamp>,
        /// Why the region is unreachable or has not joined. Empty until the first attempt has ended.
        "Error" error: String,
        /// The floe version of its leader, or of its first server while the leader is unknown.
        "Version" version: String,
        /// The `authoritative_region` of that server.
        "AuthoritativeRegion" authoritative_region: String,
        /// The names of this region's servers whose configuration declares the link.
        "DeclaredBy" declared_by: Vec<String>,
        "Servers" servers: Vec<RegionServer>,
    }

    /// A server of another region.
    pub struct RegionServer {
        "ID" id: String,
        "Name" name: String,
        "Datacenter" datacenter: String,
        /// The federation address, as `host:port`.
        "Address" address: String,
        /// The RPC address, which only its own region uses.
        "RPCAddress" rpc_address: String,
        "Version" version: String,
        "Leader" leader: bool,
        /// Whether it responded to this server's last probe.
        "Healthy" healthy: bool,
    }

    /// A request for a federation token.
    pub struct RegionTokenRequest {
        /// In nanoseconds; zero for one hour.
        "TTL" ttl: Nanos,
    }

    /// A token with which one other region can join this one.
    pub struct RegionTokenResponse {
        "Token" token: String,
        "Region" region: String,
        "Expires" expires: Timestamp,
        /// The federation addresses in the token.
        "Addresses" addresses: Vec<String>,
    }

    /// A request to join the region that issued a token.
    pub struct RegionJoinRequest {
        "Token" token: String,
    }

    /// The result of joining or leaving a region.
    pub struct RegionLinkResponse {
        /// The other region.
        "Region" region: String,
        /// What the operator still has to do.
        "Warnings" warnings: Vec<String>,
    }
}
