import { mkdirSync } from "node:fs";
import { expect } from "@playwright/test";
import { HTTPD, job, NO_RETRY, service } from "./agent";
import { confirm, heading, pageAlert, tab, test } from "./fixtures";

test("the overview gives each problem its cause and next step", async ({ page, agent }) => {
  agent.run(job("fine"));
  agent.run(job("crash", { script: "echo no database >&2; exit 3", group: NO_RETRY }));
  agent.run(job("huge", { memory: 100_000 }));
  agent.run(job("picky", { top: `constraint {\n attribute = "\${attr.kernel.name}"\n value = "plan9"\n}` }));
  agent.run(job("sick", { script: HTTPD, group: service("sick") }));
  await page.goto(`${agent.url}/ui/`);
  const problem = (name) => page.getByRole("article", { name });
  await expect(problem('Job "huge" cannot be placed')).toContainText(/warning.*started.*"memory" exhausted on 1 node.*Next: Request less/);
  await expect(problem('Job "picky" cannot be placed')).toContainText("= plan9");
  // Two problems of one job share a card and the task's output.
  const crash = problem('job "crash" is not running');
  await expect(crash).toContainText('Job "crash" has crashed');
  await expect(crash).toContainText("Exit Code: 3");
  await expect(crash.locator("pre")).toHaveText(["no database"]);
  await agent.stable("sick");
  const sick = await agent.running("sick");
  agent.cli("alloc", "exec", sick, "rm", "/local/www/index.html");
  await expect(problem('Service "sick" of job "sick" has no passing instance')).toContainText(/HTTP status 404.*404 Not Found/);
  await expect(page.getByRole("main")).not.toContainText(/<html/i);
  await expect(page).toHaveTitle("(5) Overview · floe");
  await agent.api("PUT", "/v1/silences", { JobID: "picky", Duration: 600e9 });
  await expect(problem('Job "picky" cannot be placed')).toContainText("silenced");
  agent.cli("job", "stop", "-detach", "huge");
  await expect(problem('Job "huge" cannot be placed')).toBeHidden();
  await crash.getByRole("link", { name: "Logs" }).click();
  await expect(page.getByRole("log")).toContainText("no database");

  await page.goto(`${agent.url}/ui/allocations/${sick}`);
  await expect(page.getByRole("row", { name: "alive" })).toContainText("404 Not Found");
  await expect(page.getByRole("main")).not.toContainText(/<html|port and path/i);

  await page.goto(`${agent.url}/ui/services`);
  await expect(page.getByRole("row", { name: "sick" })).toContainText("0 of 1 passing");
  await page.getByRole("link", { name: "sick" }).click();
  await expect(page.getByRole("region", { name: "Instances" })).toContainText("critical");

  await page.keyboard.type("gj");
  await expect(page.getByRole("row")).toHaveCount(6);
  await page.keyboard.type("/pic");
  await expect(page.getByRole("row")).toHaveCount(2);
  await page.reload();
  await expect(page.getByRole("row", { name: "picky" })).toContainText("blocked");
  await expect(page.getByRole("row")).toHaveCount(2);
});

test("a job is edited, promoted, failed, reverted, scaled and stopped", async ({ page, agent }) => {
  const version = (release) => job("web", { update: "canary = 1", task: `env {\n RELEASE = "${release}"\n}` });
  const release = async () => (await agent.api("GET", "/v1/job/web")).TaskGroups[0].Tasks[0].Env.RELEASE;
  agent.run(version("one"));
  await agent.stable("web");
  await page.goto(`${agent.url}/ui/jobs/web@default/definition`);
  await page.getByRole("button", { name: "Edit" }).click();
  const editor = page.getByLabel("Job specification");
  await expect(editor).toHaveValue(version("one"));
  await editor.fill('job "web" { nonsense = 1 }');
  await page.getByRole("button", { name: "Plan" }).click();
  await expect(pageAlert(page)).toContainText("nonsense");
  await editor.fill(version("two"));
  await expect(page.getByRole("button", { name: "Run" })).toBeDisabled();
  await page.getByRole("button", { name: "Plan" }).click();
  await expect(page.getByText("+ Env[RELEASE]: two")).toBeVisible();
  await page.getByRole("button", { name: "Run" }).click();
  await expect(heading(page)).toContainText("needs promotion");
  await confirm(page, "Pause");
  await expect(heading(page)).toContainText("paused");
  await confirm(page, "Resume");
  await confirm(page, "Promote");
  await expect(heading(page)).toContainText("healthy");

  agent.run(version("three"));
  await expect(heading(page)).toContainText("needs promotion");
  await confirm(page, "Fail");
  await expect(page.getByText('The deployment of job "web" version 2 failed')).toBeVisible();
  await confirm(page, "Revert to version 1");
  expect(await release()).toBe("two");
  await tab(page, "Versions");
  await expect(page.getByRole("region", { name: "Version 3" })).toContainText("- Env[RELEASE]: three");

  await tab(page, "Overview");
  await confirm(page, "Scale", { Count: "3" });
  expect((await agent.api("GET", "/v1/job/web")).TaskGroups[0].Count).toBe(3);
  await confirm(page, "Stop");
  await expect(heading(page)).toContainText("stopped");
  await confirm(page, "Start");
  await expect(heading(page)).not.toContainText("stopped");
  await confirm(page, "Stop");
  await confirm(page, "Purge");
  await expect(page.getByText("There are no jobs yet.")).toBeVisible();
});

