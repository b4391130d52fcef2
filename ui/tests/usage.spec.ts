// Usage charts, sites and recent activity. With SCREENSHOTS=DIRECTORY, saves each page in both themes and sizes.

import { expect } from "@playwright/test";
import { job } from "./agent";
import { test } from "./fixtures";

const [HOUR_MS, MIB] = [3_600_000, 2 ** 20];
const card = (page, name) => page.getByRole("region", { name, exact: true });

async function checkLayout(page, name) {
  for (const width of [360, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    const overflows = (boxes) => boxes.some((box) => box.scrollWidth > box.clientWidth);
    await expect.poll(() => page.locator("html, .card, .table, .plot").evaluateAll(overflows)).toBe(false);
    for (const colorScheme of process.env.SCREENSHOTS ? ["dark", "light"] : []) {
      await page.emulateMedia({ colorScheme });
      await page.evaluate(() => scrollTo(0, 0));
      await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}-${colorScheme}.png`, fullPage: true });
    }
  }
}

test("job and node pages chart the recorded usage, with versions and restarts", async ({ page, agent }) => {
  const script = "[ -e /local/ran ] && exec sleep 10000; touch /local/ran; sleep 1; exit 1";
  agent.run(job("web", { script, group: 'restart {\n delay = "1s"\n}' }));
  await page.goto(`${agent.url}/ui/jobs/web@default`);
  const usage = card(page, "Usage");
  await expect(usage.getByRole("img", { name: /^Memory: [1-9].* 32 MiB reserved/ })).toBeVisible();
  await usage.getByText("restarts", { exact: true }).click();
  await expect(usage.getByRole("row", { name: "main/app: 1 restart" })).toBeVisible();
  await expect(usage.getByRole("row", { name: "Version 0" })).toBeVisible();
  await checkLayout(page, "usage-job");

  const [node] = await agent.api("GET", "/v1/nodes");
  await page.goto(`${agent.url}/ui/nodes/${node.ID}`);
  await usage.getByRole("button", { name: "14d" }).click();
  await expect(page).toHaveURL(/range=14d$/);
  await expect(usage.getByRole("img", { name: /^CPU: .* 4 GHz total/ })).toBeVisible();
  await expect(usage.getByRole("img", { name: /^Disk \/.*: [1-9]/ }).first()).toBeVisible();
  await checkLayout(page, "usage-node");
});

/** A week with a gap in its middle, and an outage later. `at` gives the time of an hour. */
function week(at) {
  const hours = [...Array(168).keys()].filter((hour) => hour < 78 || hour >= 90);
  const series = (Key, figures) => {
    const of = (load, failed) => ({ Millis: HOUR_MS, ...figures(load, failed) });
    const Points = hours.map((hour) => ({ Time: at(hour), Figures: of(1 + Math.sin(hour / 3.8) / 2, Number(hour >= 130 && hour < 134)) }));
    return { Key: { Namespace: "default", JobID: "shop", ...Key }, Total: of(1, 1), Points };
  };
  const site = series({ Kind: "site", Name: "<b>shop</b>.example.com", Service: "shop" }, (load, failed) => {
    const [Successful, ServerErrors] = [27_000 * load, 9000 * failed];
    const Latency = [0, 0, 0, 0, Successful, 0, ServerErrors];
    return { Requests: { Successful, ServerErrors, Redirects: 0, ClientErrors: 0, Timeouts: 0, Other: 0, Latency } };
  });
  const task = series({ Kind: "task", Group: "main", Name: "app" }, (load, failed) => ({
    CPU: 150 * load,
    CPUPeak: 280 * load,
    CPUReserved: 400,
    ThrottledMillis: 900_000 * failed,
    Memory: (100 + 20 * load) * MIB,
    MemoryPeak: (160 + 96 * failed) * MIB,
    MemoryReserved: 256 * MIB,
    Restarts: failed,
    OOMKills: failed,
  }));
  const Gaps = [{ NodeName: "two", Start: at(78), End: at(90) }];
  return { Start: at(0), End: at(168), Step: HOUR_MS * 1e6, Series: [site, task], Gaps, Warnings: ["node three: its disk is busy"] };
}

test("a week shows traffic and problems, and a gap is not zero", async ({ page, start }) => {
  const agent = await start("server", { client: false });
  agent.run(job("shop", { count: 0 }));
  const first = Math.ceil(Date.now() / HOUR_MS) - 168;
  const at = (hour) => new Date((first + hour) * HOUR_MS).toISOString();
  const history = week(at);
  await page.route("**/v1/history?*", (route) => route.fulfill({ json: history }));
  await page.route("**/v1/history?kind=site*", (route) => route.fulfill({ json: { ...history, Series: history.Series.slice(0, 1) } }));
  await page.route("**/v1/problems/history?*", (route) =>
    route.fulfill({ json: [{ Summary: "Requests fail", StartTime: at(129), EndTime: at(135) }] }),
  );
  await page.goto(`${agent.url}/ui/`);
  await expect(card(page, "Sites").getByRole("row", { name: "<b>shop</b>" })).toContainText(/shop in default.*10\/s.*25%.*220 ms/);
  await checkLayout(page, "usage-sites");

  await card(page, "Sites").getByRole("link").click();
  const usage = card(page, "Usage");
  await usage.getByRole("button", { name: "7d" }).click();
  await expect(usage.getByRole("img")).toHaveCount(5);
  await expect(usage).toContainText("node three: its disk is busy");
  await checkLayout(page, "usage-week");
  const requests = usage.getByRole("figure").first();
  await expect(requests).toContainText(/all 10\/s.*errors 2.5\/s/);
  await requests.locator(".u-over").hover();
  await expect(requests).toContainText(/No data from two.*all –/);
  await usage.getByText("problems", { exact: true }).click();
  await expect(usage.getByRole("row", { name: "Requests fail for 6 h" })).toBeVisible();
});

test("recent activity is in time order, and has names and namespaces but no repeats", async ({ page, start }) => {
  const agent = await start("server", { client: false });
  const ago = (minutes) => new Date(Date.now() - minutes * 60_000).toISOString();
  const problem = (Type, Namespace, StartTime, EndTime) => {
    const Problem = { Summary: "shop is down", Severity: "critical", StartTime, EndTime };
    return { Topic: "Problem", Type, Key: `job/${Namespace}/shop`, Namespace, Payload: { Problem } };
  };
  const events = [
    problem("ProblemOpened", "staging", ago(9)),
    problem("ProblemEnded", "staging", ago(9), ago(5)),
    problem("ProblemOpened", "default", ago(7)),
    problem("ProblemOpened", "staging", ago(9)),
    { Topic: "ACLToken", Type: "ACLTokenUpserted", Key: "9c468ec0", Namespace: "", Payload: { ACLToken: { Name: "ci" } } },
  ];
  const body = events.map((event) => `${JSON.stringify({ Index: 1, Events: [event] })}\n`).join("");
  await page.route("**/v1/event/stream?*", (route) => route.fulfill({ body, headers: { "X-Nomad-Index": "1" } }), { times: 1 });
  await page.goto(`${agent.url}/ui/`);
  await expect(card(page, "Recent activity").getByRole("listitem")).toHaveText([
    /ACL token "ci" saved/,
    /\(critical\) in staging/,
    /\(ended\) in staging/,
    /\(critical\) in default/,
  ]);
  await checkLayout(page, "activity");
});
