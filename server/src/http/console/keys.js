// Browsing keys. Only the beginning of a large value is fetched.

import { call } from "./api.js";
import { byId, h, render } from "./dom.js";
import { count, duration, plural, printable, toBytes, toText } from "./format.js";

/** Number of keys or elements to fetch at a time. */
const PAGE = 100;
/** Maximum number of SCANs for one page, so that a rare pattern does not walk all keys unasked. */
const SCANS_MAX = 50;
const STRING_BYTES_MAX = 65_536;

const pairs = (flat) => flat.flatMap((item, at) => (at % 2 === 0 ? [[item, flat[at + 1]]] : []));
const firstPage = async (command, key) => (await call(command, key, 0, "COUNT", PAGE))[1];
const entry = ([id, fields]) => [id, pairs(fields).map((pair) => pair.join(": ")).join("\n")];

/** For each type: the command for its length, its columns, and how to fetch rows. */
const COLLECTIONS = {
  hash: ["HLEN", ["Field", "Value"], async (key) => pairs(await firstPage("HSCAN", key))],
  set: ["SCARD", ["Member"], async (key) => (await firstPage("SSCAN", key)).map((member) => [member])],
  list: ["LLEN", ["Index", "Element"], async (key) => [...(await call("LRANGE", key, 0, PAGE - 1)).entries()]],
  zset: ["ZCARD", ["Member", "Score"], async (key) => pairs(await call("ZRANGE", key, 0, PAGE - 1, "WITHSCORES"))],
  stream: ["XLEN", ["ID", "Fields"], async (key) => (await call("XREVRANGE", key, "+", "-", "COUNT", PAGE)).map(entry)],
};

const form = byId("key-search");
let search;
let selected;

form.onsubmit = (event) => {
  event.preventDefault();
  const text = form.elements.pattern.value;
  begin(toBytes(/[*?[]/.test(text) ? text : `${text}*`));
};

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

async function select(key) {
  selected = key;
  showList();
  const panel = byId("key-value");
  const header = () => h("header", {}, h("h2", {}, h("code", {}, printable(key))));
  render(panel, header(), h("p.empty", {}, "Loading…"));
  const content = await describe(key).catch((error) => h("p.alert.bad", {}, error.message));
  if (selected !== key) return;
  render(panel, header(), content);
  panel.scrollIntoView({ block: "nearest" });
}

async function describe(key) {
  // A user may be allowed to read keys, but not to ask where they live.
  const [type, ttl, owner] = await Promise.all([call("TYPE", key), call("TTL", key), call("PREFIX", "OWNER", key).catch(() => [])]);
  if (type === "none") return h("p.empty", {}, "This key no longer exists.");
  const { length, shown, unit, view } = await (type === "string" ? readString(key) : readCollection(key, type));
  const { group, kind } = Object.fromEntries(pairs(owner));
  const facts = { Type: type, Length: plural(length, unit), Expires: ttl < 0 ? "never" : `in ${duration(ttl)}`, Group: kind === "open" ? "none, its prefix is open" : (group ?? "–") };
  return [
    h("dl", {}, Object.entries(facts).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)))),
    view,
    shown < length && h("p.note", {}, `${count(shown)} of ${plural(length, unit)} are shown.`),
  ];
}

async function readString(key) {
  const [length, bytes] = await Promise.all([call("STRLEN", key), call("GETRANGE", key, 0, STRING_BYTES_MAX - 1)]);
  // Text that was cut within a character is still text.
  const whole = bytes.length < length ? bytes.replace(/[\xc0-\xff][\x80-\xbf]*$/, "") : bytes;
  return { length, shown: whole.length, unit: "byte", view: h("pre", {}, indented(toText(whole)) ?? printable(whole)) };
}

/** Indents JSON, unless parsing would change it, as it does large numbers. */
function indented(text) {
  try {
    const value = JSON.parse(text);
    return JSON.stringify(value) === text ? JSON.stringify(value, null, 2) : undefined;
  } catch {
    return undefined;
  }
}

async function readCollection(key, type) {
  const [lengthCommand, columns, fetchRows] = COLLECTIONS[type];
  const [length, rows] = await Promise.all([call(lengthCommand, key), fetchRows(key)]);
  const view = h("table.elements", {},
    h("thead", {}, h("tr", {}, columns.map((name) => h("th", { scope: "col" }, name)))),
    h("tbody", {}, rows.map((row) => h("tr", {}, row.map((cell) => h("td", {}, printable(String(cell))))))));
  return { length, shown: rows.length, unit: "element", view };
}
