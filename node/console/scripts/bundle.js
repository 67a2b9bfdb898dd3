//! Makes `dist/console.js.gz`, which the crate embeds: one script with the styles in it.

import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { gunzipSync, gzipSync } from "node:zlib";
import { build, transform } from "esbuild";

const BYTES_MAX = 150_000;
/** The other sheets build on these. */
const FIRST_STYLES = ["base.css", "layout.css", "parts.css", "views.css"];

/** @param {string} path */
const inConsole = (path) => fileURLToPath(new URL(`../${path}`, import.meta.url));

const names = new Set([...FIRST_STYLES, ...readdirSync(inConsole("app/styles")).toSorted()]);
const sheets = [...names].filter((name) => name.endsWith(".css")).map((name) => readFileSync(inConsole(`app/styles/${name}`), "utf8"));
const styles = await transform(sheets.join(""), { loader: "css", minify: true });
const libraries = Object.keys(JSON.parse(readFileSync(inConsole("package.json"), "utf8")).dependencies);
const licences = libraries.map((name) => `/* This contains ${name}.\n${readFileSync(inConsole(`node_modules/${name}/LICENSE`), "utf8")}*/`);
const { outputFiles } = await build({
  entryPoints: [inConsole("app/main.tsx")],
  bundle: true,
  minify: true,
  write: false,
  format: "esm",
  target: "es2023",
  define: { STYLES: JSON.stringify(styles.code) },
  footer: { js: licences.join("\n") },
});
const script = outputFiles[0]?.contents ?? new Uint8Array();
const packed = gzipSync(script, { level: 9 });
if (packed.length > BYTES_MAX) throw new Error(`The console has ${packed.length} bytes compressed: at most ${BYTES_MAX} are allowed.`);

// Cargo goes by the time of the file, and would link the server again.
const target = inConsole("dist/console.js.gz");
if (!existsSync(target) || !gunzipSync(readFileSync(target)).equals(script)) {
  writeFileSync(target, packed);
  console.log(`console: ${script.length} bytes, ${packed.length} compressed`);
}
