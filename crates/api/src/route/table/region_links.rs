//! Routes: Links between regions.

routes! {
    region_links "Links between regions";

    /// List the [linked regions](../guide/regions.md) and the declared peers that have not joined, as this server sees them.
    RegionLinks: Get "/v1/operator/regions", Management, Server,
        () => Vec<crate::regions::RegionStatus>, [], region_links::list();

    /// Create a token with which one other region can join this one.
    CreateRegionToken: Put "/v1/operator/regions/token", Management, Server,
        crate::regions::RegionTokenRequest => crate::regions::RegionTokenResponse, [], region_links::token().await;

    /// Join the region that issued a token.
    JoinRegion: Put "/v1/operator/regions/join", Management, Server,
        crate::regions::RegionJoinRequest => crate::regions::RegionLinkResponse, [slow], region_links::join().await;

    /// Revoke the link with a region, and tell that region. `force` also removes a link that the configuration declares.
    LeaveRegion(name): Delete "/v1/operator/region/{name}", Management, Server,
        () => crate::regions::RegionLinkResponse, [query("force:bool")], region_links::leave(name).await;
}
