// The slow log of this node.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { byId, h, render, table } from "./dom.js";
import { count, escaped } from "./format.js";

const ENTRIES_MAX = 128;

byId("slowlog-refresh").onclick = showSlowlog;
byId("slowlog-reset").onclick = () => ask({
  title: "Clear the slow log",
  text: "This removes all entries of this node.",
  verb: "Clear",
  submit: () => call("SLOWLOG", "RESET").then(showSlowlog),
});

export async function showSlowlog() {
  try {
    // A user may be allowed to read the log, but not the settings.
    const setting = call("CONFIG", "GET", "slowlog-log-slower-than").catch(() => []);
    const [entries, [, micros]] = await Promise.all([call("SLOWLOG", "GET", ENTRIES_MAX), setting]);
    render(byId("slowlog"),
      entries.length > 0 ? table(["Command", "Duration", "Time", "Client"], entries.map(row)) : h("p.empty", {}, "No command has been slow."),
      micros !== undefined && h("p.note", {}, micros < 0 ? "The slow log is off." : `Commands are logged if slower than ${time(micros)}.`));
  } catch (error) {
    render(byId("slowlog"), h("p.alert.bad", {}, error.message));
  }
}

const time = (micros) => (micros < 1000 ? `${micros} µs` : `${count(micros / 1000)} ms`);
/** Quotes an argument where the command line needs that. */
const word = (bytes) => (/^[!#-&(-[\]-~]+$/.test(bytes) ? bytes : `"${escaped(bytes).replaceAll('"', '\\"')}"`);

function row([id, seconds, micros, words, address, name]) {
  return h("tr", { "data-key": id },
    h("td.name", {}, h("code", {}, words.map(word).join(" "))),
    h("td.number", {}, time(micros)),
    h("td.number", {}, new Date(1000 * seconds).toLocaleString()),
    h("td", {}, escaped(address), h("small", {}, escaped(name))));
}
