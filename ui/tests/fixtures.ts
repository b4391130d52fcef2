// What every browser test gets: agents that are cleaned up, and a page that fails the test on a script error or policy violation.

import { test as base, expect } from "@playwright/test";
import { Agent } from "./agent";

export const test = base.extend({
  // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's dependencies from the pattern
  start: async ({}, use) => {
    const agents = [];
    await use((name, config) => {
      agents.unshift(new Agent(name, config));
      return agents[0].start();
    });
    for (const agent of agents) await agent.remove();
  },
  agent: async ({ start }, use) => use(await start("one")),
  page: async ({ page }, use) => {
    const faults = [];
    page.on("pageerror", (error) => faults.push(String(error)));
    page.on("console", (message) => /Content Security Policy|Trusted/.test(message.text()) && faults.push(message.text()));
    page.on("request", (request) => /^(https?:\/\/(127\.0\.0\.1|\w+\.test):|blob:)/.test(request.url()) || faults.push(request.url()));
    await use(page);
    expect(faults).toEqual([]);
  },
});

/** Presses a button, fills in its dialog, and confirms. */
export async function confirm(page, name, fields = {}) {
  await page.getByRole("button", { name, exact: true }).first().click();
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value);
  await dialog.getByRole("button", { name, exact: true }).click();
  await expect(dialog).toBeHidden();
}

export const tab = (page, name) => page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name }).click();
export const heading = (page) => page.locator(".page-header");
export const banner = (page) => page.locator(".banner[role=alert]");
/** Excludes the banner, which can appear briefly: Chromium aborts its queued requests when another agent adds a network address. */
export const pageAlert = (page) => page.getByRole("main").getByRole("alert");
