// The clients of all nodes, and disconnecting them.

import { ask, toast } from "./dialog.js";
import { h, render, table } from "./dom.js";
import { count, duration, plural, printable, size } from "./format.js";
import { callEverywhere, element, input, isConsole, loader, missingNotice, spelled } from "./page.js";

const ROWS_MAX = 200;
/** @type {Record<string, string>} */
const FLAGS = { b: "blocked", P: "subscribed", x: "in MULTI", O: "monitor", S: "replica", t: "tracking" };
const SEARCHED = ["name", "addr", "user", "cmd", "lib-name"];

/** @typedef {Record<string, string>} Client The fields of a line of CLIENT LIST. */

const [filter, withConsoles] = [input("client-filter"), input("client-consoles")];
/** @type {{ clients: Client[], notices: unknown[] } | undefined} */
let listing;

export const showClients = loader("client-list", load);

element("clients-refresh").onclick = showClients;
filter.oninput = withConsoles.onchange = () => listing && render(element("client-list"), content(listing));

async function load() {
  listing = undefined;
  const { value, notice } = await callEverywhere("CLIENT", "LIST");
  const lines = String(value).split("\n").filter(Boolean).map(parse);
  // Any client can choose the name of a missing node, but not its ID.
  const missing = lines.filter(({ id }) => id === "0").map(({ name, node }) => {
    const [, region, reason = ""] = name.match(/^\(missing:node-\d+:(.*):(.*)\)$/) ?? [];
    return `node ${node}${region ? ` in ${region}` : ""}: ${reason.replace(/-+/g, " ")}`;
  });
  const clients = lines.filter(({ id }) => id !== "0");
  clients.sort((a, b) => Number(b["tot-cmds"]) - Number(a["tot-cmds"]));
  listing = { clients, notices: [notice, missingNotice(missing.join("; "))] };
  return content(listing);
}

/**
 * The address of a Unix socket may contain spaces.
 * @param {string} line
 * @returns {Client}
 */
const parse = (line) => Object.fromEntries(line.split(/ (?=[a-z-]+=)/).map((field) => field.split(/=(.*)/s, 2)));

/** @param {NonNullable<typeof listing>} listing */
function content({ clients, notices }) {
  const wanted = clients.filter(({ name }) => withConsoles.checked || !isConsole(name));
  const part = filter.value.toLowerCase();
  const matching = wanted.filter((client) => SEARCHED.some((field) => printable(client[field]).toLowerCase().includes(part)));
  const rows = matching.slice(0, ROWS_MAX).map(row);
  const hidden = clients.length - wanted.length;
  return [
    notices,
    rows.length > 0 ? table(["Client", "Node", "User", "Last command", "Commands", "Memory", "Connected", "Actions"], rows)
      : h("p.empty", {}, part ? "No client matches." : "No client is connected."),
    h("p.note", {}, rows.length < wanted.length && `${count(rows.length)} of `, plural(wanted.length, "client"),
      hidden > 0 && `, without ${plural(hidden, "connection")} of the console`),
  ];
}

/** @param {Client} client */
function row(client) {
  const { id, addr, name, node, user, cmd, flags, db, age, idle, "lib-name": library, "lib-ver": version } = client;
  const states = [...flags].flatMap((flag) => FLAGS[flag] ?? []);
  return h("tr", { "data-key": id },
    h("td.name", {}, h("b", {}, printable(name || addr)), h("small", {}, printable([name && addr, `${library} ${version}`.trim()].filter(Boolean).join(", ")))),
    h("td", {}, node ?? "–"),
    h("td.text", {}, printable(user), db !== "0" && h("small", {}, `db ${db}`)),
    h("td", {}, cmd === "NULL" ? "–" : h("code", {}, spelled(cmd)), h("small", {}, [...states, `idle for ${duration(Number(idle))}`].join(", "))),
    h("td.number", {}, count(Number(client["tot-cmds"]))),
    h("td.number", {}, size(Number(client["tot-mem"]))),
    h("td.number", {}, duration(Number(age))),
    h("td.actions", {}, h("button", { "aria-label": `Disconnect ${printable(name || addr)}`, onclick: () => disconnect(client) }, "Disconnect")));
}

/** @param {Client} client */
function disconnect({ id, addr, name }) {
  ask({
    title: `Disconnect ${printable(name || addr)}`,
    text: "Most libraries connect again by themselves.",
    fields: [],
    verb: "Disconnect",
    async submit() {
      // A node that has restarted gives the same ID to another client.
      const { value: killed } = await callEverywhere("CLIENT", "KILL", "ID", id, "ADDR", addr);
      toast(killed ? "The client is disconnected" : "The client had already left");
      await showClients();
    },
  });
}
