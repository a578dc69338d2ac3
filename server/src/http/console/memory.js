// Memory by the patterns of keys.

import { h, table } from "./dom.js";
import { count, plural, size, toBytes } from "./format.js";
import { element, loader, missingNotice, report, visible } from "./page.js";

/** @typedef {{ pattern: string, keys: number, bytes: number, example: string }} PatternUsage */

export const showMemory = loader("memory-patterns", load);

element("memory-refresh").onclick = showMemory;

async function load() {
  /** @type {{ patterns: PatternUsage[], sampled_keys: number, total_keys: number, total_bytes: number, missing: string | null }} */
  const { patterns, sampled_keys: sampled, total_keys: keys, total_bytes: bytes, missing } = await report("MEMORY", "PATTERNS");
  const listedBytes = Math.max(1, patterns.reduce((sum, it) => sum + it.bytes, 0));
  return [
    missingNotice(missing),
    patterns.length > 0 ? table(["Pattern", "Share", "Memory", "Keys", "Per key", "Largest sampled key"], patterns.map((it) => row(it, listedBytes)))
      : h("p.empty", {}, "No key was found."),
    keys > 0 && h("p.note", {}, `${plural(keys, "key")} in ${size(bytes)}, including the tables that hold them. ${sampled < keys ? `The figures are estimated from ${count(sampled)} of them.` : ""}`),
  ];
}

/** Returns the bytes of a name in which the node has escaped what cannot be shown. */
const nameBytes = (/** @type {string} */ name) =>
  toBytes(name).replace(/\\x([0-9a-f]{2})/g, (_, code) => String.fromCharCode(parseInt(code, 16)));

/**
 * @param {PatternUsage} usage
 * @param {number} listedBytes
 */
function row({ pattern, keys, bytes, example }, listedBytes) {
  const glob = nameBytes(pattern).replace(/[?[\]\\]/g, "\\$&");
  return h("tr", {},
    h("td.name", {}, h("a", { href: `#keys/*${btoa(glob)}`, title: "Browse its keys" }, h("code", {}, visible(pattern) || '""'))),
    h("td", {}, h("div.portion", {}, h("progress", { value: bytes, max: listedBytes, "aria-label": "Share" }), `${Math.round((100 * bytes) / listedBytes)} %`)),
    h("td.number", {}, size(bytes)),
    h("td.number", {}, count(keys)),
    h("td.number", {}, size(bytes / Math.max(1, keys))),
    h("td.text.wide", {}, h("a.bytes", { href: `#keys/${btoa(nameBytes(example))}` }, visible(example) || '""')));
}
