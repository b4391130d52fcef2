import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { chmodSync, existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { expect } from "@playwright/test";
import { job } from "./agent";
import { confirm, heading, test } from "./fixtures";

async function guarded(start, config = { client: false }) {
  const agent = await start("one", { tls: {}, ...config });
  agent.token = JSON.parse(agent.cli("acl", "bootstrap", "-json")).SecretID;
  return agent;
}

async function signIn(page, secret) {
  await page.getByLabel("ACL token").fill(secret);
  await page.getByRole("button", { name: "Sign in" }).click();
}

test("a token without permission, an expired and a deleted one each show their state", async ({ page, start }) => {
  const agent = await guarded(start);
  // The shortest lifetime that a token can have.
  const brief = await agent.api("PUT", "/v1/acl/token", { Type: "management", ExpirationTTL: 60e9 });
  agent.run(job("web", { count: 0 }));
  await agent.api("PUT", "/v1/acl/policy/reader", { Name: "reader", Rules: 'namespace "default" { policy = "read" }' });
  const reader = await agent.api("PUT", "/v1/acl/token", { Name: "viewer", Type: "client", Policies: ["reader"] });
  await page.goto(`${agent.url}/ui/jobs/web`);
  await signIn(page, "wrong");
  await expect(page.getByRole("alert")).toContainText("ACL token not found");
  await signIn(page, reader.SecretID);
  await page.getByRole("button", { name: "Stop" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Stop" }).click();
  await expect(page.getByRole("dialog")).toContainText("Permission denied. This needs");
  await page.goto(`${agent.url}/ui/nodes`);
  await expect(page.getByRole("main")).toContainText("Permission denied. This needs node:read");
  await page.getByRole("link", { name: "Overview" }).click();
  await expect(page.getByText("This token may not see the problems of: nodes, servers, snapshots.")).toBeVisible();
  await expect(page.getByText("Nothing needs attention")).toBeHidden();

  await agent.api("DELETE", `/v1/acl/token/${reader.AccessorID}`);
  await expect(page.getByText("Your token was deleted")).toBeVisible();
  await signIn(page, brief.SecretID);
  await expect(page.getByText("Your token has expired.")).toBeVisible({ timeout: 90_000 });
  await expect(page.getByRole("navigation")).toHaveCount(0);
});

/** Tries each way in which a page can send a request. Returns whether the WebSocket opened. */
async function attempt(page, url, alloc) {
  return page.evaluate(
    async ([url, alloc]) => {
      await fetch(`${url}/v1/var/planted`, { method: "POST", mode: "no-cors", body: '{"Items":{"a":"b"}}' }).catch(() => {});
      const socket = new WebSocket(`${url.replace("http", "ws")}/v1/client/allocation/${alloc}/exec?command=["true"]`);
      return new Promise((resolve) => {
        socket.onopen = () => resolve(true);
        socket.onerror = () => resolve(false);
      });
    },
    [url, alloc],
  );
}

test("another site cannot act on the API, also with ACLs off", async ({ browser, agent }) => {
  agent.run(job("web"));
  const alloc = await agent.running("web");
  const site = createServer((_, response) => response.end("another site")).listen(0, "127.0.0.1");
  await once(site, "listening");
  // Without the API's policy header, this page is what a site has after DNS rebinding.
  const page = await browser.newPage({ bypassCSP: true });
  const rebound = `http://other.test:${agent.port}`;
  try {
    for (const origin of [`http://other.test:${site.address().port}`, `http://127.0.0.1:${site.address().port}`, `${rebound}/livez`]) {
      await page.goto(origin);
      for (const target of [agent.url, rebound]) expect(await attempt(page, target, alloc), `${origin} to ${target}`).toBe(false);
    }
    expect(await page.evaluate(async () => (await fetch("/v1/jobs")).status)).toBe(403);
    expect(await agent.api("GET", "/v1/vars")).toEqual([]);
    expect((await page.goto(`http://${agent.rpc}/v1/jobs`)).status()).toBe(403);

    await page.goto(`${agent.url}/livez`);
    expect(await attempt(page, agent.url, alloc), "the agent's own origin").toBe(true);
    expect(await agent.api("GET", "/v1/vars")).toHaveLength(1);
  } finally {
    await page.close();
    site.close();
  }
});

for (const scheme of ["http", "https"]) {
  test(`with a token, the UI works under a host name over ${scheme}`, async ({ page, start }) => {
    const tls = { cert_file: `/run/${scheme}.pem`, key_file: `/run/${scheme}.key` };
    const request = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=floe.test".split(" ");
    execFileSync("openssl", [...request, "-out", tls.cert_file, "-keyout", tls.key_file], { stdio: "pipe" });
    const agent = await guarded(start, { addresses: { http: "0.0.0.0" }, tls });
    agent.run(job("web"));
    await page.goto(`${scheme}://floe.test:${agent.port}/ui/allocations/${await agent.running("web")}/terminal`);
    await signIn(page, agent.token);
    await page.getByLabel("Command", { exact: true }).fill("/bin/sh -c 'echo $NOMAD_JOB_NAME-ran; sleep 100'");
    await page.getByRole("button", { name: "Connect" }).click();
    await expect(page.locator(".xterm-rows")).toContainText("web-ran");
    await confirm(page, "Stop");
    await expect(heading(page)).toContainText("complete");
    await page.getByRole("button", { name: "Sign out" }).click();
    expect(await page.evaluate(() => localStorage.getItem("floe.token"))).toBeNull();
  });
}

test("floe ui opens the page of an object", async ({ page, agent }) => {
  agent.run(job("web"));
  const alloc = await agent.running("web");
  expect(agent.cli("ui", "-show-url", alloc.slice(0, 8))).toBe(`${agent.url}/ui/allocations/${alloc}`);
  expect(() => agent.cli("ui", "nothing")).toThrow('no job, allocation or node with ID prefix "nothing"');
  await page.goto(agent.cli("ui", "we"));
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("web");
});

test("floe ui signs in with a link that works once", async ({ page, browser, start }) => {
  const agent = await guarded(start);
  const opened = `${agent.directory}/opened`;
  agent.env = { BROWSER: agent.file("browser", `#!/bin/sh\necho "$1" >${opened}\n`) };
  chmodSync(agent.env.BROWSER, 0o755);
  const link = agent.cli("ui");
  await expect.poll(() => existsSync(opened) && readFileSync(opened, "utf8")).toBe(`${link}\n`);
  await page.goto(link);
  await expect(page.getByText("Management token")).toBeVisible();
  await expect(page).toHaveURL(`${agent.url}/ui/`);
  await page.reload();
  await expect(page.getByText("Management token")).toBeVisible();

  const other = await browser.newPage();
  await other.goto(link);
  await expect(other.getByText("The sign-in link did not work")).toBeVisible();
  await other.goto(agent.cli("ui", "-show-url", "-token", agent.token));
  await expect(other.getByText("Bootstrap Token")).toBeVisible();
  await other.close();
  expect(agent.cli("ui", "-show-url", "-authenticate=false")).toBe(`${agent.url}/ui/`);
});