test("a plan is not applied over a newer change", async ({ page, agent }) => {
  agent.run(job("web", { count: 0 }));
  await page.goto(`${agent.url}/ui/jobs/web/definition`);
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("button", { name: "Plan" }).click();
  await expect(page.getByText("unchanged")).toBeVisible();
  agent.run(job("web", { count: 0, memory: 64 }));
  await page.getByRole("button", { name: "Run" }).click();
  await expect(pageAlert(page)).toContainText(/index/i);
  expect((await agent.api("GET", "/v1/job/web")).Version).toBe(1);
});

test("a job declared in Nix says so before it is edited", async ({ page, agent }) => {
  const task = '{ driver = "exec"; config.command = "/bin/true"; env.EMPTY = ""; }';
  const directory = `${agent.directory}/jobs`;
  mkdirSync(directory);
  agent.file("jobs/db.nix", `{ job.db.group.g = { count = 0; task.t = ${task}; }; }`);
  agent.cli("job", "reconcile", "-owner", "nixos", directory);
  await page.goto(`${agent.url}/ui/jobs/db/definition`);
  await expect(page.getByText("This job is declared by “nixos”")).toBeVisible();
  await page.getByRole("button", { name: /^Edit/ }).click();
  await page.getByRole("button", { name: "Plan" }).click();
  await expect(page.getByText("The job specification is unchanged.")).toBeVisible();
  await page.getByRole("button", { name: "Stop" }).click();
  await expect(page.getByRole("dialog")).toContainText("declared by “nixos”");
});

test("a parameterized job is dispatched", async ({ page, agent }) => {
  const top = 'type = "batch"\nparameterized {\n meta_required = ["month"]\n}';
  agent.run(job("report", { top, task: 'dispatch_payload {\n file = "in"\n}', script: "echo $NOMAD_META_month; cat /local/in" }));
  await page.goto(`${agent.url}/ui/jobs/report`);
  await confirm(page, "Dispatch", { month: "May", Payload: "größer" });
  await expect(heading(page)).toContainText("complete");
  await page.getByRole("table").getByRole("link", { name: "Logs" }).click();
  await expect(page.getByRole("log")).toHaveText("Maygrößer");
  await page.goto(`${agent.url}/ui/jobs/report`);
  await expect(page.getByRole("region", { name: "Runs" })).toContainText("report/dispatch-");
});

