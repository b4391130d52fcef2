import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { expect } from "@playwright/test";
import { HTTPD, job, service } from "./agent";
import { banner, confirm, heading, pageAlert, test } from "./fixtures";

test("the capacity map shows GPUs and NixOS, and a node is drained", async ({ page, start }) => {
  const server = await start("server", { client: false });
  await start("gpu", { server: { enabled: false }, client: { servers: [server.rpc] }, gpus: 2 });
  server.run(job("train", { memory: 1024, resources: 'device "acme/gpu" {}' }));
  await server.running("train");
  // The test machine is not NixOS.
  await page.route("**/v1/nodes?*", async (route) => {
    const nodes = await (await route.fetch()).json();
    const Attributes = { "os.nixos.generation": "42", "os.nixos.version": "26.05", "os.nixos.reboot_required": "true" };
    await route.fulfill({ json: nodes.map((node) => ({ ...node, Attributes })) });
  });
  await page.goto(`${server.url}/ui/nodes`);
  const card = page.getByRole("article", { name: "gpu" });
  await expect(card).toContainText(/Memory1 GiB of .*GPU A11 of 2/);
  await expect(card).toContainText(/reboot required.*NixOS 26.05, generation 42/);
  await page.unrouteAll({ behavior: "wait" });
  await card.getByRole("link").click();
  await expect(page.getByRole("img", { name: /^Memory: [1-9]/ })).toBeVisible();
  await confirm(page, "Drain", { "Deadline in minutes": "5" });
  await expect(heading(page)).toContainText("draining");
  await confirm(page, "Cancel drain");
  await confirm(page, "Drain");
  await start("spare", { server: { enabled: false }, client: { servers: [server.rpc] }, gpus: 1 });
  await expect(page.getByRole("row", { name: "train" })).toContainText("complete");
  await confirm(page, "Make eligible");
  await expect(heading(page)).toContainText("ready");
});

test("drained batch work is not shown as complete, and a node with a full disk is a problem", async ({ page, start }) => {
  const server = await start("server", { client: false });
  const node = await start("small", { server: { enabled: false }, client: { servers: [server.rpc] } });
  server.run(job("report", { top: 'type = "batch"' }));
  await server.running("report");
  node.cli("node", "drain", "-enable", "-force", "-yes", "-self");
  await page.goto(`${server.url}/ui/jobs/report@default`);
  await expect(page.getByRole("row", { name: "report.main[0]" })).toContainText("interrupted");

  await node.kill("SIGINT");
  execFileSync("mount", ["-t", "tmpfs", "-o", "size=100m,mode=755", "small", `${node.directory}/data`]);
  await node.start();
  spawnSync("dd", ["if=/dev/zero", `of=${node.directory}/data/filler`, "bs=1M"]);
  await page.goto(`${server.url}/ui/`);
  await expect(page.getByRole("article", { name: "The disk of small is full or failing" })).toContainText("the disk of data_dir is full");
});

