# One region's inventory, checked and completed. Plain Nix without nixpkgs, so that floe's own evaluator can run it, too.
#
# Takes what an inventory file holds, and gives:
#   errors    everything that is wrong, each with the host's name and what to do; nothing else is of use until this is empty
#   warnings  what is allowed and unwise
#   cluster   with its defaults
#   hosts     by name, each with its defaults and with `name`, `isServer`, `isClient`; where hosts speak through WireGuard, `address` is the one in the
#             tunnel, `outerAddress` the one that was given, and `wireguard` has all that is to be known of the host's end; on a tailnet, both
#             are its MagicDNS name; `givenAddress` is always the one that was given
#   pools     the autoscaled pools by name, each with its defaults and with `name`
#   servers   the names of those that are servers, in order
# regions.nix checks what concerns several regions, and completes cluster.federation.peers.
inventory:
let
  inherit (builtins)
    all
    attrNames
    concatMap
    concatStringsSep
    elem
    filter
    isAttrs
    isBool
    isList
    isString
    length
    match
    ;

  clusterKeys = {
    name = "";
    region = "global";
    datacenter = "dc1";
    rpcPort = 4647;
    evenServers = false;
    bootstrapSecretFile = "/etc/floe/bootstrap-secret";
    joinTokenFile = "/etc/floe/join-token";
    keyringKeyFile = null;
    secrets = null;
    sshKeys = [ ];
    stateVersion = "26.05";
    bindWildcardDefaultHostNetwork = null;
    hostNetworks = { };
    wireguard = null;
    tailnet = null;
    extraSecrets = [ ];
    privateNetwork = "10.0.0.0/16";
    hcloudTokenFile = null;
    floatingIp = null;
    notifications = { };
    backup = null;
    federation = null;
    variables = { };
    objects = { };
    assume = { };
    survive = [ ];
  };
  poolKeys = {
    min = 0;
    max = null;
    serverTypes = null;
    locations = null;
    network = null;
    image = null;
    sshKeys = [ ];
    policy = { };
    target = { };
    datacenter = null;
    class = null;
    meta = { };
    system = "x86_64-linux";
    hardware = null;
    modules = [ ];
  };
  hostKeys = {
    address = null;
    publicAddress = null;
    federationAddress = null;
    role = null;
    datacenter = null;
    region = null;
    pool = null;
    class = null;
    tags = [ ];
    meta = { };
    gpu = false;
    ingress = false;
    system = "x86_64-linux";
    hardware = null;
    modules = [ ];
    hostNetworks = { };
    targetHost = null;
    targetUser = "root";
    recipient = null;
    extraSecrets = [ ];
    hetzner = null;
    wireguard = null;
  };
  hostNetworkKeys = {
    cidr = null;
    interface = null;
    defaultRoute = false;
    reservedPorts = null;
  };
  hetznerKeys = {
    kind = null;
    id = null;
    ipv4 = null;
    ipv6 = null;
    vlan = null;
    gateway = null;
    interface = null;
    disks = null;
  };
  wireguardKeys = {
    port = 51820;
    privateKeyFile = "/etc/floe/wireguard-key";
    mtu = null;
    # The tunnels are there, and floe does not go through them yet: a cluster that runs gets them first, and then moves host by host.
    prepare = false;
  };
  tunnelKeys = {
    address = null;
    publicKey = null;
    privateKeyFile = null;
  };
  roles = [
    "server"
    "client"
    "both"
  ];
  notYet = [ "gpu" ];

  show = value: if isString value then "\"${value}\"" else builtins.toJSON value;
  list = concatStringsSep ", ";
  when = condition: text: if condition then [ text ] else [ ];
  isModule =
    value: isString value || builtins.isPath value || isAttrs value || builtins.isFunction value;
  moduleList = "a list of files and NixOS modules, such as [ ./db.nix { zramSwap.enable = true; } ]";
  has = set: key: set ? ${key} && set.${key} != null;
  unknown =
    what: known: set:
    map (
      key:
      if elem key notYet && !(known ? ${key}) then
        "${what}.${key}: not supported yet; remove it"
      else
        "${what}.${key}: unknown key; remove it, or use one of ${list (attrNames known)}"
    ) (filter (key: !(known ? ${key})) (attrNames set));

  ipv4 = "(25[0-5]|2[0-4][0-9]|1?[0-9]?[0-9])(\\.(25[0-5]|2[0-4][0-9]|1?[0-9]?[0-9])){3}";
  isIpv6 =
    text:
    let
      groups = "[0-9a-fA-F]{1,4}(:[0-9a-fA-F]{1,4})*";
      written = length (filter (part: isString part && part != "") (builtins.split ":" text));
    in
    matches groups text && written == 8 || matches "(${groups})?::(${groups})?" text && written < 8;
  isIpv6Range =
    text:
    matches "[^/]+/(12[0-8]|1[01][0-9]|[1-9]?[0-9])" text
    && isIpv6 (builtins.head (builtins.split "/" text));
  isAddress = text: isIpv4 text || isIpv6 text;
  # 32 bytes in base64, so that the last letter before = has two bits that are nothing.
  isPublicKey = text: isString text && match "[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=" text != null;
  isName = text: match "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?" text != null;
  isFile = text: isString text && match "/.*" text != null && match "/nix/store/.*" text == null;

  isIpv4 = text: isString text && match ipv4 text != null;
  isRange = text: isString text && match "${ipv4}/(3[0-2]|[12]?[0-9])" text != null;
  # Whether an IPv4 address is in a range.
  isInRange =
    range: address:
    let
      decimal = text: builtins.fromJSON (builtins.head (match "0*([1-9][0-9]*|0)" text));
      numbers = text: map decimal (filter isString (builtins.split "[./]" text));
      value =
        text:
        builtins.foldl' (sum: n: sum * 256 + builtins.elemAt (numbers text) n) 0 (
          builtins.genList (n: n) 4
        );
      size = builtins.foldl' (size: _: size * 2) 1 (
        builtins.genList (n: n) (32 - builtins.elemAt (numbers range) 4)
      );
    in
    isIpv4 address && value address / size == value range / size;
  isId = value: builtins.isInt value && value > 0;
  isStrings = value: isList value && all isString value;

  diskErrors =
    at: kind: disks:
    let
      isStable = isList disks && all (matches "/dev/disk/by-(id|path)/.+") disks;
      stable = "under /dev/disk/by-id/ or /dev/disk/by-path/";
      volumes = if isList disks then filter (matches ".*HC_Volume.*") disks else [ ];
    in
    if volumes != [ ] then
      map (
        disk:
        "${at}: ${show disk} is a Hetzner Volume, which the installation would erase; name the server's own disk"
      ) volumes
    else if kind == "cloud" then
      when (
        !(isStable && length disks == 1)
      ) "${at}: must be a list of one path ${stable}; names such as /dev/sda can change between boots"
    else
      when (!(isStable && length disks == 2 && builtins.elemAt disks 0 != builtins.elemAt disks 1))
        "${at}: must be two different paths ${stable}; names such as /dev/nvme0n1 can change between boots";

  given = if isAttrs inventory then inventory else { };
  givenCluster = if isAttrs (given.cluster or null) then given.cluster else { };
  givenHosts = if isAttrs (given.hosts or null) then given.hosts else { };
  names = attrNames givenHosts;
  givenPools = if isAttrs (given.pools or null) then given.pools else { };

  # Where a host finds its secrets, by the value of cluster.secrets.
  secretPrefixes = {
    files = "/etc/floe/";
    agenix = "/run/agenix/floe-";
    sops-nix = "/run/secrets/floe-";
  };
  secrets = givenCluster.secrets or null;
  secretPrefix = if isString secrets then secretPrefixes.${secrets} or null else null;
  isEncrypted = secretPrefix != null && secrets != "files";
  secretFiles =
    if secretPrefix == null then
      { hostSecretFile = null; }
    else
      {
        hostSecretFile = "${secretPrefix}host-secret";
        bootstrapSecretFile = "${secretPrefix}bootstrap-secret";
        keyringKeyFile = "${secretPrefix}keyring-key";
      };
  # sops-nix converts the SSH host key to an age key, so it cannot decrypt what was encrypted for the SSH key itself.
  isRecipient =
    text:
    isString text
    && (
      match "age1[a-z0-9]{58}" text != null
      || secrets == "agenix" && match "ssh-(ed25519|rsa) [A-Za-z0-9+/=]+( [^\n]*)?" text != null
    );

  usesHcloud =
    has givenCluster "floatingIp"
    || builtins.any (pool: isAttrs pool && has pool "image") (builtins.attrValues givenPools);
  hcloudTokenFile =
    if !usesHcloud then
      null
    else if has givenCluster "hcloudTokenFile" then
      givenCluster.hcloudTokenFile
    else
      "${if secretPrefix == null then secretPrefixes.files else secretPrefix}hcloud-token";

  # The keys of cluster.notifications, each with a test of its value and what the test expects.
  rule = holds: what: { inherit holds what; };
  oneOf = values: rule (value: elem value values) "one of ${list values}";
  matches = pattern: value: isString value && match pattern value != null;
  textRule = rule (matches ".+") "a non-empty string";
  durationRule = rule (matches "([0-9]+(\\.[0-9]+)?(ns|us|ms|s|m|h))+") "a duration such as \"30s\"";
  caRule = rule (matches "/.*") "an absolute path on the servers, as a string";
  ownSecrets = [
    "bootstrap-secret"
    "keyring-key"
    "hcloud-token"
  ]
  # An inventory without backups may already use these names.
  ++ builtins.filter (_: givenBackup != null) [
    "backup-password"
    "backup-ssh-key"
    "backup-credentials"
    "backup-client-credentials"
  ]
  ++ builtins.filter (_: givenArchive != null) [
    "archive-password"
    "archive-ssh-key"
    "archive-credentials"
  ];
  isSecretName = value: isString value && isName value && !(elem value ownSecrets);
  secretRule =
    rule (value: isSecretName value || isFile value)
      "the name of a file in the secrets directory (lowercase letters, digits and -; not ${list ownSecrets}), or an absolute path on the servers outside the world-readable Nix store";
  setRule = rule isAttrs "a set";
  endpointRules = {
    url = rule (matches "https?://.+") "an http:// or https:// URL";
    urlFile = secretRule;
    tokenFile = secretRule;
    caFile = caRule;
  };
  routeRules = {
    minSeverity = oneOf [
      "warning"
      "critical"
    ];
    namespaces = rule isStrings "a list of strings";
    includeOutput = rule isBool "true or false";
  };
  notificationRules = {
    top = {
      delay = durationRule;
      webhook = setRule;
      email = setRule;
      heartbeat = setRule;
    };
    heartbeat = endpointRules // {
      interval = durationRule;
    };
    webhook =
      endpointRules
      // routeRules
      // {
        format = oneOf [
          "json"
          "slack"
          "ntfy"
        ];
      };
    email = routeRules // {
      host = textRule;
      port = rule (port: isId port && port <= 65535) "a port from 1 to 65535";
      tls = oneOf [
        "starttls"
        "implicit"
        "none"
      ];
      caFile = caRule;
      username = textRule;
      passwordFile = secretRule;
      from = textRule;
      to = rule (to: isStrings to && to != [ ]) "a list of one or more addresses";
    };
  };
  ruleErrors =
    at: rules: set:
    unknown at rules set
    ++ concatMap (
      key:
      when (set ? ${key} && !(rules.${key}.holds set.${key})) "${at}.${key}: must be ${rules.${key}.what}"
    ) (attrNames rules);

  givenNotifications = givenCluster.notifications or { };
  notificationSet =
    key: if isAttrs (givenNotifications.${key} or null) then givenNotifications.${key} else { };
  receiverErrors =
    at: kind: receiver:
    if !(isAttrs receiver) then
      [ "${at}: must be a set" ]
    else
      ruleErrors at notificationRules.${kind} receiver
      ++ (
        if kind == "email" then
          concatMap (key: when (!(receiver ? ${key})) "${at}.${key}: is missing") [
            "host"
            "from"
            "to"
          ]
          ++ when (
            (receiver ? username) != (receiver ? passwordFile)
          ) "${at}: set both username and passwordFile, or neither"
        else
          when (
            (receiver ? url) == (receiver ? urlFile)
          ) "${at}: set either url or, if the URL is secret, urlFile"
      );
  namedReceiverErrors =
    kind: name:
    let
      at = "cluster.notifications.${kind}.${name}";
    in
    when (!(matches "[A-Za-z0-9_-]{1,64}" name) || name == "heartbeat")
      "${at}: a receiver's name may contain letters, digits, - and _, up to 64 characters, and cannot be heartbeat"
    ++ when (
      kind == "email" && notificationSet "webhook" ? ${name}
    ) "${at}: a webhook has the same name; rename one"
    ++ receiverErrors at kind (notificationSet kind).${name};
  notificationErrors =
    if !(isAttrs givenNotifications) then
      [ "cluster.notifications: must be a set, such as { webhook.chat.urlFile = \"chat-url\"; }" ]
    else
      ruleErrors "cluster.notifications" notificationRules.top givenNotifications
      ++ concatMap (kind: concatMap (namedReceiverErrors kind) (attrNames (notificationSet kind))) [
        "webhook"
        "email"
      ]
      ++ (
        if isAttrs (givenNotifications.heartbeat or null) then
          receiverErrors "cluster.notifications.heartbeat" "heartbeat" givenNotifications.heartbeat
        else
          [ ]
      );

  secretKeys = [
    "urlFile"
    "tokenFile"
    "passwordFile"
  ];
  notificationPath =
    name: "${if secretPrefix == null then secretPrefixes.files else secretPrefix}notify-${name}";
  withPaths = builtins.mapAttrs (
    key: value: if elem key secretKeys && isSecretName value then notificationPath value else value
  );
  # With each secret's name replaced by its path on a server.
  notifications = givenNotifications // {
    webhook = builtins.mapAttrs (_: withPaths) (notificationSet "webhook");
    email = builtins.mapAttrs (_: withPaths) (notificationSet "email");
    heartbeat = withPaths (notificationSet "heartbeat");
  };
  # The secrets that floe delivers to the servers: the path of each, by name.
  notificationSecrets =
    let
      receivers =
        builtins.attrValues (notificationSet "webhook")
        ++ builtins.attrValues (notificationSet "email")
        ++ [ (notificationSet "heartbeat") ];
      values = concatMap (receiver: map (key: receiver.${key} or null) secretKeys) receivers;
    in
    builtins.listToAttrs (
      map (name: {
        inherit name;
        value = notificationPath name;
      }) (filter isSecretName values)
    );

  # A URL with a password would be in the world-readable store.
  repositoryRule =
    rule (value: matches "(/|sftp:|s3:|rest:).+" value && !(matches ".*//[^/@]*:[^/@]*@.*" value))
      "a directory, or an sftp:, s3: or rest: location without a password, such as sftp://USER@HOST:23/floe";
  backupRules = {
    repository = repositoryRule;
    clientRepository = repositoryRule;
    clientCredentials = rule isBool "true or false";
    hostKey = rule (matches "(ssh|ecdsa)-[a-z0-9-]+ [A-Za-z0-9+/=]+") "the SFTP server's public key: ${scanHostKey}";
    caFile = rule (matches "/.*") "an absolute path on the hosts, as a string";
    archive = rule isAttrs "a set, such as { repository = \"s3:https://HOST/BUCKET\"; }";
  };
  scanHostKey = "ssh-keyscan -t ed25519 -p PORT HOST | cut -d' ' -f2-";
  givenBackup = givenCluster.backup or null;
  # By the kind of agent. A host with the role `both` is a server.
  repositories = {
    server = givenBackup.repository or null;
    client = givenBackup.clientRepository or repositories.server;
  };
  anyRepository = pattern: builtins.any (matches pattern) (builtins.attrValues repositories);
  backupErrors =
    if givenBackup == null then
      [ ]
    else if !(isAttrs givenBackup) then
      [ "cluster.backup: must be a set, such as { repository = \"s3:https://HOST/BUCKET\"; }" ]
    else
      ruleErrors "cluster.backup" backupRules givenBackup
      ++ archiveErrors
      ++ when (!(givenBackup ? repository)) "cluster.backup.repository: is missing"
      ++ when (
        anyRepository "sftp:.*" && !(givenBackup ? hostKey)
      ) "cluster.backup.hostKey: is missing; set the SFTP server's public key: ${scanHostKey}"
      ++ when (
        !(anyRepository "sftp:.*") && givenBackup ? hostKey
      ) "cluster.backup.hostKey: is for an sftp: repository; remove it"
      ++ when (
        !(anyRepository "(s3|rest):.*") && givenBackup ? caFile
      ) "cluster.backup.caFile: is for an s3: or rest: repository; remove it"
      ++ when (
        givenBackup.clientCredentials or false == true && !(matches "(s3|rest):.*" repositories.client)
      ) "cluster.backup.clientCredentials: is for an s3: or rest: repository; remove it"
      ++
        when
          (matches "/.*" repositories.server && builtins.any (name: hosts.${name}.role == "server") names)
          "cluster.backup.repository: a server-only host runs as the user floe, and cannot read what clients write to a directory; use sftp:, s3: or rest:";
  givenArchive = if isAttrs (givenBackup.archive or null) then givenBackup.archive else null;
  archiveIs = pattern: matches pattern (givenArchive.repository or null);
  archiveErrors =
    if givenArchive == null then
      [ ]
    else
      ruleErrors "cluster.backup.archive" {
        inherit (backupRules) repository hostKey caFile;
      } givenArchive
      ++ when (!(givenArchive ? repository)) "cluster.backup.archive.repository: is missing"
      ++ when (archiveIs "(rest:|s3:http://).*") "cluster.backup.archive.repository: pgBackRest needs a directory, sftp: or s3: with HTTPS"
      ++ when (
        archiveIs "sftp:.*" != givenArchive ? hostKey
      ) "cluster.backup.archive.hostKey: is needed for an sftp: store, and only for that: ${scanHostKey}"
      ++ when (
        !(archiveIs "s3:.*") && givenArchive ? caFile
      ) "cluster.backup.archive.caFile: is for an s3: store; remove it";
  # The archive has secrets of its own, because the tasks of databases get them.
  archiveSecretNames =
    if givenArchive == null then
      { }
    else
      {
        passwordFile = "archive-password";
      }
      // (if archiveIs "sftp:.*" then { sshKeyFile = "archive-ssh-key"; } else { })
      // (if archiveIs "s3:.*" then { environmentFile = "archive-credentials"; } else { });
  # The names of the secrets that an agent needs, by option of services.floe.backup.
  backupSecretNames =
    kind:
    {
      passwordFile = "backup-password";
    }
    // (
      if matches "sftp:.*" repositories.${kind} then
        { sshKeyFile = "backup-ssh-key"; }
      else if matches "/.*" repositories.${kind} then
        { }
      else if kind == "client" && givenBackup.clientCredentials or false then
        { environmentFile = "backup-client-credentials"; }
      else
        { environmentFile = "backup-credentials"; }
    );
  backupPath = name: "${if secretPrefix == null then secretPrefixes.files else secretPrefix}${name}";
  # `options` is the value of services.floe.backup, and `secrets` has the path of each secret by name.
  backupOf = kind: repository: {
    options = builtins.mapAttrs (_: backupPath) (backupSecretNames kind) // {
      inherit repository;
      hostKey = if matches "sftp:.*" repository then givenBackup.hostKey else null;
      caFile = if matches "(s3|rest):.*" repository then givenBackup.caFile or null else null;
    };
    archiveOptions =
      if givenArchive == null then
        { }
      else
        givenArchive // builtins.mapAttrs (_: backupPath) archiveSecretNames;
    secrets = builtins.listToAttrs (
      map (name: {
        inherit name;
        value = backupPath name;
      }) (builtins.attrValues (backupSecretNames kind) ++ builtins.attrValues archiveSecretNames)
    );
  };
  backup = if givenBackup == null then null else builtins.mapAttrs backupOf repositories;

  # The operator's own secrets that floe delivers to a host: the path of each, by name.
  extraSecretsOf =
    host:
    builtins.listToAttrs (
      map (name: {
        inherit name;
        value = "${if secretPrefix == null then secretPrefixes.files else secretPrefix}extra-${name}";
      }) (cluster.extraSecrets ++ host.extraSecrets ++ when hasTailnet "tailscale-auth-key")
    );
  extraSecretErrors =
    at: value:
    when (!(isList value && all isSecretName value))
      "${at}.extraSecrets: must be a list of names of files in the secrets directory (lowercase letters, digits and -; not ${list ownSecrets})";

  # The errors of each value of a set, which must be a set too.
  eachSet =
    at: example: sets: errorsOf:
    if !(isAttrs sets) then
      [ "${at}: must be a set" ]
    else
      concatMap (
        name:
        let
          here = "${at}.${if matches "[A-Za-z_][A-Za-z0-9_-]*" name then name else show name}";
        in
        if isAttrs sets.${name} then
          errorsOf here name sets.${name}
        else
          [ "${here}: must be a set, such as ${example}" ]
      ) (attrNames sets);

  givenVariables = givenCluster.variables or { };
  variableRules = {
    file = secretRule;
    generate = rule isBool "true or false";
  };
  keyErrors =
    at: key: source:
    ruleErrors at variableRules source
    ++ when (
      !(source ? file) && source.generate or false != true
    ) "${at}: has no value; set file = \"NAME\", or generate = true"
    ++ when (
      !(source ? file) && !(matches "[A-Za-z0-9_-]{1,64}" key)
    ) "${at}.file: is missing, and a file cannot be named after this key"
    ++ when (
      isFile (source.file or null) && source.generate or false == true
    ) "${at}: floe generates only files in the secrets directory; give file a name, or remove it";
  variableErrors =
    let
      shapes = eachSet "cluster.variables" "{ DB_PASSWORD.generate = true; }" givenVariables (
        at: name: keys:
        when (
          !(matches "[A-Za-z0-9_~/-]{1,128}(@[A-Za-z0-9_-]+)?" name)
        ) "${at}: must be a variable's path, or PATH@NAMESPACE"
        ++ eachSet at "{ file = \"NAME\"; }; a value would be in the Nix store" keys keyErrors
      );
      isMixed = name: builtins.any (use: use.file == name && !use.generate) secretUses;
    in
    if shapes != [ ] || objectErrors != [ ] then
      shapes
    else
      map (use: "cluster.variables: the file ${use.file} is generated for one key, and not for another") (
        filter (use: use.generate && isMixed use.file) secretUses
      );
  # A generated file without a name is called NAMESPACE.PATH.KEY, with dots for the path's slashes.
  sourceOf =
    name: key: source:
    let
      parts = filter isString (builtins.split "@" "${name}@default");
      path = builtins.replaceStrings [ "/" ] [ "." ] (builtins.head parts);
    in
    {
      file = source.file or "${builtins.elemAt parts 1}.${path}.${key}";
      generate = source.generate or false;
    };
  variableSources = builtins.mapAttrs (name: builtins.mapAttrs (sourceOf name)) givenVariables;

  givenObjects = givenCluster.objects or { };
  # floe checks each object itself, with the code that the servers use.
  objectKeys = {
    namespaces = { };
    nodePools = { };
    policies = { };
    roles = { };
    authMethods = { };
    bindingRules = { };
    volumes = { };
  };
  isClientName = name: isString name && hosts.${name}.isClient or false;
  objectErrors = eachSet "cluster.objects" "{ NAME = { }; }" givenObjects (
    at: kind: objects:
    unknown "cluster.objects" objectKeys { ${kind} = null; }
    ++ eachSet at "{ description = \"...\"; }" objects (
      at: _: object:
      when (
        kind == "volumes" && !(isClientName (object.host or null))
      ) "${at}.host: must be one of the hosts that run tasks"
      ++ when (
        kind == "authMethods" && object ? clientSecretFile && !(secretRule.holds object.clientSecretFile)
      ) "${at}.clientSecretFile: must be ${secretRule.what}"
      ++ when (
        kind == "authMethods" && object.config.OIDCClientSecret or null != null
      ) "${at}.config.OIDCClientSecret: would be in the Nix store; use clientSecretFile"
      ++ when (
        kind == "policies" && builtins.isPath (object.rules or null)
      ) "${at}.rules: must be a set or text; read a file with builtins.readFile"
    )
  );

  variablePath =
    file:
    if isFile file then
      file
    else
      "${if secretPrefix == null then secretPrefixes.files else secretPrefix}variable-${file}";
  secretUses =
    concatMap builtins.attrValues (builtins.attrValues variableSources)
    ++
      map
        (method: {
          file = method.clientSecretFile;
          generate = false;
        })
        (
          filter (method: method ? clientSecretFile) (builtins.attrValues (givenObjects.authMethods or { }))
        );
  # The secrets that floe delivers to the servers, by name.
  variableSecrets = builtins.listToAttrs (
    map (use: {
      name = use.file;
      value = {
        inherit (use) generate;
        path = variablePath use.file;
      };
    }) (filter (use: !(isFile use.file)) secretUses)
  );
  # Both with each secret's name replaced by its path on a server.
  variables = builtins.mapAttrs (
    _: builtins.mapAttrs (_: source: source // { file = variablePath source.file; })
  ) variableSources;
  objects =
    objectKeys
    // givenObjects
    // {
      authMethods = builtins.mapAttrs (
        _: builtins.mapAttrs (key: value: if key == "clientSecretFile" then variablePath value else value)
      ) (givenObjects.authMethods or { });
    };

  namesRule = rule isStrings "a list of names";
  assumeRules = {
    hosts = setRule;
    namespaces = namesRule;
    jobs = namesRule;
    variables = namesRule;
    unchecked = namesRule;
  };
  assumedHostRules = {
    volumes = namesRule;
    devices = rule (
      value: isList value && all (matches "[^/]+/[^/]+") value
    ) "a list of vendors and types, such as [ \"amd/gpu\" ]";
    meta = rule (value: isAttrs value && all isString (builtins.attrValues value)) "a set of strings";
  };
  surviveErrors = when (
    !(isStrings cluster.survive)
  ) "cluster.survive: must be a list of apps or jobs, such as [ \"shop\" ]";
  assumeErrors =
    if !(isAttrs cluster.assume) then
      [ "cluster.assume: must be a set, such as { jobs = [ \"db\" ]; }" ]
    else
      ruleErrors "cluster.assume" assumeRules cluster.assume
      ++ eachSet "cluster.assume.hosts" "{ volumes = [ \"data\" ]; }" (cluster.assume.hosts or { }) (
        at: name: host:
        when (!(isClientName name)) "${at}: is none of the hosts that run tasks"
        ++ ruleErrors at assumedHostRules host
      );

  hasTailnet = cluster.tailnet != null;
  tailnetErrors =
    when (hasTailnet && !(matches "([a-z0-9][a-z0-9-]*\\.)+[a-z][a-z0-9-]*" cluster.tailnet))
      "cluster.tailnet: ${show cluster.tailnet} is not a domain; use the tailnet's MagicDNS domain, such as tail1234.ts.net"
    ++ when (
      hasTailnet && hasTunnel
    ) "cluster.tailnet: cannot be combined with WireGuard; remove one of them"
    ++
      when (hasTailnet && givenPools != { })
        "cluster.tailnet: cannot be combined with pools, because a new machine has no auth key; use a private network instead, or remove the pools";

  portRule = rule (port: isId port && port >= 1024 && port <= 65535) "a port from 1024 to 65535";
  regionRule = rule (
    name: isString name && isName name
  ) "a region's name, of lowercase letters, digits and -";
  federationRules = {
    port = portRule;
    authoritativeRegion = regionRule;
    peers = setRule;
  };
  peerRules = {
    addresses = rule (
      addresses: isList addresses && addresses != [ ] && all isAddress addresses
    ) "a list of the IP addresses of that region's servers, without ports";
    port = portRule;
    secretFile = rule isFile "an absolute path on the servers, as a string, outside the world-readable Nix store";
  };
  givenFederation = givenCluster.federation or null;
  givenPeers = if isAttrs (givenFederation.peers or null) then givenFederation.peers else { };
  peerOf =
    name: peer:
    let
      # The same in both regions.
      pair = if name < cluster.region then "${name}.${cluster.region}" else "${cluster.region}.${name}";
    in
    {
      addresses = peer.addresses or null;
      port = peer.port or null;
      # The file in the secrets directory; null if the operator installs the secret.
      secretName = if peer ? secretFile then null else "federation.${pair}";
      secretFile =
        peer.secretFile
          or "${if secretPrefix == null then secretPrefixes.files else secretPrefix}federation.${pair}";
    };
  federation =
    if givenFederation == null then
      null
    else
      {
        port = givenFederation.port or 4648;
        authoritativeRegion = givenFederation.authoritativeRegion or null;
        peers = builtins.mapAttrs peerOf givenPeers;
      };
  isReplica =
    regionRule.holds (givenFederation.authoritativeRegion or null)
    && federation.authoritativeRegion != cluster.region;
  peerErrors =
    name:
    let
      at = "cluster.federation.peers.${name}";
    in
    when (!(isName name)) "${at}: must be ${regionRule.what}"
    ++ when (
      name == cluster.region
    ) "${at}: is this cluster's own region; give each cluster its own cluster.region"
    ++ (
      if isAttrs givenPeers.${name} then
        ruleErrors at peerRules givenPeers.${name}
      else
        [ "${at}: must be a set, such as { addresses = [ \"198.51.100.1\" ]; }" ]
    );
  federationErrors =
    if givenFederation == null then
      [ ]
    else if !(isAttrs givenFederation) then
      [ "cluster.federation: must be a set, such as { peers.hel.addresses = [ \"198.51.100.1\" ]; }" ]
    else
      ruleErrors "cluster.federation" federationRules givenFederation
      ++ when (
        isString cluster.region && !(isName cluster.region)
      ) "cluster.region: with cluster.federation, it may contain only lowercase letters, digits and -"
      ++ when (
        federation.port == cluster.rpcPort
      ) "cluster.federation.port: is the same as cluster.rpcPort; change one of them"
      ++
        when (isReplica && !(givenPeers ? ${federation.authoritativeRegion}))
          "cluster.federation.authoritativeRegion: ${federation.authoritativeRegion} is neither this region nor a peer; correct it, or add cluster.federation.peers.${federation.authoritativeRegion}"
      ++ concatMap peerErrors (attrNames givenPeers);

  cluster =
    clusterKeys
    // secretFiles
    // givenCluster
    // {
      inherit
        backup
        federation
        hcloudTokenFile
        notifications
        notificationSecrets
        objects
        variables
        variableSecrets
        ;
    };
  givenWireguard = if isAttrs cluster.wireguard then cluster.wireguard else { };
  wireguard = wireguardKeys // givenWireguard;
  # A host outside of the tunnel would reach nobody in it, so it is for all or for none.
  hasTunnel =
    isAttrs cluster.wireguard
    || builtins.any (name: isAttrs givenHosts.${name} && has givenHosts.${name} "wireguard") names;
  # What WireGuard adds to a packet that is sent by IPv6; by IPv4 it is 20 less.
  wireguardOverhead = 80;
  # The largest packet of the network by which a host is reached. At Hetzner private ones take less than others.
  mtuOf =
    host:
    if !(isAttrs host.hetzner) || host.address == host.publicAddress then
      1500
    else if host.hetzner.kind or null == "dedicated" then
      (if has host.hetzner "vlan" then 1400 else 1500)
    else
      1450;
  smallest = builtins.foldl' (a: b: if b < a then b else a) 1500;
  mtu =
    if wireguard.mtu != null then
      wireguard.mtu
    else
      smallest (map (name: mtuOf (hostKeys // givenHosts.${name})) names) - wireguardOverhead;
  hosts = builtins.mapAttrs (
    name: host:
    let
      h = hostKeys // (if isAttrs host then host else { });
      outerAddress = if isString cluster.tailnet then "${name}.${cluster.tailnet}" else h.address;
    in
    h
    // {
      inherit name outerAddress;
      address = if hasTunnel && !wireguard.prepare then h.wireguard.address else outerAddress;
      givenAddress = h.address;
      extraSecrets = extraSecretsOf h;
      federationAddress =
        if h.federationAddress != null then
          h.federationAddress
        else if h.publicAddress != null then
          h.publicAddress
        else
          h.address;
      hostNetworks = cluster.hostNetworks // h.hostNetworks;
      wireguard =
        if hasTunnel then
          {
            inherit (h.wireguard) address publicKey;
            inherit (wireguard) port;
            inherit mtu;
            privateKeyFile =
              if has h.wireguard "privateKeyFile" then h.wireguard.privateKeyFile else wireguard.privateKeyFile;
          }
        else
          null;
      datacenter = if h.datacenter == null then cluster.datacenter else h.datacenter;
      system = if h.system == null then hostKeys.system else h.system;
      region = if h.region == null then cluster.region else h.region;
      targetHost =
        if h.targetHost != null then
          h.targetHost
        else if h.publicAddress != null then
          h.publicAddress
        else
          h.address;
      isServer = h.role == "server" || h.role == "both";
      isClient = h.role == "client" || h.role == "both";
    }
  ) givenHosts;
  pools = builtins.mapAttrs (
    name: pool:
    poolKeys
    // pool
    // {
      inherit name;
      datacenter = if has pool "datacenter" then pool.datacenter else cluster.datacenter;
    }
  ) givenPools;
  servers = filter (name: hosts.${name}.isServer) names;
  count = length servers;

  tunnels = builtins.mapAttrs (
    _: host: if isAttrs host then host.wireguard or null else null
  ) givenHosts;
  # One value on several hosts, where each must have its own.
  shared =
    prefix: sets: key:
    let
      with' = filter (name: isAttrs sets.${name} && has sets.${name} key) names;
      value = name: sets.${name}.${key};
      pairs = concatMap (
        name:
        map (other: { inherit name other; }) (
          filter (other: other > name && show (value other) == show (value name)) with'
        )
      ) with';
    in
    map (
      p:
      "hosts.${p.other}.${prefix}${key}: ${show (value p.other)} is the ${prefix}${key} of ${p.name} as well; give each host its own"
    ) pairs;

  outerAddresses = concatMap (
    host:
    filter isString [
      (host.address or null)
      (host.publicAddress or null)
    ]
  ) (filter isAttrs (builtins.attrValues givenHosts));
  tunnelErrors =
    at: host:
    if !hasTunnel then
      [ ]
    else if !(has host "wireguard") then
      [
        "${at}.wireguard: is missing; the other hosts communicate through WireGuard and cannot reach a host without it: set { address = \"10.90.0.1\"; publicKey = \"...\"; }"
      ]
    else if !(isAttrs host.wireguard) then
      [ "${at}.wireguard: must be a set, such as { address = \"10.90.0.1\"; publicKey = \"...\"; }" ]
    else
      let
        tunnel = tunnelKeys // host.wireguard;
      in
      unknown "${at}.wireguard" tunnelKeys host.wireguard
      ++
        when (!(isAddress tunnel.address))
          "${at}.wireguard.address: ${show tunnel.address} is not an IP address; use one from a network that is used for nothing else"
      ++
        when (isAddress tunnel.address && elem tunnel.address outerAddresses)
          "${at}.wireguard.address: ${show tunnel.address} is already a host's address outside the tunnel; use one from a network that is used for nothing else"
      ++
        when (!(isPublicKey tunnel.publicKey))
          "${at}.wireguard.publicKey: ${show tunnel.publicKey} is not a public key; use the output of wg pubkey for the host's private key (wg genkey), which stays on the host"
      ++
        when (tunnel.privateKeyFile != null && !(isFile tunnel.privateKeyFile))
          "${at}.wireguard.privateKeyFile: ${show tunnel.privateKeyFile} is not a runtime path; use an absolute path, as a string, outside the world-readable Nix store";

  wireguardErrors =
    if cluster.wireguard == null then
      [ ]
    else if !(isAttrs cluster.wireguard) then
      [
        "cluster.wireguard: must be a set, { } for the defaults, and give each host wireguard.address and wireguard.publicKey"
      ]
    else
      unknown "cluster.wireguard" wireguardKeys givenWireguard
      ++ when (
        !(builtins.isInt wireguard.port && wireguard.port >= 1 && wireguard.port <= 65535)
      ) "cluster.wireguard.port: must be a port from 1 to 65535"
      ++ when (!(isBool wireguard.prepare)) "cluster.wireguard.prepare: must be true or false"
      ++
        when (!(isFile wireguard.privateKeyFile))
          "cluster.wireguard.privateKeyFile: ${show wireguard.privateKeyFile} is not a runtime path; use an absolute path, as a string, outside the world-readable Nix store"
      ++
        when
          (
            wireguard.mtu != null
            && !(builtins.isInt wireguard.mtu && wireguard.mtu >= 1280 && wireguard.mtu <= 8920)
          )
          "cluster.wireguard.mtu: must be 1280 to 8920: the MTU of the network between the hosts, minus ${toString wireguardOverhead}; or remove it";

  hostNetworkErrors =
    at: network:
    if !(isAttrs network) then
      [ "${at}: must be a set, such as { interface = \"enp1s0\"; }" ]
    else
      let
        n = hostNetworkKeys // network;
      in
      unknown at hostNetworkKeys network
      ++ when (
        n.cidr == null && n.interface == null && n.defaultRoute == false
      ) "${at}: selects no address; set cidr, interface or defaultRoute"
      ++ when (
        n.interface != null && n.defaultRoute == true
      ) "${at}: sets both interface and defaultRoute; remove one"
      ++ when (
        n.cidr != null && !(isRange n.cidr || isIpv6Range n.cidr)
      ) "${at}.cidr: ${show n.cidr} is not an IPv4 range, such as 203.0.113.0/24, nor an IPv6 range"
      ++ when (!(isBool n.defaultRoute)) "${at}.defaultRoute: must be true or false"
      ++
        concatMap
          (
            key:
            when (
              has n key && (!(isString n.${key}) || n.${key} == "")
            ) "${at}.${key}: must be a non-empty string"
          )
          [
            "interface"
            "reservedPorts"
          ];
  hostNetworksErrors =
    at: networks:
    if !(isAttrs networks) then
      [ "${at}: must be a set, such as { public.defaultRoute = true; }" ]
    else
      concatMap (name: hostNetworkErrors "${at}.${name}" networks.${name}) (attrNames networks)
      ++ when (
        networks != { } && cluster.bindWildcardDefaultHostNetwork == true
      ) "${at}: cannot be combined with cluster.bindWildcardDefaultHostNetwork = true; set that to false";

  hostErrors =
    name:
    let
      host = givenHosts.${name};
      at = "hosts.${name}";
      text = key: when (has host key && !(isString host.${key})) "${at}.${key}: must be a string";
      region = host.region or cluster.region;
    in
    when (
      !(isName name)
    ) "${at}: a host name may contain lowercase letters, digits and -, up to 63 characters"
    ++ (
      if !(isAttrs host) then
        [ "${at}: must be a set, such as { address = \"10.0.0.1\"; role = \"client\"; }" ]
      else
        unknown at hostKeys host
        ++ when (!(has host "role")) "${at}.role: is missing; use one of ${list roles}"
        ++ when (
          has host "role" && !(elem host.role roles)
        ) "${at}.role: ${show host.role} is not a role; use one of ${list roles}"
        ++
          when (!(has host "address"))
            "${at}.address: is missing; set the IP address ${
              if hasTailnet then "that it has outside the tailnet" else "at which the other hosts reach it"
            }"
        ++
          when (has host "address" && !(isAddress host.address))
            "${at}.address: ${show host.address} is not an IP address; put a DNS name in targetHost, or a tailnet's domain in cluster.tailnet"
        ++ when (
          has host "publicAddress" && !(isAddress host.publicAddress)
        ) "${at}.publicAddress: ${show host.publicAddress} is not an IP address"
        ++ when (
          has host "federationAddress" && !(isAddress host.federationAddress)
        ) "${at}.federationAddress: ${show host.federationAddress} is not an IP address"
        ++ when (
          has host "federationAddress" && (givenFederation == null || host.role or null == "client")
        ) "${at}.federationAddress: is for the servers of a cluster with cluster.federation; remove it"
        ++
          when (region != cluster.region)
            "${at}.region: is not the cluster's, ${show cluster.region}; each region is a cluster of its own: write { regions = [ { cluster = ...; hosts = ...; } ... ]; }"
        ++ when (!(isBool (host.gpu or false))) "${at}.gpu: ${show host.gpu} is neither true nor false"
        ++
          when (host.gpu or false == true && host.role or null == "server")
            "${at}.gpu: is for hosts that run tasks, but this one is server-only; remove it, or set the role to both"
        ++ when (
          !(isBool (host.ingress or false))
        ) "${at}.ingress: ${show host.ingress} is neither true nor false"
        ++
          when (host.ingress or false == true && host.role or null == "server")
            "${at}.ingress: is for hosts that run tasks, but this one is server-only; remove it, or set the role to both"
        ++ concatMap text [
          "datacenter"
          "pool"
          "class"
          "hardware"
          "targetHost"
          "targetUser"
          "system"
        ]
        ++ when (
          !(isList (host.tags or [ ])) || !(all isString (host.tags or [ ]))
        ) "${at}.tags: must be a list of strings"
        ++ when (
          !(isAttrs (host.meta or { })) || !(all (k: isString host.meta.${k}) (attrNames (host.meta or { })))
        ) "${at}.meta: must be a set of strings"
        ++ when (
          !(isList (host.modules or [ ])) || !(all isModule (host.modules or [ ]))
        ) "${at}.modules: must be ${moduleList}"
        ++ hostNetworksErrors "${at}.hostNetworks" (host.hostNetworks or { })
        ++
          when (host.hostNetworks or { } != { } && host.role or null == "server")
            "${at}.hostNetworks: is for hosts that run tasks, but this one is server-only; remove it, or set the role to both"
        ++
          when (isEncrypted && !(isRecipient (host.recipient or null)))
            "${at}.recipient: is missing or invalid; ${secrets} needs the public key that this host decrypts with: ssh-keyscan -t ed25519 HOST | ${
              if secrets == "agenix" then "cut -d' ' -f2-" else "ssh-to-age"
            }"
        ++
          when (!isEncrypted && has host "recipient")
            "${at}.recipient: is for encrypted secrets; remove it, or set cluster.secrets to agenix or sops-nix"
        ++ extraSecretErrors at (host.extraSecrets or [ ])
        ++ tunnelErrors at host
        ++ when (
          host ? hetzner && host.hetzner != null && !(isAttrs host.hetzner)
        ) "${at}.hetzner: must be a set, such as { kind = \"cloud\"; }"
        ++ (
          if isAttrs (host.hetzner or null) then
            unknown "${at}.hetzner" hetznerKeys host.hetzner
            ++ when (
              !(elem (host.hetzner.kind or null) [
                "cloud"
                "dedicated"
              ])
            ) "${at}.hetzner.kind: must be cloud or dedicated"
            ++
              when ((host.hetzner.kind or null) == "dedicated" && !(has host.hetzner "ipv6"))
                "${at}.hetzner.ipv6: is missing; a dedicated server does not get an IPv6 address automatically, so set one from its subnet with /64"
            ++ when (
              has host.hetzner "vlan"
              && !(builtins.isInt host.hetzner.vlan && host.hetzner.vlan >= 4000 && host.hetzner.vlan <= 4091)
            ) "${at}.hetzner.vlan: must be the VLAN ID of the vSwitch, 4000 to 4091"
            ++
              concatMap
                (
                  key:
                  when (
                    (host.hetzner.kind or null) == "cloud" && has host.hetzner key
                  ) "${at}.hetzner.${key}: is for dedicated servers; remove it"
                )
                [
                  "vlan"
                  "gateway"
                  "interface"
                ]
            ++ when (
              has host.hetzner "id" && !(isId host.hetzner.id && host.hetzner.kind or null == "cloud")
            ) "${at}.hetzner.id: must be the numeric ID of a cloud server, as in hcloud server list"
            ++ when (
              has host.hetzner "interface" && !(isString host.hetzner.interface && host.hetzner.interface != "")
            ) "${at}.hetzner.interface: must be the name of the port that is plugged in, such as enp7s0"
            ++ when (
              has host.hetzner "ipv6" && !(isIpv6Range host.hetzner.ipv6)
            ) "${at}.hetzner.ipv6: must be an IPv6 address with its prefix length, such as 2001:db8::1/64"
            ++ when (
              has host.hetzner "ipv4" && !(isBool host.hetzner.ipv4)
            ) "${at}.hetzner.ipv4: must be true or false; put the address in publicAddress"
            ++ when (
              host.hetzner.ipv4 or null == false && isIpv4 (host.publicAddress or null)
            ) "${at}.hetzner.ipv4: is false, so the host would not get its publicAddress; correct one of them"
            ++ (
              if has host.hetzner "disks" then
                diskErrors "${at}.hetzner.disks" (host.hetzner.kind or null) host.hetzner.disks
              else
                [ ]
            )
          else
            [ ]
        )
    );

  poolErrors =
    name:
    let
      at = "pools.${name}";
      pool = poolKeys // givenPools.${name};
      isSize =
        builtins.isInt pool.min
        && builtins.isInt pool.max
        && 0 <= pool.min
        && pool.min <= pool.max
        && pool.max <= 1000;
      require =
        key: holds: what:
        when (!holds) "${at}.${key}: must be ${what}";
    in
    when (!(isName name) || builtins.stringLength name > 48 || name == "all")
      "${at}: a pool name may contain lowercase letters, digits and -, up to 48 characters, and cannot be all"
    ++ when (
      givenHosts ? "pool-${name}"
    ) "${at}: its system is called pool-${name}, and so is a host; rename one"
    ++ (
      if !(isAttrs givenPools.${name}) then
        [ "${at}: must be a set with max, serverTypes, locations and network" ]
      else
        unknown at poolKeys givenPools.${name}
        ++ require "max" isSize "the most machines that may exist at once, with 0 <= min <= max <= 1000"
        ++ require "serverTypes" (
          isStrings pool.serverTypes && pool.serverTypes != [ ]
        ) "a list such as [ \"cx33\" ]"
        ++ require "locations" (
          isStrings pool.locations && pool.locations != [ ]
        ) "a list such as [ \"fsn1\" ]"
        ++
          require "network" (isId pool.network)
            "the numeric ID of the private network, as in hcloud network list"
        ++ require "image" (
          pool.image == null || isId pool.image
        ) "the numeric ID of the snapshot; snapshots have no names"
        ++ require "sshKeys" (isStrings pool.sshKeys) "a list of strings"
        ++ require "modules" (isList pool.modules && all isModule pool.modules) moduleList
        ++ concatMap (key: require key (isAttrs pool.${key}) "a set") [
          "policy"
          "target"
        ]
        ++ concatMap (key: require key (pool.${key} == null || isString pool.${key}) "a string") [
          "datacenter"
          "class"
          "hardware"
        ]
        ++ require "system" (isString pool.system) "a string"
        ++ require "meta" (
          isAttrs pool.meta && all isString (builtins.attrValues pool.meta)
        ) "a set of strings"
        ++ when (
          isAttrs pool.policy && pool.policy ? target
        ) "${at}.policy.target: is generated; put further keys in ${at}.target"
        ++ when (
          isSize && pool.max > 10 && isAttrs pool.target && has pool.target "placement_group"
        ) "${at}.max: is ${toString pool.max}, but a placement group holds at most 10 servers"
    );

  hasAddress = name: isAttrs givenHosts.${name} && isAddress (givenHosts.${name}.address or null);
  poolsErrors =
    if !(isAttrs (given.pools or { })) then
      [ "pools: must be a set of pools by name" ]
    else if givenPools == { } then
      [ ]
    else if hasTunnel then
      [
        "pools: cannot be combined with WireGuard, because a new machine has no key that the hosts know; use a private network instead, or remove the pools"
      ]
    else
      concatMap poolErrors (attrNames givenPools)
      ++ concatMap (
        name:
        when
          (
            hasAddress name
            && isRange cluster.privateNetwork
            && !(isInRange cluster.privateNetwork givenHosts.${name}.address)
          )
          "hosts.${name}.address: is outside cluster.privateNetwork (${cluster.privateNetwork}), through which the machines of pools reach the hosts; correct one of them"
      ) names;

  hetzners = builtins.mapAttrs (
    _: host: if isAttrs host then host.hetzner or null else null
  ) givenHosts;
  mayHoldFloatingIp =
    name:
    isAttrs hetzners.${name}
    && has hetzners.${name} "id"
    && givenHosts.${name}.ingress or false == true;
  floatingIpErrors =
    let
      ip = cluster.floatingIp;
    in
    if ip == null then
      [ ]
    else if !(isAttrs ip) then
      [ "cluster.floatingIp: must be a set, such as { id = 42; address = \"203.0.113.80\"; }" ]
    else
      unknown "cluster.floatingIp" {
        id = null;
        address = null;
      } ip
      ++ when (
        !(isId (ip.id or null))
      ) "cluster.floatingIp.id: must be its numeric ID, as in hcloud floating-ip list"
      ++ when (
        !(isIpv4 (ip.address or null))
      ) "cluster.floatingIp.address: must be its IPv4 address; IPv6 is not supported yet"
      ++ when (
        !(builtins.any mayHoldFloatingIp names)
      ) "cluster.floatingIp: no host can hold it; set ingress = true and hetzner.id on cloud hosts";

  # Not errors, because a host's own modules may set addresses and firewall peers.
  ipv6Warnings =
    let
      having = isFamily: filter (name: isFamily (givenHosts.${name}.address or null)) names;
      lacksIpv6 =
        name:
        hetzners.${name}.kind or null == "cloud"
        && !(has hetzners.${name} "ipv6")
        && builtins.any (key: isIpv6 (givenHosts.${name}.${key} or null)) [
          "address"
          "publicAddress"
        ];
    in
    when (!hasTunnel && !hasTailnet && having isIpv4 != [ ] && having isIpv6 != [ ])
      "hosts: some addresses are IPv4 (${list (having isIpv4)}) and others IPv6 (${list (having isIpv6)}), and the firewalls admit a host only from its own address; use one family, WireGuard or a tailnet"
    ++ map (
      name:
      "hosts.${name}.hetzner.ipv6: is not set, so the installed system will not have its IPv6 address; set it to that address with /64"
    ) (filter lacksIpv6 names);

  clusterErrors =
    unknown "cluster" clusterKeys givenCluster
    ++ when (
      !(isString cluster.name && isName cluster.name)
    ) "cluster.name: is missing or invalid; use lowercase letters, digits and -"
    ++ concatMap (key: when (!(isString cluster.${key})) "cluster.${key}: must be a string") [
      "region"
      "datacenter"
      "stateVersion"
    ]
    ++ when (!(isBool cluster.evenServers)) "cluster.evenServers: must be true or false"
    ++ when (
      !(builtins.isInt cluster.rpcPort && cluster.rpcPort >= 1024 && cluster.rpcPort <= 65535)
    ) "cluster.rpcPort: must be a port from 1024 to 65535"
    ++
      concatMap
        (
          key:
          when (cluster.${key} != null && !(isFile cluster.${key}))
            "cluster.${key}: ${show cluster.${key}} is not a runtime path; use an absolute path, as a string, outside the world-readable Nix store"
        )
        [
          "bootstrapSecretFile"
          "joinTokenFile"
          "keyringKeyFile"
          "hcloudTokenFile"
        ]
    ++ when (
      !(isRange cluster.privateNetwork)
    ) "cluster.privateNetwork: ${show cluster.privateNetwork} is not an IPv4 range, such as 10.0.0.0/16"
    ++ when (
      isEncrypted && givenCluster ? hcloudTokenFile
    ) "cluster.hcloudTokenFile: ${secrets} chooses this path; remove it"
    ++ floatingIpErrors
    ++ notificationErrors
    ++ backupErrors
    ++ variableErrors
    ++ objectErrors
    ++ assumeErrors
    ++ surviveErrors
    ++ federationErrors
    ++ when (
      has cluster "bindWildcardDefaultHostNetwork" && !(isBool cluster.bindWildcardDefaultHostNetwork)
    ) "cluster.bindWildcardDefaultHostNetwork: must be true or false"
    ++ when (
      secrets != null && secretPrefix == null
    ) "cluster.secrets: ${show secrets} is not one of ${list (attrNames secretPrefixes)}"
    ++
      concatMap
        (
          key:
          when (
            isEncrypted && givenCluster ? ${key}
          ) "cluster.${key}: ${secrets} chooses this path; remove it"
          ++ when (
            secrets == "files" && cluster.${key} == null
          ) "cluster.${key}: cannot be null with cluster.secrets; remove it"
        )
        [
          "bootstrapSecretFile"
          "keyringKeyFile"
        ]
    ++ when (
      !(
        isList cluster.sshKeys
        && all (key: isString key && match "[^\n]+ [^\n]+" key != null) cluster.sshKeys
      )
    ) "cluster.sshKeys: must be a list of public keys, each a line as in ~/.ssh/id_ed25519.pub"
    ++ hostNetworksErrors "cluster.hostNetworks" cluster.hostNetworks
    ++ wireguardErrors
    ++ tailnetErrors
    ++ extraSecretErrors "cluster" cluster.extraSecrets
    ++ when (
      names != [ ] && count == 0
    ) "hosts: none is a server; give one host the role server or both"
    ++
      when (count > 7)
        "hosts: ${toString count} are servers, and at most 7 can bootstrap a cluster; make some of them clients"
    ++
      when (count > 0 && count - 2 * (count / 2) == 0 && cluster.evenServers != true)
        "hosts: ${toString count} are servers (${list servers}), which tolerate no more failures than ${toString (count - 1)}; use an odd number, or acknowledge it: cluster.evenServers = true";
