// Builds ../static from this folder (`make console`). The result is committed, so running a peer does not require
// Node.js.
import { build } from "esbuild";
import { cp, mkdir, readFile, readdir, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

const sourceFolder = dirname(fileURLToPath(import.meta.url));
const outputFolder = process.argv[2] ?? join(sourceFolder, "..", "static");

await rm(outputFolder, { recursive: true, force: true });
await mkdir(outputFolder, { recursive: true });
const { metafile } = await build({
  absWorkingDir: sourceFolder,
  entryPoints: ["console.jsx", "editor.js", "console.css"],
  outdir: outputFolder,
  bundle: true,
  splitting: true,
  format: "esm",
  target: ["chrome117", "firefox119", "safari17.4"],
  jsx: "automatic",
  jsxImportSource: "preact",
  minify: true,
  // The licences go into licences.txt instead.
  legalComments: "none",
  metafile: true,
  logLevel: "warning",
});
for (const name of ["index.html", "icon.svg"]) await cp(join(sourceFolder, name), join(outputFolder, name));

// Collect the licence of every package that contributes to the bundle.
const packages = new Set(
  Object.keys(metafile.inputs).flatMap((path) => path.match(/^node_modules\/((?:@[^/]+\/)?[^/]+)/)?.[1] ?? []),
);
const licences = await Promise.all(
  [...packages].sort().map(async (name) => {
    const folder = join(sourceFolder, "node_modules", name);
    const { version } = JSON.parse(await readFile(join(folder, "package.json"), "utf8"));
    const licenceFile = (await readdir(folder)).find((fileName) => /^licen[cs]e/i.test(fileName));
    if (!licenceFile) throw new Error(`${name} has no licence file`);
    return `${name} ${version}\n\n${(await readFile(join(folder, licenceFile), "utf8")).trim()}\n`;
  }),
);
await writeFile(join(outputFolder, "licences.txt"), licences.join(`\n${"-".repeat(80)}\n\n`));
