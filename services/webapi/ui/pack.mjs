//! Packs `dist/` into `../ui.tar`: each file compressed once, and `sources.hash`, the hash of what it was built from.
//! The tar is the same whenever the files are: no times, no owners, names in their order.

import { createHash } from "node:crypto";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { brotliCompressSync, constants } from "node:zlib";

const HERE = import.meta.dirname;
const ARCHIVE = join(HERE, "..", "ui.tar");
const BLOCK = 512;
const SIZE_MAX = 1_000_000;
/** Compressed bytes of the scripts and styles that `index.html` names. */
const FIRST_LOAD_MAX = 300_000;
/** Folders that are made from the sources. */
const MADE = ["node_modules", "dist"];

function files(folder, skipped = []) {
  const found = readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    if (skipped.includes(entry.name)) return [];
    const path = join(folder, entry.name);
    return entry.isDirectory() ? files(path, skipped) : [path];
  });
  return found.sort();
}

/** SHA-256 over `path\0sha256(content)\n` of every source file, in the order of the paths' bytes. */
function hashOfSources() {
  const digest = (content) => createHash("sha256").update(content).digest("hex");
  const lines = files(HERE, MADE).map((path) => ({ name: relative(HERE, path), hash: digest(readFileSync(path)) }));
  lines.sort((a, b) => Buffer.compare(Buffer.from(a.name), Buffer.from(b.name)));
  return digest(lines.map(({ name, hash }) => `${name}\0${hash}\n`).join(""));
}

function entry(name, content) {
  const head = Buffer.alloc(BLOCK);
  const put = (text, at) => head.write(text, at, "latin1");
  const octal = (value, digits) => `${value.toString(8).padStart(digits, "0")}\0`;
  put(name, 0);
  put(octal(0o644, 7), 100);
  put(octal(0, 7), 108);
  put(octal(0, 7), 116);
  put(octal(content.length, 11), 124);
  put(octal(0, 11), 136);
  put("        0", 148);
  put("ustar\x0000", 257);
  put(
    `${octal(
      head.reduce((sum, byte) => sum + byte, 0),
      6,
    )} `,
    148,
  );
  return Buffer.concat([head, content, Buffer.alloc((BLOCK - (content.length % BLOCK)) % BLOCK)]);
}

const dist = join(HERE, "dist");
const page = readFileSync(join(dist, "index.html"), "utf8");
let firstLoad = 0;
const packed = files(dist).map((path) => {
  const content = readFileSync(path);
  if (path.endsWith(".woff2")) return entry(relative(dist, path), content);
  const options = {
    params: { [constants.BROTLI_PARAM_QUALITY]: 11, [constants.BROTLI_PARAM_SIZE_HINT]: content.length },
  };
  const compressed = brotliCompressSync(content, options);
  if (page.includes(`"/${relative(dist, path)}"`)) firstLoad += compressed.length;
  return entry(`${relative(dist, path)}.br`, compressed);
});
const archive = Buffer.concat([
  entry("sources.hash", Buffer.from(`${hashOfSources()}\n`)),
  ...packed,
  Buffer.alloc(2 * BLOCK),
]);
if (archive.length > SIZE_MAX)
  throw new Error(`${ARCHIVE} would have ${archive.length} bytes, and may have ${SIZE_MAX}`);
if (firstLoad > FIRST_LOAD_MAX)
  throw new Error(`the first load would have ${firstLoad} bytes, and may have ${FIRST_LOAD_MAX}`);
writeFileSync(ARCHIVE, archive);
console.log(
  `${relative(process.cwd(), ARCHIVE)}: ${archive.length} bytes, ${packed.length} files, first load ${firstLoad} bytes`,
);
