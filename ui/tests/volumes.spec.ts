// The list of volumes.

import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { job } from "./agent";
import { test } from "./fixtures";

const BACKED_UP = `volume "data" {
      type   = "host"
      source = "uploads"
    }
    backup {
      schedule = "manual"
      before   = ["/bin/sh", "-c", "until [ -e /data/go ]; do sleep 0.1; done; [ ! -e /data/broken ]"]
    }`;
const MOUNT = 'volume_mount {\n volume = "data"\n destination = "/data"\n}';

let directory = "";
test.beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "floe-ui-backup-"));
});
test.afterEach(() => rmSync(directory, { recursive: true }));

test("a volume shows its running operation, size and last backup", async ({ page, start }) => {
  const password = join(directory, "password");
  writeFileSync(password, "correct horse", { mode: 0o600 });
  const agent = await start("one", { backup: { repository: join(directory, "repository"), password_file: password } });
  const { Volume } = await agent.api("PUT", "/v1/volume/host/create", { Volume: { Name: "uploads", PluginID: "mkdir" } });
  chmodSync(Volume.HostPath, 0o755);
  writeFileSync(join(Volume.HostPath, "file"), Buffer.alloc(3 << 20));
  agent.run(job("shop", { group: BACKED_UP, task: MOUNT }));
  await agent.running("shop");

  await page.goto(`${agent.url}/ui/volumes`);
  const row = page.getByRole("row", { name: "uploads" });
  await expect(row.locator(".badge")).toHaveText("ready");
  await expect(row.locator("time")).toHaveCount(0);

  agent.cli("volume", "backup", "-detach", "uploads");
  await expect(row.locator(".badge")).toHaveText("backup");
  writeFileSync(join(Volume.HostPath, "go"), "");
  await expect(row.locator("time")).toBeVisible({ timeout: 60_000 });
  await expect(row).toContainText("live");
  await expect(row).toContainText("3 MiB");

  writeFileSync(join(Volume.HostPath, "broken"), "");
  agent.cli("volume", "backup", "-detach", "uploads");
  await expect(row.locator(".badge")).toHaveText(["ready", "failed"]);
  await expect(row.locator("time")).toBeVisible();
});
