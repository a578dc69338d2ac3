// The value of a key. Only the beginning of a large one is fetched.

import { consumerGroups } from "./consumers.js";
import { read as call } from "./database.js";
import { toast } from "./dialog.js";
import { h } from "./dom.js";
import { addElement, canChange, deleteKey, editDocument, editElement, editExpiry, editPath, editString, removeElement } from "./edit.js";
import { count, duration, plural, printable, size, toText } from "./format.js";

/** Number of elements to fetch at a time. */
const PAGE = 100;
const STRING_BYTES_MAX = 65_536;
const EDITED_BYTES_MAX = 2 ** 20;
const INDENTED_LEVELS_MAX = 20;

const pairs = (flat) => flat.flatMap((item, at) => (at % 2 === 0 ? [[item, flat[at + 1]]] : []));
const firstPage = async (command, key, most) => (await call(command, key, 0, "COUNT", most))[1];
const entry = ([id, fields]) => [id, pairs(fields).map((pair) => pair.join(": ")).join("\n")];

/** For each type: the command for its length, its columns, and how to fetch rows. */
const COLLECTIONS = {
  hash: ["HLEN", ["Field", "Value"], async (key, most) => pairs(await firstPage("HSCAN", key, most))],
  set: ["SCARD", ["Member"], async (key, most) => (await firstPage("SSCAN", key, most)).map((member) => [member])],
  list: ["LLEN", ["Index", "Element"], async (key, most) => [...(await call("LRANGE", key, 0, most - 1)).entries()]],
  zset: ["ZCARD", ["Member", "Score"], async (key, most) => pairs(await call("ZRANGE", key, 0, most - 1, "WITHSCORES"))],
  stream: ["XLEN", ["ID", "Fields"], async (key, most) => (await call("XREVRANGE", key, "+", "-", "COUNT", most)).map(entry)],
};

const SKETCH_INFO = { "MBbloom--": "BF.INFO", MBbloomCF: "CF.INFO", "CMSk-TYPE": "CMS.INFO", "TopK-TYPE": "TOPK.INFO", "TDIS-TYPE": "TDIGEST.INFO" };

const button = (label, onclick, name) => h("button", { onclick, "aria-label": name }, label);

/** Returns the buttons and the content for a key; undefined if it is gone. `show` has it described again. */
export async function describe(key, show, most = PAGE) {
  // A user may be allowed to read keys, but not to ask where they live.
  const [type, ttl, owner] = await Promise.all([call("TYPE", key), call("TTL", key), call("PREFIX", "OWNER", key).catch(() => [])]);
  if (type === "none") return undefined;
  const { group, kind } = Object.fromEntries(pairs(owner));
  const [subject, reload] = [{ key, type, ttl, isOpen: kind === "open" }, () => show(most)];
  const read = { string: readString, "ReJSON-RL": readDocument }[type] ?? (type in SKETCH_INFO ? readSketch : readCollection);
  const { length, shown, unit, view, action } = await read(subject, reload, most);
  const facts = { Type: type, ...(unit && { Length: plural(length, unit) }), Expires: ttl < 0 ? "never" : `in ${duration(ttl)}`, Group: subject.isOpen ? "none, its prefix is open" : (group ?? "–") };
  return {
    actions: [action, button("Expiry", () => editExpiry(subject, reload)), button("Reload", reload), button("Delete key", () => deleteKey(subject, reload))],
    content: [
      h("dl", {}, Object.entries(facts).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)))),
      type === "stream" && (await consumerGroups(key)),
      view,
      shown < length && h("p.note", {}, `${count(shown)} of ${plural(length, unit)} are shown.`, type !== "string" && button("Show more", () => show(2 * most))),
    ],
  };
}

async function readString(subject, reload) {
  const { key } = subject;
  const [length, bytes] = await Promise.all([call("STRLEN", key), call("GETRANGE", key, 0, STRING_BYTES_MAX - 1)]);
  // Text that was cut within a character is still text.
  const whole = bytes.length < length ? bytes.replace(/[\xc0-\xff][\x80-\xbf]*$/, "") : bytes;
  async function edit() {
    if (length > EDITED_BYTES_MAX) throw new Error(`Values above ${size(EDITED_BYTES_MAX)} cannot be edited here.`);
    const value = await call("GET", key);
    return value === null ? reload() : editString(subject, value, reload);
  }
  const action = button("Edit", () => edit().catch((error) => toast(error.message)));
  return { length, shown: whole.length, unit: "byte", view: h("pre", {}, isCompactJson(toText(whole)) ? indented(toText(whole)) : printable(whole)), action };
}

/** Indents JSON without rewriting its tokens, since a parser would change `1.0` and large numbers. */
function indented(text) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, INDENTED_LEVELS_MAX))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\[\]|\{\}|[[\]{},:]/g, (token) => {
    if (token.length > 1) return token;
    if (token === ":") return ": ";
    const isClosing = "]}".includes(token);
    if (token !== ",") depth += isClosing ? -1 : 1;
    return isClosing ? line() + token : token + line();
  });
}

function isCompactJson(text) {
  try {
    return JSON.stringify(JSON.parse(text)) === text;
  } catch {
    return false;
  }
}

async function readDocument(subject, reload) {
  const memory = await call("JSON.DEBUG", "MEMORY", subject.key);
  const setField = button("Set a path", () => editPath(subject, reload));
  if (memory > EDITED_BYTES_MAX) {
    const view = h("p.note", {}, `Documents above ${size(EDITED_BYTES_MAX)} are not shown. JSON.GET with a path reads a part.`);
    return { length: memory, unit: "byte", view, action: setField };
  }
  const bytes = (await call("JSON.GET", subject.key)) ?? "";
  const readable = indented(bytes);
  const edit = button("Edit", () => editDocument(subject, bytes, readable, reload));
  return { length: bytes.length, unit: "byte", view: h("pre", {}, printable(readable)), action: [edit, setField] };
}

/** A filter or a sketch does not keep its items, so it is only described. */
async function readSketch({ key, type }) {
  const rows = pairs(await call(SKETCH_INFO[type], key));
  const line = ([name, value]) => h("tr", {}, h("th", { scope: "row" }, name), h("td", {}, String(value ?? "–")));
  return { view: h("table.elements", {}, h("tbody", {}, rows.map(line))) };
}

async function readCollection(subject, reload, most) {
  const [lengthCommand, columns, fetchRows] = COLLECTIONS[subject.type];
  const [length, fetched] = await Promise.all([call(lengthCommand, subject.key), fetchRows(subject.key, most)]);
  // A scan of an open prefix returns everything.
  const rows = fetched.slice(0, 2 * most);
  const line = (row) => {
    const cells = row.map((cell) => printable(String(cell)));
    const action = (label, open) => button(label, () => open(subject, row, reload), `${label} ${cells[0]}`);
    return h("tr", {}, cells.map((cell) => h("td", {}, cell)),
      h("td.actions", {}, canChange(subject.type) && action("Edit", editElement), action("Remove", removeElement)));
  };
  const view = h("table.elements", {},
    h("thead", {}, h("tr", {}, columns.map((name) => h("th", { scope: "col" }, name)), h("th.actions", { scope: "col" }, "Actions"))),
    h("tbody", {}, rows.map(line)));
  return { length, shown: rows.length, unit: "element", view, action: button("Add element", () => addElement(subject, reload)) };
}
