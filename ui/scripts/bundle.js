// Bundles the UI in memory.

import { readFile } from "node:fs/promises";
import { join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

export const root = fileURLToPath(new URL("..", import.meta.url));

/** The packages whose code is in the bundle. */
const LIBRARIES = ["preact", "@xterm/xterm", "@xterm/addon-fit", "uplot"];

/** @returns {Promise<Record<string, string>>} The content of each file, by its path below /ui/. */
export async function bundle() {
  const outdir = join(root, "dist");
  const { outputFiles } = await build({
    absWorkingDir: root,
    entryPoints: { main: "src/main.tsx", style: "src/styles/index.css", icon: "src/icon.svg" },
    entryNames: "assets/[name]-[hash]",
    chunkNames: "assets/[name]-[hash]",
    loader: { ".svg": "copy" },
    outdir,
    write: false,
    bundle: true,
    splitting: true,
    minify: true,
    format: "esm",
    target: "es2022",
    legalComments: "none",
    logLevel: "warning",
  });
  const files = Object.fromEntries(outputFiles.map((file) => [relative(outdir, file.path), file.text]));
  const page = await readFile(join(root, "src/index.html"), "utf8");
  files["index.html"] = page.replace(/assets\/(\w+)\.(\w+)/g, (reference, name, extension) => {
    const found = Object.keys(files).find((path) => path.startsWith(`assets/${name}-`) && path.endsWith(`.${extension}`));
    if (!found) throw new Error(`index.html refers to ${reference}, which was not built`);
    return found;
  });
  const licenses = LIBRARIES.map(async (name) => `${name}\n\n${await readFile(join(root, "node_modules", name, "LICENSE"), "utf8")}`);
  files["licenses.txt"] = (await Promise.all(licenses)).join("\n\n");
  return files;
}
