import { readFileSync } from "node:fs";
import { expect } from "@playwright/test";
import { HTTPD, job, service } from "./agent";
import { confirm, tab, test } from "./fixtures";

test("an allocation shows events, checks, charts, logs, files and a terminal", async ({ page, agent }) => {
  const ticks = "(i=0; while :; do i=$((i+1)); echo tick $i; echo tock $i; sleep 0.2; done) &";
  agent.run(job("web", { script: `${ticks} ${HTTPD}`, group: service("web") }));
  const scripts = [];
  page.on("request", (request) => scripts.push(request.url()));
  await page.goto(`${agent.url}/ui/allocations/${await agent.running("web")}`);
  await expect(page.getByRole("region", { name: "Task app" })).toContainText("Started");
  await expect(page.getByRole("row", { name: "alive" })).toContainText("passing");
  await expect(page.getByRole("img", { name: /^Memory: [1-9].* of 32 MiB/ })).toBeVisible();
  await expect(page.getByRole("img", { name: /^CPU: .* of 50 MHz/ })).toBeVisible();

  await tab(page, "Logs");
  const lines = page.getByRole("log").locator("div");
  await expect(lines.first()).toHaveText("tick 1");
  const seen = await lines.count();
  await expect.poll(() => lines.count()).toBeGreaterThan(seen);
  await page.getByRole("searchbox").fill("/^tock [12]$/");
  await expect(lines).toHaveText(["tock 1", "tock 2"]);

  const [log] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download stdout" }).click()]);
  expect(readFileSync(await log.path(), "utf8")).toMatch(/^tick 1\ntock 1\n/);

  await tab(page, "Files");
  for (const name of ["app", "local", "www", "index.html"]) await page.getByRole("table").getByRole("link", { name, exact: true }).click();
  await expect(page.locator("pre")).toHaveText("ok");
  const [saved] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download" }).click()]);
  expect(readFileSync(await saved.path(), "utf8")).toBe("ok\n");

  await tab(page, "Terminal");
  expect(scripts.join()).not.toContain("assets/session-");
  await page.getByRole("button", { name: "Connect" }).click();
  await expect(page.locator(".xterm-rows")).toContainText(/[$#]/);
  expect(scripts.join()).toContain("assets/session-");
  await page.keyboard.type("printf '\\033[38;2;1;200;3m%s\\033[0m\\n' $((6*7))x\n");
  await expect(page.locator(".xterm-rows").getByText("42x")).toHaveCSS("color", "rgb(1, 200, 3)");
  await page.keyboard.type("exit 7\n");
  await expect(page.getByText("The command exited with code 7.")).toBeVisible();

  await tab(page, "Overview");
  await confirm(page, "Restart");
  await expect(page.getByRole("region", { name: "Task app" })).toContainText("1 restart");
});

test("a job's logs merge more streams than a browser has connections, and follow a replacement", async ({ page, agent }) => {
  const script = "echo out größer; sleep 0.2; echo err >&2; sleep 0.2; printf unfinished; exec sleep 10000";
  agent.run(job("web", { script, count: 4 }));
  await agent.stable("web");
  await page.goto(`${agent.url}/ui/jobs/web/logs`);
  const lines = page.getByRole("log").locator("div");
  await expect(lines).toHaveCount(12);
  const id = await agent.running("web");
  const prefix = String.raw`^\d\d:\d\d:\d\d main\[\d\] ${id.slice(0, 8)} app `;
  await expect(lines.filter({ hasText: id.slice(0, 8) })).toHaveText(
    ["out größer", "err", "unfinished"].map((text) => new RegExp(`${prefix}${text}$`)),
  );
  agent.cli("alloc", "stop", "-detach", id);
  await expect(lines).toHaveCount(15);
  await page.getByRole("button", { name: "stderr" }).click();
  await expect(lines).toHaveText(Array(4).fill(/ err$/));

  // An older node ignores these parameters.
  await page.route("**/v1/client/fs/logs/**", (route) =>
    route.continue({
      url: route
        .request()
        .url()
        .replace(/&(timestamps|tail_lines|since)=\w+/g, ""),
    }),
  );
  await page.getByRole("button", { name: "Both" }).click();
  await expect(page.getByText("12 recent lines; a bar marks stderr; an older floe recorded no times")).toBeVisible();
  agent.cli("alloc", "restart", await agent.running("web"));
  await expect(lines.filter({ hasText: /app unfinishedout größer$/ })).toHaveCount(1);
  await expect(lines).toHaveCount(14);
});

test("HTML in names, metadata, logs and files stays text", async ({ page, agent }) => {
  const html = "<img src=x onerror=alert(1)>";
  const top = `meta {\n note = "${html}"\n}\nui {\n description = "${html}"\n link {\n label = "docs"\n url = "javascript:alert(1)"\n}\n}`;
  const name = "<i>a'b#c?d@e";
  const script = `echo '${html}' | tee '/local/${html}.html'; ${HTTPD}`;
  agent.run(job(name, { top, script, group: service("odd", "/", html) }));
  const alloc = await agent.running(name);
  await agent.api("PUT", "/v1/var/odd", { Items: { key: html } });
  const showsText = async (text) => {
    await expect(page.getByRole("main")).toContainText(text);
    await expect(page.locator("img, a[href^=javascript]")).toHaveCount(0);
  };
  await page.goto(`${agent.url}/ui/jobs`);
  await page.getByRole("link", { name }).click();
  await showsText(`meta.note${html}`);
  await showsText(`floe job status '<i>a'\\''b#c?d@e'`);
  await tab(page, "Definition");
  await showsText(html);
  for (const path of ["services", `allocations/${alloc}/logs`, `allocations/${alloc}/files?path=app/local`]) {
    await page.goto(`${agent.url}/ui/${path}`);
    await showsText(html);
  }
  await page.getByRole("link", { name: html }).click();
  await expect(page.locator("pre")).toHaveText(html);
  await page.goto(`${agent.url}/ui/variables/odd`);
  await page.getByRole("button", { name: "Show key" }).click();
  await showsText(html);

  const raw = `${agent.url}/v1/client/fs/cat/${alloc}?path=${encodeURIComponent(`app/local/${html}.html`)}`;
  await expect(page.goto(raw)).rejects.toThrow("Download is starting");
});
