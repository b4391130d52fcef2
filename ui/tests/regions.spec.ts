import { expect } from "@playwright/test";
import { job } from "./agent";
import { tab, test } from "./fixtures";

const server = { enabled: true, heartbeat_grace: "1h", authoritative_region: "fsn" };

test("the region switch selects reads, events, logs and the terminal, and explains a refused token and a lost region", async ({
  page,
  start,
}) => {
  const fsn = await start("one", { region: "fsn", tls: {}, server, client: false });
  const hel = await start("two", { region: "hel", tls: {}, server });
  const createToken = (...flags) => JSON.parse(fsn.cli("acl", "token", "create", "-type", "management", "-json", ...flags)).SecretID;
  const signIn = async (secret) => {
    await page.getByLabel("ACL token").fill(secret);
    await page.getByRole("button", { name: "Sign in" }).click();
  };
  const regions = page.getByLabel("Region", { exact: true });
  const banner = page.locator(".banner");

  await page.goto(`${fsn.url}/ui/jobs`);
  await signIn(createToken());
  await expect(page.getByText("Live", { exact: true })).toBeVisible();
  await expect(regions).toHaveCount(0);

  hel.cli("region", "join", fsn.cli("region", "token"));
  await page.reload();
  await expect(regions).toHaveValue("fsn");
  await regions.selectOption("hel");
  await expect(page).toHaveURL(`${fsn.url}/ui/jobs?region=hel`);
  await expect(banner).toContainText("Your token is not valid in region hel.");

  hel.token = createToken("-global");
  await expect.poll(() => hel.api("GET", "/v1/jobs").catch(() => undefined)).toEqual([]);
  await page.getByRole("button", { name: "Sign out" }).click();
  await signIn(hel.token);
  await expect(page.getByText("Live", { exact: true })).toBeVisible();
  await expect(banner).toBeHidden();
  hel.run(job("web", { script: "echo from $NOMAD_REGION; exec sleep 10000" }));
  const link = page.getByRole("table").getByRole("link", { name: "web" });
  await expect(link).toHaveAttribute("href", "/ui/jobs/web@default?region=hel");
  await link.click();
  await expect(page.getByRole("main")).toContainText("floe -region=hel job status web");

  await page.goto(`${fsn.url}/ui/allocations/${await hel.running("web")}?region=hel`);
  await tab(page, "Logs");
  await expect(page.getByRole("log")).toContainText("from hel");
  await tab(page, "Terminal");
  await page.getByRole("button", { name: "Connect" }).click();
  await expect(page.locator(".xterm-rows")).toContainText(/[$#]/);
  await page.keyboard.type("echo in-$NOMAD_REGION\n");
  await expect(page.locator(".xterm-rows")).toContainText("in-hel");

  await hel.kill();
  await expect(banner).toContainText("Region hel is unreachable.");
  await hel.start();
  await expect(banner).toBeHidden();

  await page.goto(`${fsn.url}/ui/run?region=fsn`);
  await page.getByLabel("Job specification").fill(job("far", { count: 0, top: 'region = "hel"' }));
  await page.getByRole("button", { name: "Plan" }).click();
  await expect(page.getByText("This creates the job far in namespace default of region hel.")).toBeVisible();
  await page.getByRole("button", { name: "Run", exact: true }).click();
  await expect(page).toHaveURL(`${fsn.url}/ui/jobs/far@default?region=hel`);

  await page.goto(`${fsn.url}/ui/jobs?region=ash`);
  await expect(banner).toContainText("Region ash is unreachable. No path to region");
  await regions.selectOption("fsn");
  await expect(page.getByText("Live", { exact: true })).toBeVisible();
  await expect(link).toHaveCount(0);
});
