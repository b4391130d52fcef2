// Visits every page of a cluster with some problems. With SCREENSHOTS=DIRECTORY, saves each in both themes and sizes.

import { expect } from "@playwright/test";
import { HTTPD, job, NO_RETRY, service } from "./agent";
import { test } from "./fixtures";

const SIZES = { desktop: { width: 1280, height: 800 }, phone: { width: 360, height: 740 } };

async function populate(start) {
  const agent = await start("node-1", { snapshot: { local_storage: { path: "/run/demo-snapshots" } } });
  const client = (name, config) => start(name, { server: { enabled: false }, client: { servers: [agent.rpc] }, ...config });
  await client("node-2");
  await client("gpu-1", { gpus: 4, datacenter: "dc2" });
  const requests = "(while :; do echo $(date +%T) GET /cart 200; sleep 1; done) &";
  const shop = (release) =>
    job("shop", {
      script: `${requests} ${HTTPD}`,
      count: 4,
      cpu: 400,
      memory: 384,
      group: service("shop"),
      update: "canary = 1",
      task: `env {\n        RELEASE = "${release}"\n      }`,
    });
  agent.run(shop("2.3.0"));
  agent.run(job("postgres", { script: HTTPD, cpu: 1000, memory: 1536, group: service("postgres", "/", "primary") }));
  agent.run(job("log-shipper", { top: 'type = "system"', cpu: 200, memory: 128 }));
  agent.run(job("inference", { cpu: 800, memory: 768, resources: 'device "acme/gpu" {\n count = 2\n}' }));
  agent.run(job("backup", { top: 'type = "batch"\nperiodic {\n crons = ["0 3 * * *"]\n}', script: "true" }));
  await agent.api("PUT", "/v1/var/nomad/jobs/shop", { Items: { database_url: "postgres://shop", api_key: "example" } });
  await agent.api("PUT", "/v1/volume/host/create", { Volume: { Name: "postgres-data", PluginID: "mkdir" } });
  const site = service("wiki").replace(/service \{/, '$&\nhostnames = ["wiki.example.com"]');
  agent.cli("deploy", agent.file("wiki.nomad.hcl", job("wiki", { top: 'app = "wiki"', script: HTTPD, group: site })));
  await agent.stable("shop");
  agent.run(job("analytics", { count: 2, memory: 16_384 }));
  agent.run(job("mailer", { script: "echo 'error: dial tcp 10.0.0.25:587: connection refused' >&2; exit 1", group: NO_RETRY }));
  agent.run(shop("2.4.0"));
  return agent;
}

test("every page renders, and fits at 360 px", async ({ page, start }) => {
  test.setTimeout(400_000);
  const agent = await populate(start);
  const directory = process.env.SCREENSHOTS;
  const check = async (name) => {
    await expect(page.getByText("Connecting")).toHaveCount(0);
    await expect(page.locator(".loading")).toHaveCount(0);
    await expect(page.getByText(/The request failed|failed to render|Not found/)).toHaveCount(0);
    for (const [size, viewport] of Object.entries(SIZES)) {
      await page.setViewportSize(viewport);
      const overflows = (selector) => [...document.querySelectorAll(selector)].some((box) => box.scrollWidth > box.clientWidth);
      await expect.soft
        .poll(() => page.evaluate(overflows, "html, .table, .card"), { message: `${name} on ${size}`, timeout: 3000 })
        .toBe(false);
      for (const colorScheme of directory ? ["light", "dark"] : []) {
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path: `${directory}/${name}-${size}-${colorScheme}.png` });
      }
    }
    await page.setViewportSize(SIZES.desktop);
  };
  const alloc = `allocations/${await agent.running("shop")}`;
  const node = (await agent.api("GET", "/v1/nodes")).find(({ Name }) => Name === "gpu-1");
  const pages = [
    ["overview", "", /connection refused.*"memory" exhausted.*waits for promotion.*are healthy.*wiki.example.com/],
    ["app", "apps/wiki@wiki", "wiki.example.com"],
    ["jobs", "jobs", "postgres"],
    ["job", "jobs/shop", "shop.main[0]"],
    ["job-logs", "jobs/shop/logs", "GET /cart"],
    ["job-blocked", "jobs/analytics", '"memory" exhausted'],
    ["job-periodic", "jobs/backup", "has not run yet"],
    ["versions", "jobs/shop/versions", "2.4.0"],
    ["definition", "jobs/shop/definition", "2.4.0"],
    ["evaluations", "jobs/analytics/evaluations", "blocked"],
    ["alloc", alloc, "reserved"],
    ["logs", `${alloc}/logs?q=cart`, "GET /cart"],
    ["files", `${alloc}/files?path=app`, "local"],
    ["nodes", "nodes", "2 of 4"],
    ["node", `nodes/${node.ID}`, "Disk /"],
    ["servers", "servers", "leader"],
    ["services", "services", "passing"],
    ["service", "services/shop", "passing"],
    ["volumes", "volumes", "postgres-data"],
    ["variables", "variables", "nomad/jobs/shop"],
    ["variable", "variables/nomad%2Fjobs%2Fshop", "api_key"],
    ["new-variable", "variables/new", "Add item"],
    ["events", "events", "mailer"],
    ["sign-in", "sign-in", "ACL token"],
  ];
  for (const [name, path, text] of pages) {
    await page.goto(`${agent.url}/ui/${path}`);
    await expect(page.getByRole("main")).toContainText(text);
    await check(name);
  }

  await page.setViewportSize(SIZES.phone);
  await page.goto(`${agent.url}/ui/`);
  await expect(page.getByRole("article").nth(1)).toBeInViewport({ ratio: 1 });
  await page.getByRole("button", { name: "Details and 1 more problem" }).click();
  await expect(page.getByRole("article").first().getByText("connection refused")).toBeVisible();
  await page.setViewportSize(SIZES.desktop);

  await page.goto(`${agent.url}/ui/${alloc}/terminal`);
  await page.getByRole("button", { name: "Connect" }).click();
  await expect(page.locator(".xterm-rows")).toContainText(/[$#]/);
  await page.keyboard.type("ls --color /\n");
  await check("terminal");
  await page.goto(`${agent.url}/ui/jobs/shop/definition`);
  await page.getByRole("button", { name: "Edit" }).click();
  const editor = page.getByLabel("Job specification");
  await editor.fill((await editor.inputValue()).replace("384", "512"));
  await page.getByRole("button", { name: "Plan" }).click();
  await expect(page.getByText("+ MemoryMB: 512")).toBeVisible();
  await check("plan");
  await page.getByRole("button", { name: "Stop" }).click();
  await check("dialog");
  await page.keyboard.press("Escape");
  await page.keyboard.press("Control+k");
  await page.getByRole("combobox", { name: "Search" }).fill("sho");
  await expect(page.getByRole("option", { name: "job shop" })).toBeVisible();
  await check("search");
  await page.keyboard.press("Escape");
  await page.setViewportSize(SIZES.phone);
  await page.getByRole("button", { name: "Menu" }).click();
  await expect(page.getByRole("link", { name: "Volumes" })).toBeVisible();
  await check("menu");
});