in
{
  inherit
    cluster
    hosts
    pools
    servers
    ;
  errors =
    if !(isAttrs inventory) then
      [ "an inventory is a set: { cluster = { name = \"...\"; }; hosts = { ... }; }" ]
    else
      unknown "inventory" {
        cluster = null;
        hosts = null;
        pools = null;
      } inventory
      ++ when (
        !(isAttrs (given.cluster or null))
      ) "cluster: is missing; write cluster = { name = \"...\"; }"
      ++ when (
        !(isAttrs (given.hosts or null)) || names == [ ]
      ) "hosts: is missing or empty; write hosts = { NAME = { address = \"...\"; role = \"both\"; }; }"
      ++ (if isAttrs (given.cluster or null) then clusterErrors else [ ])
      ++ concatMap hostErrors names
      ++ poolsErrors
      ++ shared "hetzner." hetzners "id"
      ++ concatMap (shared "" givenHosts) [
        "address"
        "publicAddress"
        "federationAddress"
        "targetHost"
      ]
      ++ concatMap (shared "wireguard." tunnels) [
        "address"
        "publicKey"
      ];
  warnings =
    when (
      count > 0 && count - 2 * (count / 2) == 0
    ) "${toString count} servers tolerate no more failures than ${toString (count - 1)}"
    ++ concatMap (
      name:
      when (isAttrs givenPools.${name} && !(has givenPools.${name} "image"))
        "pools.${name}.image: is not set, so the pool gets no machines; upload a snapshot of pool-${name}, and set its ID"
    ) (attrNames givenPools)
    ++ ipv6Warnings;
}
