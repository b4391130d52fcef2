// Real agents, as processes on loopback.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "@playwright/test";

const FLOE = process.env.FLOE;
const ENV = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(FLOE_|NOMAD_|BROWSER$|(WAYLAND_)?DISPLAY$)/.test(name)));
// Workers share the network namespace, so each has its own range of ports.
let count = 100 * Number(process.env.TEST_PARALLEL_INDEX);

export class Agent {
  number = count++;
  port = 4646 + 2 * this.number;
  url = `http://127.0.0.1:${this.port}`;
  rpc = `127.0.0.1:${this.port + 1}`;
  directory = mkdtempSync(join(tmpdir(), "floe-ui-"));
  cgroup = `ui-test-${process.pid}-${this.number}.slice`;

  /** By default a server and a client, with ACLs off. */
  constructor(name, { client = {}, gpus = 0, ...config } = {}) {
    chmodSync(this.directory, 0o755);
    const cdi = join(this.directory, "cdi");
    mkdirSync(cdi, { mode: 0o755 });
    if (gpus) {
      const device = (_, index) => ({
        name: `${index}`,
        containerEdits: { deviceNodes: [{ path: `/dev/gpu${index}`, hostPath: `/dev/${["null", "zero", "full", "urandom"][index]}` }] },
      });
      const devices = Array.from({ length: gpus }, device);
      writeFileSync(
        join(cdi, "gpu.json"),
        JSON.stringify({ cdiVersion: "0.6.0", kind: "acme.com/gpu", annotations: { model: "A1" }, devices }),
      );
    }
    const key = join(this.directory, "key");
    this.cli("server", "keyring-key", "-out", key);
    const defaults = {
      enabled: true,
      cgroup_parent: this.cgroup,
      bridge_network_name: `ui${this.number}`,
      bridge_network_subnet: `172.26.${this.number}.0/24`,
      service_subnet: `240.${this.number}.0.0/16`,
      netns_dir: `/run/ui${this.number}/netns`,
      min_dynamic_port: 20000 + 50 * this.number,
      max_dynamic_port: 20049 + 50 * this.number,
      cdi_spec_dirs: [cdi],
      cpu_total_compute: 4000,
      memory_total_mb: 4096,
    };
    this.config = this.file(
      "agent.json",
      JSON.stringify({
        name,
        ports: { http: this.port, rpc: this.port + 1, federation: this.port + 1000 },
        tls: { rpc: false },
        data_dir: join(this.directory, "data"),
        server: { enabled: true, heartbeat_grace: "1h" },
        keyring: config.server?.enabled === false ? undefined : { file: { path: key } },
        client: client ? { ...defaults, ...client } : undefined,
        ...config,
      }),
    );
  }

  file(name, text) {
    writeFileSync(join(this.directory, name), text);
    return join(this.directory, name);
  }

  async start() {
    const log = openSync(join(this.directory, "log"), "a");
    this.process = spawn(FLOE, ["agent", "-config", this.config], { env: ENV, stdio: ["ignore", log, log] });
    const isReady = async () => {
      if (this.process.exitCode !== null) throw new Error(readFileSync(join(this.directory, "log"), "utf8"));
      return (await fetch(`${this.url}/readyz`).catch(() => undefined))?.ok;
    };
    await expect.poll(isReady, { intervals: [100] }).toBe(true);
    return this;
  }

  async kill(signal = "SIGKILL") {
    if (!this.process || this.process.exitCode !== null || this.process.signalCode) return;
    this.process.kill(signal);
    await once(this.process, "exit");
  }

  /** Tasks outlive their agent, so this ends them first. Call it on clients before their server. */
  async remove() {
    const hasTasks = () => readFileSync("/proc/self/mounts", "utf8").includes(`${this.directory}/data/alloc`);
    if (hasTasks()) {
      const node = (await this.api("GET", "/v1/agent/self")).stats.client.node_id;
      this.cli("node", "drain", "-enable", "-force", "-yes", "-detach", node);
      const statuses = async () => (await this.api("GET", `/v1/node/${node}/allocations`)).map((alloc) => alloc.ClientStatus);
      await expect.poll(async () => (await statuses()).filter((status) => ["pending", "running"].includes(status))).toEqual([]);
    }
    await this.kill("SIGINT");
    const mounts = readFileSync("/proc/self/mounts", "utf8")
      .split("\n")
      .map((line) => line.split(" ")[1]);
    for (const mount of mounts.filter((path) => path?.startsWith(this.directory)).reverse()) execFileSync("umount", ["--lazy", mount]);
    rmSync(this.directory, { recursive: true });
    const own = ["(", "-name", this.cgroup, "-o", "-path", `*/${this.cgroup}/*`, ")"];
    spawn("find", ["/sys/fs/cgroup", "-depth", "-type", "d", ...own, "-delete"], { stdio: "ignore" });
  }

  /** The CLI runs as root, and so needs no token. */
  cli(...args) {
    return execFileSync(FLOE, args, { env: { ...ENV, FLOE_ADDR: this.url, ...this.env }, encoding: "utf8", stdio: "pipe" }).trim();
  }

  async api(method, path, body) {
    const headers = this.token ? { "X-Nomad-Token": this.token } : {};
    const response = await fetch(this.url + path, { method, headers, body: body && JSON.stringify(body) });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
    return text && JSON.parse(text);
  }

  run(hcl) {
    this.cli("job", "run", "-detach", this.file("job.hcl", hcl));
  }

  /** Waits for a running allocation of the job, and returns its ID. */
  async running(job) {
    const find = async () =>
      (await this.api("GET", `/v1/job/${encodeURIComponent(job)}/allocations`)).find((a) => a.ClientStatus === "running");
    await expect.poll(find).toBeTruthy();
    return (await find()).ID;
  }

  async stable(job) {
    await expect.poll(async () => (await this.api("GET", `/v1/job/${job}`)).Stable).toBe(true);
  }
}

/** A job with one group `main` and one task `app` that runs a shell script. The other options are HCL. */
export function job(
  name,
  { script = "exec sleep 10000", count = 1, cpu = 50, memory = 32, top = "", group = "", task = "", resources = "", update = "" } = {},
) {
  const isService = !/type += "(batch|system)"/.test(top);
  return `job ${JSON.stringify(name)} {
  ${top}
  group "main" {
    count = ${count}
    ${isService ? `update {\n      min_healthy_time = "100ms"\n      max_parallel     = 4\n      ${update}\n    }` : ""}
    ${group}
    task "app" {
      driver       = "exec"
      kill_timeout = "200ms"
      ${task}
      config {
        command = "/bin/sh"
        args    = ["-c", ${JSON.stringify(script)}]
      }
      resources {
        cpu    = ${cpu}
        memory = ${memory}
        ${resources}
      }
    }
  }
}
`.replace(/^ *\n/gm, "");
}

export const NO_RETRY = 'restart {\n attempts = 0\n mode = "fail"\n}\nreschedule {\n attempts = 0\n unlimited = false\n}';
export const HTTPD = 'mkdir -p /local/www; echo ok >/local/www/index.html; exec busybox httpd -f -p "$NOMAD_PORT_http" -h /local/www';

/** A port and a service whose check requests `path`. */
export function service(name, path = "/", tag = "http") {
  return `network {
      port "http" {}
    }
    service {
      name     = "${name}"
      provider = "nomad"
      port     = "http"
      tags     = [${JSON.stringify(tag)}]
      check {
        name     = "alive"
        type     = "http"
        path     = "${path}"
        interval = "1s"
        timeout  = "1s"
      }
    }`;
}
