// Finding keys.

import { listDatabases, read } from "./database.js";
import { byId, h, render } from "./dom.js";
import { createKey } from "./edit.js";
import { plural, printable, toBytes } from "./format.js";
import { failure } from "./page.js";
import { measure, treeLines } from "./tree.js";
import { describe } from "./value.js";

/** Number of keys to fetch at a time, for the list and for the tree. */
const PAGE = 100;
const TREE_PAGE = 2000;
/** Maximum number of SCANs for one page, so that a rare pattern does not walk all keys unasked. */
const SCANS_MAX = 50;

const form = byId("key-search");
const asTree = byId("key-tree");
let search;
let selected;

form.onsubmit = (event) => {
  event.preventDefault();
  const text = form.elements.pattern.value;
  begin(toBytes(/[*?[]/.test(text) ? text : `${text}*`), toBytes(text));
};

byId("key-database").onchange = () => begin(search.pattern, search.name);
asTree.onchange = () => (asTree.checked && !search.isRunning ? scan(search) : showList());

byId("create-key").onclick = () => createKey((key) => {
  search.keys.add(key);
  select(key);
});

byId("key-list").onkeydown = (event) => {
  const item = event.target.closest("li");
  const next = { ArrowDown: item?.nextSibling, ArrowUp: item?.previousSibling }[event.key];
  if (!next) return;
  event.preventDefault();
  next.lastChild.focus();
};

/** Lists the keys that begin with these bytes. */
export function browse(prefix) {
  const pattern = `${prefix.replace(/[*?[\]\\]/g, "\\$&")}*`;
  form.elements.pattern.value = prefix && printable(pattern);
  begin(pattern, prefix);
}

export function browsePattern(pattern) {
  form.elements.pattern.value = printable(pattern);
  begin(pattern, pattern);
}

/** A key that has this name is listed first. */
function begin(pattern, name) {
  listDatabases();
  search = { pattern, name, cursor: "0", keys: new Set(), sizes: new Map(), toggled: new Set() };
  selected = undefined;
  render(byId("key-value"), h("p.empty", {}, "Choose a key to see its value and its home."));
  scan(search);
}

/** A scan may come to the key only after millions of others. The user may lack the right to this name. */
async function lookUp(own) {
  if (!own.name || !(await read("EXISTS", own.name).catch(() => 0))) return;
  own.keys.add(own.name);
  showList();
}

async function scan(own) {
  Object.assign(own, { isRunning: true, error: undefined });
  showList();
  const lookedUp = own.cursor === "0" && !own.isDone && lookUp(own);
  const wanted = own.keys.size + (asTree.checked ? TREE_PAGE : PAGE);
  try {
    for (let round = 0; round < SCANS_MAX && own === search && !own.isDone && own.keys.size < wanted; round++) {
      const [cursor, keys] = await read("SCAN", own.cursor, "MATCH", own.pattern, "COUNT", 5 * PAGE);
      keys.forEach((key) => own.keys.add(key));
      Object.assign(own, { cursor, isDone: cursor === "0" });
    }
    await lookedUp;
    if (own === search && asTree.checked) await measure(own.keys, own.sizes);
  } catch (error) {
    own.error = error;
  }
  own.isRunning = false;
  showList();
}

function showList() {
  const { keys, name, sizes, toggled, isRunning, isDone, error } = search;
  const keyButton = (key, label, detail) => h("button", { "aria-current": key === selected, onclick: () => select(key) }, h("span", {}, label), detail);
  const item = (key) => h("li", {}, keyButton(key, printable(key) || '""'));
  const tree = { sizes, toggled, keyButton, redraw: showList, browse: listFolder };
  const lines = (some) => (asTree.checked ? treeLines(some, tree) : some.sort().map(item));
  render(byId("key-list"),
    h("ul", {}, keys.has(name) && lines([name]), lines([...keys].filter((key) => key !== name))),
    h("p.note", {}, isRunning ? "Searching…" : `${plural(keys.size, "key")}${isDone ? "" : " so far"}`,
      !isDone && h("button", { disabled: isRunning, onclick: () => scan(search) }, "Find more")),
    error && failure(error));
}

function listFolder(prefix) {
  asTree.checked = false;
  if (prefix) browse(prefix);
  else showList();
}

async function select(key, elements) {
  const [panel, own] = [byId("key-value"), search];
  const header = (actions) => h("header", {}, h("h2", {}, h("code", {}, printable(key))), actions && h("div.buttons", {}, actions));
  if (selected !== key) render(panel, header(), h("p.empty", {}, "Loading…"));
  selected = key;
  showList();
  const failed = (error) => ({ content: h("p.alert.bad", {}, error.message) });
  const found = await describe(key, (most) => select(key, most), elements).catch(failed);
  if (found && asTree.checked) {
    own.sizes.delete(key);
    // Where that is refused, the search has said so.
    await measure([key], own.sizes).catch(() => {});
  }
  if (selected !== key || search !== own) return;
  if (!found) search.keys.delete(key);
  showList();
  render(panel, header(found?.actions), found?.content ?? h("p.empty", {}, "This key no longer exists."));
  if (!elements) panel.scrollIntoView({ block: "nearest" });
}
