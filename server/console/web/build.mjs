// Builds ../assets, which the broker embeds. With --check, it only reports the files that differ from a fresh build.

import { Buffer } from "node:buffer";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import process from "node:process";
import { fileURLToPath, URL } from "node:url";
import { gunzipSync, gzipSync } from "node:zlib";
import { build } from "esbuild";

const HERE = fileURLToPath(new URL(".", import.meta.url));
const FONT = "node_modules/@fontsource-variable/inter/files/inter-latin-wght-normal.woff2";

/**
 * The licenses of the packages that the given files belong to.
 * @param {string[]} files
 */
function licenses(files) {
  const packages = new Set(files.flatMap((file) => /^node_modules\/((@[^/]+\/)?[^/]+)/.exec(file)?.[1] ?? []));
  const texts = [...packages].sort().map((name) => {
    const file = readdirSync(`node_modules/${name}`).find((entry) => /^licen[cs]e/i.test(entry));
    return `==== ${name} ====\n\n${readFileSync(`node_modules/${name}/${file}`, "utf8")}`;
  });
  return texts.join("\n\n");
}

process.chdir(HERE);
const { outputFiles, metafile } = await build({
  absWorkingDir: HERE,
  entryPoints: { console: "src/main.tsx" },
  outdir: "../assets",
  bundle: true,
  minify: true,
  format: "esm",
  target: ["chrome123", "firefox124", "safari17.5"],
  external: ["/console/*"],
  legalComments: "none",
  metafile: true,
  write: false,
});

/** @type {Map<string, Uint8Array>} */
const assets = new Map(outputFiles.map((file) => [basename(file.path), file.contents]))
  .set("index.html", readFileSync("src/index.html"))
  .set("icon.svg", readFileSync("src/icon.svg"))
  .set("inter.woff2", readFileSync(FONT))
  .set("licenses.txt", Buffer.from(licenses([FONT, ...Object.keys(metafile.inputs)])));

for (const [name, contents] of assets) {
  const path = `../assets/${name}.gz`;
  // Versions of zlib compress differently, and touching a file makes Cargo rebuild the broker.
  if (existsSync(path) && gunzipSync(readFileSync(path)).equals(contents)) continue;
  if (process.argv.includes("--check")) {
    process.stderr.write(`assets/${name}.gz is out of date (run "npm ci && npm run build" in server/console/web)\n`);
    process.exitCode = 1;
  } else {
    writeFileSync(path, gzipSync(contents, { level: 9 }));
  }
}
