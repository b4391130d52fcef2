// Writes dist/bundle.json, which crates/cli embeds.

import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { bundle, root } from "./bundle.js";

/**
 * Leaves an unchanged file alone, so that cargo does not rebuild.
 * @param {string} name
 * @param {string} content
 */
async function update(name, content) {
  const path = join(root, "dist", name);
  if ((await readFile(path, "utf8").catch(() => undefined)) !== content) await writeFile(path, content);
}

await mkdir(join(root, "dist"), { recursive: true });
await update("bundle.json", JSON.stringify(await bundle()));
await update("stamp", "Tells crates/cli/build.rs that the bundle exists.\n");
