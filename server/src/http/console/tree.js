// Keys as a tree, split at ":" and "/", with their memory.

import { readAll } from "./database.js";
import { h } from "./dom.js";
import { count, plural, printable, size } from "./format.js";

/** Maximum number of lines directly below a folder. */
const CHILDREN_MAX = 100;
/** Number of levels below which keys are no longer split. */
const DEPTH_MAX = 12;
const MEASURED_AT_ONCE = 500;

/**
 * @typedef {object} Tree
 * @property {Map<string, number | undefined>} sizes The memory of keys, as far as it is known.
 * @property {Set<string>} toggled The folders that were opened, or closed if they began open.
 * @property {(key: string, label: string, detail: Element) => Element} keyButton
 * @property {(prefix: string) => void} browse
 * @property {() => void} redraw
 *
 * @typedef {{ path: string, keys: string[], bytes: number | undefined }} Branch A folder, or one key.
 */

/**
 * Adds the memory of those keys that `sizes` lacks. Throws if it is refused for a whole batch.
 * @param {Iterable<string>} keys
 * @param {Tree["sizes"]} sizes
 */
export async function measure(keys, sizes) {
  const wanted = [...keys].filter((key) => !sizes.has(key));
  while (wanted.length > 0) {
    const batch = wanted.splice(0, MEASURED_AT_ONCE);
    const replies = await readAll(batch.map((key) => ["MEMORY", "USAGE", key]));
    if (replies.every(({ type }) => type === "-")) throw new Error(printable(replies[0].value));
    batch.forEach((key, at) => sizes.set(key, replies[at].type === ":" ? Number(replies[at].value) : undefined));
  }
}

/**
 * Returns the lines for keys that begin with `parent`, the largest first.
 * @param {string[]} keys
 * @param {Tree} tree
 * @returns {Element[]}
 */
export function treeLines(keys, tree, parent = "", depth = 0) {
  const all = branches(keys, parent, depth, tree.sizes);
  const line = (/** @type {string} */ id, /** @type {Element} */ button) =>
    h("li.branch", { "data-key": id }, Array.from({ length: depth }, () => h("span.indent", {})), button);
  const lines = all.slice(0, CHILDREN_MAX).flatMap(({ path, keys, bytes }) => {
    const label = printable(path.slice(parent.length) || path) || '""';
    if (keys.length === 1) return line(`key ${btoa(path)}`, tree.keyButton(path, label, h("small", {}, size(bytes))));
    const isOpen = tree.toggled.has(path) !== (all.length === 1);
    const onclick = () => {
      if (!tree.toggled.delete(path)) tree.toggled.add(path);
      tree.redraw();
    };
    const detail = h("small", {}, `${plural(keys.length, "key")}, ${size(bytes)}`);
    const button = h("button", { "aria-expanded": String(isOpen), onclick }, h("span", {}, label), detail);
    return [line(`folder ${btoa(path)}`, button), ...(isOpen ? treeLines(keys, tree, path, depth + 1) : [])];
  });
  if (all.length > CHILDREN_MAX) {
    lines.push(line("more", h("button.muted", { onclick: () => tree.browse(parent) }, h("span", {}, `List ${count(all.length - CHILDREN_MAX)} more`))));
  }
  return lines;
}

/**
 * @param {string[]} keys
 * @param {string} parent
 * @param {number} depth
 * @param {Tree["sizes"]} sizes
 * @returns {Branch[]}
 */
function branches(keys, parent, depth, sizes) {
  const nextPart = (/** @type {string} */ key) => {
    const rest = key.slice(parent.length);
    return depth < DEPTH_MAX ? rest.slice(0, rest.search(/[:/]|$/) + 1) : rest;
  };
  const found = [...Map.groupBy(keys, nextPart)].map(([part, keys]) => {
    const known = keys.flatMap((key) => sizes.get(key) ?? []);
    return { path: keys.length === 1 ? keys[0] : parent + part, keys, bytes: known.length > 0 ? known.reduce((a, b) => a + b) : undefined };
  });
  return found.sort((a, b) => (b.bytes ?? 0) - (a.bytes ?? 0) || (a.path < b.path ? -1 : 1));
}