test("a failed run of a periodic job is a problem", async ({ page, agent }) => {
  agent.run(
    job("backup", {
      top: 'type = "batch"\nperiodic {\n crons = ["0 3 1 1 *"]\n}',
      script: "sleep 2; echo disk full >&2; exit 1",
      group: NO_RETRY,
    }),
  );
  await page.goto(`${agent.url}/ui/jobs/backup`);
  const runs = page.getByRole("region", { name: "Runs" });
  await expect(runs).toContainText(/Next launch.*\(in \d/);
  await confirm(page, "Launch now");
  await expect(runs.getByRole("row", { name: "failed" }).getByRole("cell").nth(3)).toHaveText(/^([2-9]|\d\d) s$/);
  await expect(page.getByRole("article", { name: 'The last run of job "backup" failed' })).toContainText("disk full");
  await expect(heading(page)).toContainText("failing");
  await expect(page).toHaveTitle("(1) backup · floe");
  await tab(page, "Logs");
  await expect(page.getByRole("log")).toContainText("disk full");
});

test("a plan counts the whole rolling update, and a crashing version is not just deploying", async ({ page, agent }) => {
  const version = (script) => job("web", { script, count: 3, group: NO_RETRY }).replace(/max_parallel += 4/, "max_parallel = 1");
  agent.run(version("exec sleep 10000"));
  await agent.stable("web");
  await page.goto(`${agent.url}/ui/jobs/web/definition`);
  await page.getByRole("button", { name: "Edit" }).click();
  for (const [update, notice] of [
    ['order = "start_first"', "will overlap: a replacement"],
    ["canary = 1", "will overlap: canaries"],
  ]) {
    await page.getByLabel("Job specification").fill(version("exit 1").replace("max_parallel = 1", `max_parallel = 1\n${update}`));
    await page.getByRole("button", { name: "Plan" }).click();
    await expect(page.getByText(notice)).toBeVisible();
  }
  await page.getByLabel("Job specification").fill(version("exit 1"));
  await page.getByRole("button", { name: "Plan" }).click();
  await expect(page.locator("p", { hasText: "Group main" })).toHaveText("Group main3 to replace, 1 at a time");
  await page.getByRole("button", { name: "Run" }).click();
  await expect(page.getByRole("article")).toContainText('Job "web" has crashed');
  await expect(page.getByRole("button", { name: "Revert to version 0" })).toBeVisible();
  await page.goto(`${agent.url}/ui/jobs?show=attention`);
  await expect(page.getByRole("row", { name: "web" })).toContainText("degraded");
});

test("nothing looks healthy while problems cannot be read", async ({ page, start }) => {
  const server = await start("server", { client: false, server: { enabled: true, cluster_name: "staging" } });
  server.run(job("web", { count: 0 }));
  await page.goto(`${server.url}/ui/`);
  await expect(page.getByText("Nothing needs attention")).toBeVisible();
  await expect(page).toHaveTitle("Overview · staging · floe");
  await page.route("**/v1/problems?*", (route) => route.fulfill({ status: 500, body: "injected" }));
  await expect(page.getByText("Problems cannot be read")).toBeVisible();
  await expect(page.getByText("Nothing needs attention")).toBeHidden();
  await page.getByRole("link", { name: "Jobs", exact: true }).click();
  await expect(page.getByRole("row", { name: "web" })).toContainText("unchecked");
});

test("a background tab closes its stream, and catches up when it is shown", async ({ page, start }) => {
  const server = await start("server", { client: false });
  const setHidden = (hidden) =>
    page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, hidden);
  await page.goto(`${server.url}/ui/jobs`);
  await expect(page.getByText("Live", { exact: true })).toBeVisible();
  await Promise.all([page.waitForEvent("requestfailed", (request) => request.url().includes("/event/stream")), setHidden(true)]);
  server.run(job("web", { count: 0 }));
  await setHidden(false);
  await expect(page.getByRole("link", { name: "web" })).toBeVisible({ timeout: 10_000 });
  await expect(page.getByText("Live", { exact: true })).toBeVisible();
});

test("an app's releases are listed, and one is restored", async ({ page, agent }) => {
  for (const version of ["one", "two"]) agent.cli("deploy", agent.file("web.hcl", job("web", { task: `env {\n V = "${version}"\n}` })));
  await page.goto(`${agent.url}/ui/jobs/web@default/releases`);
  await expect(page.getByRole("row", { name: "successful" })).toHaveCount(2);
  await page.goto(`${agent.url}/ui/`);
  await page.getByRole("region", { name: "Apps" }).getByRole("link", { name: "web" }).click();
  await expect(heading(page)).toContainText("healthy");
  await expect(page.getByRole("region", { name: "Jobs" })).toContainText("1 / 1");
  await expect(page.getByRole("button", { name: "Roll back" })).toHaveCount(1);
  const warning = "web: the secret KEY returns to its value of release 1";
  await page.route("**/rollback?*", (route) =>
    route.request().postDataJSON().DryRun ? route.fulfill({ json: { Warnings: [warning] } }) : route.continue(),
  );
  await page.getByRole("button", { name: "Roll back to 1" }).click();
  await expect(page.getByRole("dialog")).toContainText(warning);
  await page.keyboard.press("Escape");
  await confirm(page, "Roll back to 1");
  await expect(page.getByRole("row", { name: "rollback to 1" })).toContainText("successful");
  expect((await agent.api("GET", "/v1/job/web")).TaskGroups[0].Tasks[0].Env.V).toBe("one");
});
