# Checks an inventory of one region, or of several: { regions = [ INVENTORY ... ]; }. Plain Nix without imports, so that floe's own evaluator can run it.
#
# `checkRegion` is inventory.nix. The result has:
#   errors, warnings
#   regions   what inventory.nix gives for each region, in the order of an upgrade: authoritative regions first, and then as listed. Peers that are
#             in the list have their addresses and port filled in, and `cluster` is the name of their cluster
# For one region, it also has that region's cluster, hosts, pools and servers.
checkRegion: inventory:
let
  inherit (builtins)
    attrNames
    attrValues
    concatMap
    elemAt
    filter
    genList
    isAttrs
    isList
    length
    mapAttrs
    ;
  when = condition: text: if condition then [ text ] else [ ];

  hasSeveral = isAttrs inventory && inventory ? regions;
  given = if hasSeveral then inventory.regions else [ inventory ];
  checked = map checkRegion given;
  indexes = genList (n: n) (length checked);
  nameOf = region: region.cluster.region;
  byName = builtins.listToAttrs (
    map (region: {
      name = nameOf region;
      value = region;
    }) checked
  );
  peersOf = region: region.cluster.federation.peers or { };
  authorityOf = region: region.cluster.federation.authoritativeRegion or null;
  federationAddresses = region: map (name: region.hosts.${name}.federationAddress) region.servers;

  # The messages that `find` has for each region, with the region's name.
  ofEach =
    find:
    concatMap (
      n:
      let
        region = elemAt checked n;
        name = (elemAt given n).cluster.region or null;
        label = if builtins.isString name then "region ${name}" else "regions, entry ${toString (n + 1)}";
      in
      map (message: if hasSeveral then "${label}: ${message}" else message) (find region)
    ) indexes;

  shapeErrors =
    if !hasSeveral then
      [ ]
    else
      when (
        !(isList given) || given == [ ]
      ) "regions: must be a list of inventories, such as [ (import ./fsn.nix) (import ./hel.nix) ]"
      ++ map (key: "inventory.${key}: cannot be combined with regions; move it into a region") (
        attrNames (removeAttrs inventory [ "regions" ])
      );

  # The values that two regions have in common, where each must have its own.
  duplicates =
    valuesOf: message:
    concatMap (
      n:
      concatMap (
        earlier:
        let
          first = elemAt checked earlier;
          second = elemAt checked n;
          taken = valuesOf first;
        in
        map (message (nameOf first) (nameOf second)) (
          filter (value: builtins.elem value taken) (valuesOf second)
        )
      ) (genList (earlier: earlier) n)
    ) indexes;
  nameErrors = duplicates (region: [ (nameOf region) ]) (
    _: _: name:
    "regions: two clusters are in the region ${name}; give each its own cluster.region"
  );
  sharingErrors =
    duplicates (region: [ region.cluster.name ]) (
      first: second: name:
      "region ${second}: cluster.name: ${name} is the name of the cluster in ${first} as well, and names its secrets directory; give each its own"
    )
    ++
      duplicates (region: attrNames region.hosts ++ map (pool: "pool-${pool}") (attrNames region.pools))
        (
          first: second: name:
          "region ${second}: ${name} is a host or pool of ${first} as well, and a flake has one system of each name; rename one"
        )
    ++ duplicates (region: map (host: host.targetHost) (attrValues region.hosts)) (
      first: second: target:
      "region ${second}: a host is deployed at ${target}, and so is one of ${first}; set publicAddress or targetHost"
    )
    ++ duplicates (region: if peersOf region == { } then [ ] else federationAddresses region) (
      first: second: address:
      "region ${second}: a server federates at ${address}, and so does one of ${first}; set publicAddress or federationAddress"
    );

  peerErrors =
    region: name:
    let
      at = "cluster.federation.peers.${name}";
      own = nameOf region;
      peer = (peersOf region).${name};
      other = byName.${name};
      authority = authorityOf region;
      otherAuthority = authorityOf other;
    in
    if !(byName ? ${name}) then
      when (peer.addresses == null)
        "${at}.addresses: is missing, and this inventory has no region ${name}; list the IP addresses of that region's servers, or correct its name"
    else if !(peersOf other ? ${own}) then
      [
        "${at}: region ${name} has no entry for ${own}; add cluster.federation.peers.${own} = { } there, or remove this one"
      ]
    else
      when (
        peer.addresses != null || peer.port != null
      ) "${at}: region ${name} is in this inventory, which has its addresses and port; remove them here"
      ++
        when (peer.secretName != null && (peersOf other).${own}.secretName == null)
          "${at}.secretFile: is missing, although region ${name} sets its own; both need the same secret, so set it in both regions or in neither"
      ++
        when (authority == name && otherAuthority == null)
          "cluster.federation.authoritativeRegion: is ${name}, but that region does not name itself; set it there too"
      ++
        when (authority != null && otherAuthority != null && authority != otherAuthority && own > name)
          "cluster.federation.authoritativeRegion: is ${authority}, but its peer ${name} has ${otherAuthority}; set the same in both";

  poolWarnings =
    region:
    let
      authority = authorityOf region;
    in
    when
      (authority != null && !(byName ? ${authority}) && removeAttrs region.pools [ "default" ] != { })
      "pools: node pools are replicated from region ${authority}, which is not in this inventory; declare them there, in services.floe.nodePools";

  # Each check relies on those before it.
  errors =
    builtins.foldl' (found: next: if found == [ ] then next else found)
      [ ]
      [
        shapeErrors
        (ofEach (region: region.errors))
        nameErrors
        (sharingErrors ++ ofEach (region: concatMap (peerErrors region) (attrNames (peersOf region))))
      ];

  completePeer =
    name: peer:
    peer
    // (
      if byName ? ${name} then
        {
          addresses = federationAddresses byName.${name};
          inherit (byName.${name}.cluster.federation) port;
          cluster = byName.${name}.cluster.name;
        }
      else
        {
          port = if peer.port == null then 4648 else peer.port;
          cluster = null;
        }
    );
  complete =
    region:
    if region.cluster.federation == null then
      region
    else
      region
      // {
        cluster = region.cluster // {
          federation = region.cluster.federation // {
            peers = mapAttrs completePeer (peersOf region);
          };
        };
      };
  isAuthoritative = region: authorityOf region == nameOf region;
  regions = map complete (
    filter isAuthoritative checked ++ filter (region: !(isAuthoritative region)) checked
  );
  only = complete (builtins.head checked);
in
{
  inherit errors regions;
  warnings =
    if shapeErrors == [ ] then
      ofEach (region: region.warnings ++ (if errors == [ ] then poolWarnings region else [ ]))
    else
      [ ];
}
// (
  if hasSeveral then
    { }
  else
    {
      inherit (only)
        cluster
        hosts
        pools
        servers
        ;
    }
)