test("an app's page predicts the loss of its node, which is then one problem above the apps", async ({ page, start }) => {
  const server = await start("server", { client: false, server: { enabled: true } });
  const node = await start("only", { server: { enabled: false }, client: { servers: [server.rpc] } });
  for (const app of ["blog", "shop", "wiki"]) {
    const site = service(app).replace(/service \{/, `$&\nhostnames = ["${app}.example.com"]`);
    server.cli("deploy", server.file(`${app}.nomad.hcl`, job(app, { top: `app = "${app}"`, script: HTTPD, group: site })));
  }
  const screenshot = async (name) => process.env.SCREENSHOTS && (await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` }));
  await page.goto(`${server.url}/ui/`);
  await page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "Apps" }).click();
  await page.getByRole("link", { name: "shop", exact: true }).click();
  const losses = page.getByRole("region", { name: "If a machine dies" });
  await expect(losses.getByRole("row", { name: /^only/ })).toContainText("no other node can take one");
  await expect(losses.getByRole("row", { name: /^server/ })).toContainText("The app keeps serving");
  await page.setViewportSize({ width: 360, height: 740 });
  await losses.scrollIntoViewIfNeeded();
  await screenshot("losses-phone");

  await node.kill();
  await page.goto(`${server.url}/ui/`);
  const effects = page.getByText(/effects, on blog, shop, wiki/);
  await expect(effects).toBeInViewport({ timeout: 60_000 });
  await expect(page.getByRole("article").first()).toHaveAccessibleName("Node only is down");
  await screenshot("dead-node-phone");
  await page.setViewportSize({ width: 1280, height: 800 });
  await expect(page.getByRole("region", { name: "Apps" })).toBeInViewport();
  await screenshot("dead-node");
  await effects.click();
  await expect(page.getByRole("article", { name: /shop/ }).first()).toBeVisible();
  await node.start();
});

test("a follower reports the leader's snapshots, an unhealthy server and a lost quorum", async ({ page, start }) => {
  const snapshot = { local_storage: { path: "/run/snapshots" } };
  const first = await start("s1", { client: false, tls: {}, acl: { enabled: false }, snapshot });
  const join = (name) => {
    const { Token } = JSON.parse(first.cli("server", "token", "-server", "-json"));
    const server = { enabled: true, retry_join: [first.rpc] };
    return start(name, { client: false, tls: {}, acl: { enabled: false }, snapshot, server, join_token_file: first.file(name, Token) });
  };
  const [second, third] = [await join("s2"), await join("s3")];
  await page.goto(`${second.url}/ui/`);
  await expect(page.getByRole("link", { name: "Last snapshot" })).toContainText(/ago|just now/);
  await expect(page.getByRole("link", { name: "Servers healthy" })).toContainText("3 of 3Tolerates 1 failure");
  await third.kill();
  await expect(page.getByRole("article", { name: "Server s3 is unhealthy" })).toContainText("One more failure loses quorum");
  await first.kill();
  await expect(page.getByRole("article", { name: "The cluster has no leader" })).toContainText("floe operator recover");
  await expect(banner(page)).toContainText("last known state");
  await page.getByRole("link", { name: "Servers", exact: true }).click();
  await expect(page.getByRole("region", { name: "Raft" })).toContainText("Quorum needs2 voters");
});

test("host names, certificates and a missing Caddy are shown", async ({ page, start }) => {
  mkdirSync("/run/ui-ingress");
  const agent = await start("edge", { client: { ingress: { directory: "/run/ui-ingress" } } });
  const [certificate, key] = [`${agent.directory}/shop.pem`, `${agent.directory}/shop.key`];
  const request = "req -x509 -nodes -days 61 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=shop.test".split(" ");
  execFileSync("openssl", [...request, "-addext", "subjectAltName=DNS:shop.test", "-out", certificate, "-keyout", key], { stdio: "pipe" });
  agent.cli("var", "put", "floe/ingress/shop~test", `certificate=@${certificate}`, `key=@${key}`);
  agent.run(job("shop", { script: HTTPD, group: service("shop").replace("check {", 'hostnames = ["shop.test", "new.test"]\ncheck {') }));
  const names = page.getByRole("region", { name: "Host names" });
  for (const path of ["services", "services/shop", "jobs/shop"]) {
    await page.goto(`${agent.url}/ui/${path}`);
    await expect(names.getByRole("link", { name: "shop.test" })).toHaveAttribute("href", "https://shop.test/");
    await expect(names.getByRole("row", { name: "shop.test" })).toContainText("validExpires in 60 days");
    await expect(names.getByRole("row", { name: "new.test" })).toContainText("not issued");
  }
  await names.getByRole("link", { name: "Ingress on node edge is down" }).click();
  await expect(page.getByRole("article", { name: "Ingress on node edge is down" })).toBeInViewport();
  await expect(page.getByRole("region", { name: "Ingress" })).toContainText("down");
  const attribute = page.getByText("unique.ingress.problem", { exact: true });
  expect(await attribute.evaluate((name) => name.getClientRects().length), "lines of an attribute's name").toBe(1);
});

test("a failing snapshot target is a problem", async ({ page, start }) => {
  const server = await start("server", { client: false, snapshot: { local_storage: { path: "/dev/null/snapshots" } } });
  await page.goto(`${server.url}/ui/`);
  await expect(page.getByRole("article", { name: "There is no recent snapshot" })).toContainText("Not a directory");
});

test("variables stay hidden until asked for, and are not overwritten", async ({ page, agent }) => {
  await page.goto(`${agent.url}/ui/variables/new`);
  await page.getByLabel("Path").fill("shop/db");
  await page.getByLabel("Key").fill("password");
  await page.getByLabel("Value").fill("hunter2");
  await page.getByRole("button", { name: "Save" }).click();
  await expect(page.getByRole("row", { name: "password" })).toBeVisible();
  expect(await page.content()).not.toContain("hunter2");
  await page.getByRole("button", { name: "Show password" }).click();
  await expect(page.getByText("hunter2")).toBeVisible();
  await page.getByRole("button", { name: "Show and edit" }).click();
  await agent.api("PUT", "/v1/var/shop/db", { Items: { password: "newer" } });
  await page.getByRole("button", { name: "Save" }).click();
  await expect(pageAlert(page)).toContainText("changed in the meantime");
  expect((await agent.api("GET", "/v1/var/shop/db")).Items).toEqual({ password: "newer" });
  await page.getByRole("button", { name: "Cancel" }).click();
  await page.getByRole("button", { name: "Show password" }).click();
  await expect(page.getByText("newer")).toBeVisible();
  await confirm(page, "Delete");
  await expect(page.getByText("There are no variables")).toBeVisible();
});

test("namespaces, search, volumes and events", async ({ page, agent }) => {
  await page.goto(`${agent.url}/ui/events`);
  await expect(page.getByText("Live", { exact: true })).toBeVisible();
  agent.cli("namespace", "apply", "shop");
  agent.run(job("checkout", { top: 'namespace = "shop"', count: 0 }));
  agent.run(job("blog", { count: 0 }));
  await agent.api("PUT", "/v1/volume/host/create", { Volume: { Name: "uploads", PluginID: "mkdir" } });
  await expect(page.getByRole("listitem").filter({ hasText: "checkout version 0 submitted" })).toBeVisible();
  await expect(page.getByRole("main")).not.toContainText("evaluation complete");
  await page.getByRole("button", { name: "Evaluations" }).click();
  await expect(page.getByRole("main")).toContainText("evaluation complete");
  await page.getByRole("link", { name: "Volumes" }).click();
  await expect(page.getByRole("row", { name: "uploads" })).toContainText("ready");

  await page.getByRole("link", { name: "Jobs" }).click();
  await expect(page.locator("td.name")).toHaveText(["blog", "checkout"]);
  await page.getByLabel("Namespace").selectOption("shop");
  await expect(page.locator("td.name")).toHaveText(["checkout"]);
  await page.keyboard.press("Control+k");
  await expect(page.getByRole("combobox", { name: "Search" })).toBeFocused();
  await page.keyboard.type("blo");
  await expect(page.getByRole("option", { name: "job blog" })).toBeVisible();
  await page.keyboard.press("Enter");
  await expect(page).toHaveURL(/\/ui\/jobs\/blog@default$/);

  await page.getByLabel("Theme").selectOption("dark");
  await page.reload();
  await expect(page.locator("html")).toHaveCSS("color-scheme", "dark");
});

test("a lost connection is shown, and the page recovers", async ({ page, start }) => {
  const server = await start("server", { client: false });
  server.run(job("web", { count: 0 }));
  await page.goto(`${server.url}/ui/jobs/web`);
  await expect(page.getByRole("button", { name: "Stop" })).toBeEnabled();
  await server.kill();
  await expect(banner(page)).toContainText("Connection lost");
  await expect(page.getByRole("button", { name: "Stop" })).toBeDisabled();
  await server.start();
  server.cli("job", "stop", "-detach", "web");
  await expect(heading(page)).toContainText("stopped");
  await expect(page.getByRole("alert")).toHaveCount(0);

  // A frozen agent closes no connection.
  server.process.kill("SIGSTOP");
  await expect(banner(page))
    .toContainText("Connection lost")
    .finally(() => server.process.kill("SIGCONT"));
  await expect(page.getByRole("alert")).toHaveCount(0);
});
