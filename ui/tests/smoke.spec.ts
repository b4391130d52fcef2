import { expect } from "@playwright/test";
import { heading, tab, test } from "./fixtures";

test("a job is planned, run and followed to its logs", async ({ page, agent }) => {
  const response = await page.goto(agent.url);
  expect(response.headers()["content-security-policy"]).toContain("default-src 'none'; script-src 'self'; style-src 'self'");
  await expect(page.getByText("Nothing needs attention")).toBeVisible();
  await page.getByRole("link", { name: "Run a first job" }).click();
  await page.getByRole("button", { name: "Plan" }).click();
  await expect(page.getByText("1 to create")).toBeVisible();
  await page.getByRole("button", { name: "Run" }).click();
  await expect(heading(page)).toContainText("example");
  await expect(page.getByRole("region", { name: "Allocations" }).getByRole("cell", { name: "running" })).toBeVisible();
  await page.getByRole("link", { name: "example.main[0]" }).click();
  await tab(page, "Logs");
  await expect(page.getByRole("log")).toContainText(/\d\d:\d\d:\d\d/);
});
