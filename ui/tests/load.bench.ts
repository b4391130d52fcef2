// Measures the bytes before the terminal is opened, and the time until the job list is usable with 10,000 allocations.

import { expect, test } from "@playwright/test";
import { Agent } from "./agent";

const [NODES, JOBS, COUNT, RUNS] = [20, 500, 20, 7];

test("size and job list", async ({ browser }) => {
  test.setTimeout(600_000);
  const server = await new Agent("server", { client: false }).start();
  const client = { servers: [server.rpc], cpu_total_compute: 10_000_000, memory_total_mb: 10_000_000 };
  try {
    // Without its agent a node stays ready, and its allocations stay pending.
    for (let number = 0; number < NODES; number++) {
      const node = await new Agent(`node-${number}`, { server: { enabled: false }, client }).start();
      await node.kill();
      await node.remove();
    }
    const Tasks = [
      {
        Name: "t",
        Driver: "exec",
        Config: { command: "/bin/true" },
        Resources: { CPU: 20, MemoryMB: 16 },
        LogConfig: { MaxFiles: 1, MaxFileSizeMB: 1 },
      },
    ];
    for (let number = 0; number < JOBS; number++) {
      const TaskGroups = [{ Name: "g", Count: COUNT, EphemeralDisk: { SizeMB: 10 }, Tasks }];
      await server.api("PUT", "/v1/jobs", { Job: { ID: `job-${number}`, TaskGroups } });
    }
    const placed = async () => (await server.api("GET", "/v1/jobs/statuses")).flatMap((job) => job.Allocs).length;
    await expect.poll(placed, { timeout: 400_000, intervals: [3000] }).toBe(JOBS * COUNT);

    const [times, requests] = [[], []];
    for (let run = 0; run < RUNS; run++) {
      const page = await browser.newPage();
      // Timed in the page, from the start of a navigation with an empty cache until typing has filtered the rows and they are painted.
      await page.addInitScript(() => {
        window.usable = new Promise((resolve) => {
          new MutationObserver(() => {
            const rows = document.querySelectorAll("tbody tr").length;
            const filter = document.querySelector(".filter");
            if (rows === 1) requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
            if (rows <= 1 || filter.value) return;
            filter.value = "job-499";
            filter.dispatchEvent(new Event("input"));
          }).observe(document, { childList: true, subtree: true });
        });
      });
      await page.goto(`${server.url}/ui/jobs`);
      times.push(Math.round(await page.evaluate(() => window.usable)));
      const waited = () => performance.getEntries().find(({ name }) => name.includes("/jobs/statuses")).duration;
      requests.push(Math.round(await page.evaluate(waited)));
      if (run === 0) {
        const entries = await page.evaluate(() => performance.getEntries().map((entry) => entry.toJSON()));
        const bytes = entries.filter(({ name }) => name.includes("/ui/")).reduce((total, entry) => total + entry.encodedBodySize, 0);
        console.log(`UI files before the terminal is opened: ${(bytes / 1000).toFixed(1)} KB gzipped (target: at most 200 KB)`);
      }
      await page.close();
    }
    times.sort((a, b) => a - b);
    console.log(
      `Job list with ${JOBS * COUNT} allocations: median ${times[RUNS >> 1]} ms (target: 1000 ms); all runs: ${times.join(", ")}`,
    );
    console.log(`Of that, the request for the list: median ${requests.sort((a, b) => a - b)[RUNS >> 1]} ms`);
  } finally {
    await server.remove();
  }
});
