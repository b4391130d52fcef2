# The script of mkCluster's `rehearse` (rehearse.nix). It follows common.py.
import re
import time
import typing

# The driver and tests/lanes have different classes for a machine.
Vm = typing.Any
Json = dict[str, typing.Any]

DECLARED = "/root/declared"
# A task without checks looks healthy between two crashes.
STABLE_SECONDS = 15


def read_api(server: Vm, path: str) -> typing.Any:
    status, text = server.execute(f"floe operator api {shlex.quote(path)} 2>&1 </dev/null")
    if status != 0:
        raise RuntimeError(f"{path}: {text}")
    return json.loads(text)


def form_cluster(plan: Json) -> Vm:
    """Boots the hosts with new secrets, and returns a server."""
    vms = {vm.name.replace("_", "-"): vm for vm in machines}
    servers = sorted(name for name, host in plan["hosts"].items() if host["role"] != "client")
    clients = sorted(name for name, host in plan["hosts"].items() if host["role"] != "server")
    server = vms[servers[0]]
    start_all()
    inventory = {"cluster": {"name": "rehearsal", "secrets": "files", "evenServers": True}, "hosts": plan["hosts"]}
    write(server, "/root/flake/flake.nix", "{ }")
    write(server, "/root/flake/hosts.nix", f"builtins.fromJSON ''{json.dumps(inventory)}''")
    server.succeed("floe cluster secrets -secrets-dir /root/secrets /root/flake")
    shared = {name: server.succeed(f"cat /root/secrets/{name}") for name in ("bootstrap-secret", "keyring-key")}
    share_secrets([vms[name] for name in servers], shared)
    for name, vm in vms.items():
        for path in plan["extra_secrets"][name]:
            write(vm, path, "rehearsal")
        secret(vm, "host-secret", server.succeed(f"cat /root/secrets/{name}.host-secret"))
        vm.succeed("systemctl start --no-block floe.service")
    wait_for("the cluster forms", lambda: voters(server) == servers and ready(server) == clients, plan["timeout_seconds"])
    return server


def read_jobs(server: Vm, file: str) -> list[Json]:
    # The summary lists the IDs if the file has several jobs.
    ids = re.findall(r'"([^"]+)"', server.succeed(f"floe job validate {file}"))
    choices = [f"-job {shlex.quote(name)}" for name in ids] or [""]
    return [json.loads(server.succeed(f"floe job run -output {choice} {file}"))["Job"] for choice in choices]


def key_of(job: Json) -> str:
    return job["ID"] if job["Namespace"] == "default" else f"{job['ID']}@{job['Namespace']}"


def task_obstacles(spec: Json) -> typing.Iterator[str]:
    config = spec.get("Config") or {}
    for source in [config.get("image"), *config.get("packages", [])]:
        if source and "/nix/store/" not in source:
            yield f"Nix does not build {source} with the hosts"
    if spec.get("Artifacts"):
        yield "it downloads an artifact"
    if spec.get("Vault"):
        yield "it needs Vault"
    if spec["Resources"].get("Devices"):
        yield "it needs a device"


def obstacles(job: Json, plan: Json, nodes: list[Json]) -> typing.Iterator[str]:
    """Why the VMs cannot run a job."""
    if job["ID"] in plan["skip"]:
        yield "it is listed in skip"
    if job["NodePool"] in plan["pools"] and all(node["NodePool"] != job["NodePool"] for node in nodes):
        yield f"it needs the autoscaled pool {job['NodePool']}"
    parts = [job, *job["TaskGroups"], *(spec for group in job["TaskGroups"] for spec in group["Tasks"])]
    for constraint in (constraint for part in parts for constraint in part.get("Constraints") or []):
        for key in ("cpu.arch", "kernel.arch"):
            is_required = constraint["LTarget"] == "${attr." + key + "}" and constraint["Operand"] in ("=", "==", "is")
            if is_required and all(node["Attributes"].get(key) != constraint["RTarget"] for node in nodes):
                yield f"it needs the architecture {constraint['RTarget']}"
    volumes = {name.split("[")[0] for node in nodes for name in node.get("HostVolumes") or {}}
    for group in job["TaskGroups"]:
        for volume in (group.get("Volumes") or {}).values():
            if volume["Type"] == "csi" or volume["Source"] not in volumes:
                yield f"no host declares the volume {volume['Source']}"
        for spec in group["Tasks"]:
            yield from task_obstacles(spec)


