// Finding keys.

import { call } from "./api.js";
import { byId, h, render } from "./dom.js";
import { createKey } from "./edit.js";
import { plural, printable, toBytes } from "./format.js";
import { describe } from "./value.js";

/** Number of keys to fetch at a time. */
const PAGE = 100;
/** Maximum number of SCANs for one page, so that a rare pattern does not walk all keys unasked. */
const SCANS_MAX = 50;

const form = byId("key-search");
let search;
let selected;

form.onsubmit = (event) => {
  event.preventDefault();
  const text = form.elements.pattern.value;
  begin(toBytes(/[*?[]/.test(text) ? text : `${text}*`));
};

byId("create-key").onclick = () => createKey((key) => {
  search.keys.add(key);
  select(key);
});

byId("key-list").onkeydown = (event) => {
  const item = event.target.closest("li");
  const next = { ArrowDown: item?.nextSibling, ArrowUp: item?.previousSibling }[event.key];
  if (!next) return;
  event.preventDefault();
  next.firstChild.focus();
};

/** Lists the keys that begin with these bytes. */
export function browse(prefix) {
  const pattern = `${prefix.replace(/[*?[\]\\]/g, "\\$&")}*`;
  form.elements.pattern.value = prefix && printable(pattern);
  begin(pattern);
}

function begin(pattern) {
  search = { pattern, cursor: "0", keys: new Set() };
  selected = undefined;
  render(byId("key-value"), h("p.empty", {}, "Choose a key to see its value and its home."));
  scan(search);
}

async function scan(own) {
  Object.assign(own, { isRunning: true, error: undefined });
  showList();
  const wanted = own.keys.size + PAGE;
  try {
    for (let round = 0; round < SCANS_MAX && own === search && !own.isDone && own.keys.size < wanted; round++) {
      const [cursor, keys] = await call("SCAN", own.cursor, "MATCH", own.pattern, "COUNT", 5 * PAGE);
      keys.forEach((key) => own.keys.add(key));
      Object.assign(own, { cursor, isDone: cursor === "0" });
    }
  } catch (error) {
    own.error = error.message;
  }
  own.isRunning = false;
  showList();
}

function showList() {
  const { keys, isRunning, isDone, error } = search;
  const item = (key) => h("li", {}, h("button", { "aria-current": key === selected, onclick: () => select(key) }, printable(key) || '""'));
  render(byId("key-list"),
    h("ul", {}, [...keys].sort().map(item)),
    h("p.note", {}, isRunning ? "Searching…" : `${plural(keys.size, "key")}${isDone ? "" : " so far"}`,
      !isDone && h("button", { disabled: isRunning, onclick: () => scan(search) }, "Find more")),
    error && h("p.alert.bad", {}, error));
}

async function select(key, elements) {
  const panel = byId("key-value");
  const header = (actions) => h("header", {}, h("h2", {}, h("code", {}, printable(key))), actions && h("div.buttons", {}, actions));
  if (selected !== key) render(panel, header(), h("p.empty", {}, "Loading…"));
  selected = key;
  showList();
  const failed = (error) => ({ content: h("p.alert.bad", {}, error.message) });
  const found = await describe(key, (most) => select(key, most), elements).catch(failed);
  if (selected !== key) return;
  if (!found) search.keys.delete(key);
  showList();
  render(panel, header(found?.actions), found?.content ?? h("p.empty", {}, "This key no longer exists."));
  if (!elements) panel.scrollIntoView({ block: "nearest" });
}
