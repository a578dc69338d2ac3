// The command line. Each request over HTTP starts afresh, so the state of a connection is kept here.

import { chunks, post, readReplies } from "./api.js";
import { completeIn } from "./completion.js";
import { byId, h, render } from "./dom.js";
import { count, printable } from "./format.js";
import { replyLines } from "./resp.js";
import { splitWords } from "./words.js";

const HISTORY_MAX = 200;
/** Maximum number of commands on the screen, and of characters that each of them prints. */
const SHOWN_MAX = 100;
const OUTPUT_MAX = 200_000;
/** Commands that may have a password among their arguments, and so stay out of the history. */
const SECRET = /^(AUTH|HELLO|MIGRATE|ACL SETUSER|CONFIG (CLUSTER )?SET .*(PASS|AUTH|SECRET))/i;
/** Commands that reply without end. */
const STREAM = /^([PS]?SUBSCRIBE|MONITOR)$/;
/** Commands whose reply is a text for people. */
const REPORT = /^(INFO|LOLWUT|CLIENT (INFO|LIST)|CLUSTER (INFO|NODES|STATUS)|GROUP INFO|LATENCY (DOCTOR|GRAPH)|MEMORY (DOCTOR|MALLOC-STATS))( |$)/i;

const [form, output, stop] = ["command-form", "command-output", "command-stop"].map(byId);
const input = form.elements.line;
const showHint = completeIn(input);
const history = JSON.parse(sessionStorage.getItem("history") ?? "[]");
/** The place in the history, and the line that was being typed before it was entered. */
let [place, draft] = [history.length, ""];
const session = { database: "0", isReadonly: false, queued: undefined };
/** Cancels the command that is running. */
let running;

export const focusCommandLine = () => input.focus();

form.onsubmit = async (event) => {
  event.preventDefault();
  const line = input.value;
  if (running || !line.trim()) return;
  input.value = "";
  showHint();
  const print = begin(line);
  running = new AbortController();
  stop.hidden = false;
  try {
    const words = remember(line);
    await execute(words, print);
  } catch (error) {
    print(error.name === "AbortError" ? "(stopped)" : `(error) ${error.message}`, "bad");
  }
  running = undefined;
  stop.hidden = true;
  render(byId("command-prompt"), prompt());
};

stop.onclick = () => running?.abort();

input.onkeydown = (event) => {
  const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
  if (event.key === "Escape") running?.abort();
  if (!step || history[place + Math.min(0, step)] === undefined) return;
  event.preventDefault();
  if (place === history.length) draft = input.value;
  place += step;
  input.value = history[place] ?? draft;
  showHint();
};

const prompt = () => `${session.database === "0" ? "" : `[${session.database}]`}${session.queued ? "(TX)" : ""}>`;

/** Adds a line to the history, even one with a mistake, and returns its words. */
function remember(line) {
  if (line !== history.at(-1) && !SECRET.test(line.replace(/["']/g, "").trim().replace(/\s+/g, " "))) history.push(line);
  history.splice(0, history.length - HISTORY_MAX);
  place = history.length;
  try {
    sessionStorage.setItem("history", JSON.stringify(history));
  } catch {
    // Very long lines do not fit, and are only kept until the page is loaded again.
  }
  return splitWords(line);
}

/** Shows a command, and returns a function that prints a line below it; false if no more fit. */
function begin(line) {
  const entry = h("div", {}, h("b", {}, `${prompt()} ${line}`));
  let room = OUTPUT_MAX;
  output.append(entry);
  while (output.children.length > SHOWN_MAX) output.firstChild.remove();
  const scroll = () => requestAnimationFrame(() => (output.scrollTop = output.scrollHeight));
  scroll();
  return (text, tone) => {
    const shown = text.length > room ? `${text.slice(0, room)}\n(only the first ${count(OUTPUT_MAX)} characters are shown)` : text;
    entry.append(h(`div.${tone ?? ""}`, {}, shown));
    room = Math.max(0, room - text.length - 1);
    scroll();
    return room > 0;
  };
}

async function execute(words, print) {
  const name = words[0].toUpperCase();
  if (name === "CLEAR") return output.replaceChildren();
  if (!session.queued && STREAM.test(name)) return listen(words, print);
  const reply = await replyTo(name, words);
  const isReport = reply.type === "$" && reply.value !== null && REPORT.test(words.slice(0, 2).join(" "));
  let text = "";
  for (const line of isReport ? reply.value.trimEnd().split(/\r?\n/).map(printable) : replyLines(reply)) {
    text += text ? `\n${line}` : line;
    if (text.length > OUTPUT_MAX) break;
  }
  print(text, reply.type === "-" ? "bad" : undefined);
}

async function replyTo(name, words) {
  const { queued } = session;
  const status = (value) => ({ type: "+", value });
  if (name === "MULTI") {
    if (queued) throw new Error("ERR MULTI calls can not be nested");
    session.queued = [];
    return status("OK");
  }
  if (name === "EXEC" || name === "DISCARD") {
    if (!queued) throw new Error(`ERR ${name} without MULTI`);
    session.queued = undefined;
    return name === "EXEC" ? { type: "*", value: queued.length > 0 ? await run("multi-exec", queued) : [] } : status("OK");
  }
  if (queued) {
    queued.push(words);
    return status("QUEUED");
  }
  return (await run("pipeline", [words]))[0];
}

/** Runs commands in the state that earlier ones have set, and notes what they change of it. */
async function run(path, commands) {
  const setup = [];
  if (session.database !== "0") setup.push(["SELECT", session.database]);
  if (session.isReadonly && path === "pipeline") setup.push(["READONLY"]);
  const replies = await readReplies(await post(path, [...setup, ...commands], running.signal));
  const refused = replies.splice(0, setup.length).find(({ type }) => type === "-");
  commands.forEach(([word, argument], at) => {
    const name = replies[at].type === "+" && word.toUpperCase();
    if (name === "SELECT") session.database = argument;
    if (name === "READONLY" || name === "READWRITE") session.isReadonly = name === "READONLY";
  });
  if (refused) throw new Error(`The command ran without the SELECT or READONLY before it: ${printable(refused.value)}`);
  return replies;
}

/** Prints events until the command is stopped, or no more fit. */
async function listen(words, print) {
  let rest = "";
  for await (const chunk of chunks(await post("./", words, running.signal))) {
    const lines = (rest + chunk).split("\n");
    rest = lines.pop();
    const events = lines.filter((line) => line.startsWith("data: ")).map((line) => printable(line.slice("data: ".length)));
    if (events.length > 0 && !print(events.join("\n"))) return;
  }
}
