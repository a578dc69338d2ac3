// The slow log of all nodes.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { byId, h, table } from "./dom.js";
import { count, escaped, toText } from "./format.js";
import { callEverywhere, isConsole, isProbe, latency, loader, missingNotice } from "./page.js";

/** More are fetched than shown, since some are hidden. */
const FETCHED_MAX = 2000;
const ROWS_MAX = 200;

export const showSlowlog = loader("slowlog", load);

byId("slowlog-refresh").onclick = byId("slowlog-own").onchange = showSlowlog;
byId("slowlog-reset").onclick = () => ask({
  title: "Clear the slow log",
  text: "This removes the entries of all nodes.",
  verb: "Clear",
  // If a node does not confirm it, the others have done it all the same.
  submit: () => callEverywhere("SLOWLOG", "RESET").finally(showSlowlog),
});

const isMissing = ([, , , words, address]) => words[0] === "(missing)" && address === "";
const isOwn = ([, , , words, , name]) => isConsole(name) || isProbe(words[1] ?? "");

async function load() {
  // A user may be allowed to read the log, but not the settings.
  const setting = call("CONFIG", "GET", "slowlog-log-slower-than").catch(() => []);
  const [{ value, notice }, [, micros]] = await Promise.all([callEverywhere("SLOWLOG", "GET", FETCHED_MAX), setting]);
  const entries = value.filter((entry) => !isMissing(entry));
  const wanted = entries.filter((entry) => byId("slowlog-own").checked || !isOwn(entry));
  const notes = [
    micros !== undefined && (micros < 0 ? "The slow log of this node is off." : `This node logs commands that are slower than ${latency(Number(micros))}.`),
    wanted.length > ROWS_MAX && `The newest ${ROWS_MAX} entries are shown.`,
    wanted.length < entries.length && `Entries of the console and of the demo's probes are hidden: ${count(entries.length - wanted.length)}.`,
  ].filter(Boolean);
  return [
    notice,
    value.filter(isMissing).map(([, , , words]) => missingNotice(toText(words[1]))),
    wanted.length > 0 ? table(["Command", "Duration", "Time", "Client"], wanted.slice(0, ROWS_MAX).map(row))
      : h("p.empty", {}, `No command has been slow${entries.length > 0 ? ", apart from hidden ones" : ""}.`),
    notes.length > 0 && h("p.note", {}, notes.join(" ")),
  ];
}

/** Quotes an argument where the command line needs that. */
const word = (bytes) => (/^[!#-&(-[\]-~]+$/.test(bytes) ? bytes : `"${escaped(bytes).replaceAll('"', '\\"')}"`);

function row([id, seconds, micros, words, address, name]) {
  return h("tr", { "data-key": id },
    h("td.name", {}, h("code", {}, words.map(word).join(" "))),
    h("td.number", {}, latency(micros)),
    h("td.number", {}, new Date(1000 * seconds).toLocaleString()),
    h("td.text", {}, escaped(address), h("small", {}, escaped(name))));
}