def choose_left_out(files: dict[str, list[Json]], plan: Json, nodes: list[Json]) -> dict[str, str]:
    """The jobs that cannot run, each with a reason. The others of their files, and those that depend on them, are included."""
    jobs = [job for file in files.values() for job in file]
    unknown = set(plan["skip"]) - {job["ID"] for job in jobs}
    if unknown:
        raise RuntimeError(f"skip names jobs that are not declared: {', '.join(sorted(unknown))}")
    reasons = {key_of(job): reason for job in jobs for reason in obstacles(job, plan, nodes)}
    links = [(key_of(job), "it shares a file with", key_of(other)) for file in files.values() for job in file for other in file]
    for job in jobs:
        blocks = [block for part in [job, *job["TaskGroups"]] for block in part.get("DependsOn") or []]
        links += [(key_of(job), "it depends on", key_of({**job, "ID": block["Job"]})) for block in blocks]
    while more := {key: f"{relation} {other}" for key, relation, other in links if other in reasons and key not in reasons}:
        reasons.update(more)
    return reasons


def require_skips(left_out: dict[str, str], jobs: list[Json], plan: Json) -> None:
    """Fails if `skip` does not name a job that is left out."""
    unnamed = sorted((job for job in jobs if key_of(job) in left_out and job["ID"] not in plan["skip"]), key=key_of)
    if not unnamed:
        return
    names = " ".join(json.dumps(name) for name in sorted({*plan["skip"], *(job["ID"] for job in unnamed)}))
    lines = [
        "The rehearsal cannot run these jobs, and skip does not name them:",
        *(f"job {key_of(job)}: {left_out[key_of(job)]}" for job in unnamed),
        f"Correct them, or accept that they are not tested: skip = [ {names} ];",
    ]
    raise RuntimeError("\n".join(lines))


def create_objects(server: Vm, jobs: list[Json], variables: Json) -> None:
    """Creates what the flake declares beside the jobs. Each secret gets a throwaway value, unless `variables` has one."""
    has_objects = server.execute(f"test -e {DECLARED}/objects.json")[0] == 0
    objects = json.loads(server.succeed(f"cat {DECLARED}/objects.json")) if has_objects else {}
    # Another region may declare them.
    for namespace in {job["Namespace"] for job in jobs} - {"default", *objects.get("namespaces", {})}:
        server.succeed(f"floe namespace apply {shlex.quote(namespace)}")
    for kind in ("node-pool", "namespace"):
        for file in server.succeed(f"find {DECLARED} -path '{DECLARED}/{kind}/*'").split():
            server.succeed(f"floe {kind.replace('-', ' ')} apply {file}")
    if has_objects:
        for file in objects["credentials"]:
            server.succeed(f"mkdir -p $(dirname {shlex.quote(file)}) && od -An -N32 -tx1 /dev/urandom | tr -d ' \\n' >{shlex.quote(file)}")
        server.succeed(f"mkdir /root/no-jobs && floe cluster jobs -force -wait 1m -owner rehearsal -objects {DECLARED}/objects.json /root/no-jobs >&2")
    declared = {name.removesuffix("@default") for name in objects.get("variables", {})}
    for name, items in variables.items():
        verb = "set" if name.removesuffix("@default") in declared else "put"
        path, _, namespace = name.partition("@")
        write(server, "/root/items.json", json.dumps({"Items": items}))
        # A new cluster has no root key at first.
        server.wait_until_succeeds(shlex.join(["floe", "var", verb, "-namespace", namespace or "default", path, "@/root/items.json"]), timeout=30)


def submit_jobs(server: Vm) -> None:
    for directory in server.succeed(f"find {DECLARED} -mindepth 3 -type d").split():
        server.succeed(f"floe job reconcile -wait 1m -owner {directory.split('/')[-1]} {directory} >&2")


