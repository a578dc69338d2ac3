// The rules of prefixes with their readers and the use of their limits, and advice on where prefixes should live.

import { call } from "./api.js";
import { ask, toast } from "./dialog.js";
import { byId, h, render, table } from "./dom.js";
import { count, printable, toBytes, unescaped } from "./format.js";

const ROWS_MAX = 100;
const ADVICE_SECONDS = 5;
const ADVICE_MAX = 20;

export function showRules({ cluster, policies }) {
  byId("rules-card").hidden = cluster === null && policies.length === 0;
  byId("advise").hidden = cluster === null;
  const rows = policies.slice(0, ROWS_MAX).map((rule) => h("tr", { "data-key": rule.id },
    h("td.name", {}, h("code", {}, rule.name || "all keys")),
    h("td", {}, h("code", {}, rule.policy)),
    h("td.wide", {}, rule.readers.map(readerLine)),
    h("td", {}, h(rule.limits?.full > 0 ? "small.state.warn" : "small", {}, rule.usage)),
    h("td.actions", {}, h("button", { "aria-label": `Change rules of ${rule.name}`, onclick: () => setRules(rule) }, "Change"))));
  const note = rows.length === 0 ? "No prefix has a rule." : rows.length < policies.length && `${rows.length} are shown; PREFIX POLICIES lists all.`;
  render(byId("rules"), rows.length > 0 && table(["Prefix", "Rules", "Readers", "Use", ""], rows), note && h("p.note", {}, note));
}

function readerLine({ region, group, node, age_ms: age }) {
  if (node === null) return h("small.state.warn", {}, `${region}: none for group ${group}`);
  return h("small", {}, `${region}: node ${node}, ${age === null ? "copying" : `${count(age)} ms old`}`);
}

function setRules(rule) {
  const field = (label, name, value) => h("label.field", {}, label, h("input", { name, value, autocapitalize: "off", spellcheck: "false" }));
  ask({
    title: rule ? `Rules of ${rule.name || "all keys"}` : "New rule",
    text: "As in PREFIX SET: WITHIN eu, READERS us ap with or without FRESH, EACH : with or without FOLLOW 60, FEED eu:changes with or without MAXLEN 1000 and VALUES, MAXMEMORY 100mb with or without MAXMEMORY-POLICY allkeys-lru, MAXOPS 5000, STORE disk with or without MAXDISK 10gb. NO in place of the argument removes a rule.",
    fields: [!rule && field("Prefix", "prefix", ""), field("Rules", "rules", rule?.policy)],
    verb: "Set",
    async submit({ prefix, rules }) {
      const words = rules.trim().split(/\s+/).map((word) => unescaped(word.replace(/^"(.+)"$/, "$1")));
      await call("PREFIX", "SET", rule ? atob(rule.id) : toBytes(prefix), ...words);
      toast("The rules are in force");
    },
  });
}

async function advise() {
  const button = byId("advise");
  button.disabled = true;
  render(byId("advice"), h("p.note", {}, `Counting the requests of all nodes for ${ADVICE_SECONDS} seconds…`));
  try {
    const maps = await call("PREFIX", "ADVISE", "SECONDS", ADVICE_SECONDS, "COUNT", ADVICE_MAX);
    const advice = maps.map((pairs) => Object.fromEntries(pairs.flatMap((name, at) => (at % 2 ? [] : [[name, pairs[at + 1]]]))));
    const moves = advice.filter((it) => !it.command).map(adviceRow);
    const gatherings = advice.filter((it) => it.command).map(gatheringRow);
    render(byId("advice"), h("div", {},
      moves.length > 0
        ? table(["Would move", "From", "To", "Requests", "Round trips saved", ""], moves)
        : h("p.note", {}, "No prefix would benefit from moving to another region."),
      gatherings.length > 0 ? table(["Would gather", "Transactions across groups", "Command"], gatherings) : []));
  } catch (error) {
    render(byId("advice"), h("p.note", {}, error.message));
  }
  button.disabled = false;
}

function gatheringRow({ prefix, crossings, command }) {
  return h("tr", {}, h("td.name", {}, h("code", {}, printable(prefix))), h("td", {}, count(crossings)), h("td", {}, h("code", {}, command)));
}

function adviceRow({ prefix, group, to, requests, "saved-round-trips": saved }) {
  const name = printable(prefix);
  const move = () => call("PREFIX", "MOVE", prefix, "GROUP", to).then(() => toast(`Moving ${name} to group ${to}`), (error) => toast(error.message));
  return h("tr", { "data-key": btoa(prefix) },
    h("td.name", {}, h("code", {}, name)),
    [group, to, count(requests), count(saved)].map((cell) => h("td", {}, cell)),
    h("td.actions", {}, h("button", { "aria-label": `Follow advice for ${name}`, onclick: move }, "Move")));
}

byId("create-rule").onclick = () => setRules();
byId("advise").onclick = advise;