def is_launcher(job: Json) -> bool:
    return bool(job.get("Periodic") or job.get("ParameterizedJob"))


def group_faults(job: Json, allocs: list[Json]) -> typing.Iterator[str]:
    is_batch = job["Type"] in ("batch", "sysbatch")

    def is_healthy(alloc: Json) -> bool:
        if is_batch:
            return alloc["ClientStatus"] == "complete"
        is_passing = all(check["Status"] != "critical" for check in alloc.get("Checks", {}).values())
        return alloc["ClientStatus"] == "running" and is_passing

    for group in job["TaskGroups"]:
        own = [alloc for alloc in allocs if (alloc["Namespace"], alloc["JobID"], alloc["TaskGroup"]) == (job["Namespace"], job["ID"], group["Name"])]
        wanted = max(group["Count"], len({alloc["NodeID"] for alloc in own})) if job["Type"] in ("system", "sysbatch") else group["Count"]
        healthy = sum(is_healthy(alloc) for alloc in own)
        if healthy < wanted:
            yield f"job {key_of(job)}: group {group['Name']} has {healthy} of {wanted} {'complete' if is_batch else 'healthy'} allocations"


def wait_until_healthy(server: Vm, jobs: list[Json], timeout_seconds: int) -> None:
    """Waits until the jobs have been healthy for STABLE_SECONDS, in which no task has started or stopped."""
    started = [job for job in jobs if not is_launcher(job) and not job.get("Stop")]
    ids = {job["ID"] for job in started}
    deadline = time.monotonic() + timeout_seconds
    stable_since = time.monotonic()
    seen: Json = {}
    while time.monotonic() - stable_since < STABLE_SECONDS:
        allocs = [alloc for alloc in read_api(server, "/v1/allocations?namespace=*") if alloc["JobID"] in ids]
        faults = [fault for job in started for fault in group_faults(job, allocs)]
        for release in read_api(server, "/v1/releases?namespace=*"):
            if release["Status"] != "successful":
                faults.append(f"app {release['App']}: its release is {release['Status']}")
        for alloc in allocs:
            tasks = [(state["State"], state["Restarts"]) for state in (alloc["TaskStates"] or {}).values()]
            if seen.get(alloc["ID"]) != tasks or any(state == "pending" and restarts for state, restarts in tasks):
                faults.append(f"job {alloc['JobID']}: a task of {alloc['Name']} is starting or restarting")
            seen[alloc["ID"]] = tasks
        if faults:
            stable_since = time.monotonic()
            if stable_since > deadline:
                status, problems = server.execute("floe problems 2>&1")
                raise RuntimeError("\n".join([problems if status else "", f"The jobs are not healthy after {timeout_seconds} s:", *faults]))
        time.sleep(1)


def rehearse(plan: Json) -> dict[str, str]:
    """Returns the jobs that were not run, with the reasons."""
    server = form_cluster(plan)
    server.succeed(f"mkdir -p /etc/floe-rehearsal && cp -rL /etc/floe-rehearsal {DECLARED}")
    files = {file: read_jobs(server, file) for file in server.succeed(f"find {DECLARED} -mindepth 4 -type f").split()}
    create_objects(server, [job for own in files.values() for job in own], plan["variables"])
    nodes = [read_api(server, f"/v1/node/{node['ID']}") for node in read_api(server, "/v1/nodes")]
    left_out = choose_left_out(files, plan, nodes)
    require_skips(left_out, [job for own in files.values() for job in own], plan)
    jobs = []
    for file, own in files.items():
        if key_of(own[0]) in left_out:
            server.succeed(f"rm {file}")
        else:
            jobs += own
    left_out.update({key_of(job): "it is periodic or parameterized, and was only registered" for job in jobs if is_launcher(job)})
    try:
        submit_jobs(server)
        wait_until_healthy(server, jobs, plan["timeout_seconds"])
    finally:
        for key, reason in sorted(left_out.items()):
            log.warning(f"rehearsal: job {key} was not run: {reason}")
    log.info(f"rehearsal: healthy jobs: {', '.join(sorted({key_of(job) for job in jobs} - set(left_out))) or 'none'}")
    return left_out
