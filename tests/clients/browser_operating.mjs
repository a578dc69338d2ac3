// Answers an operator's questions with the console in Chromium, on three nodes of which one is down.
// Arguments: the URLs of nodes 1 and 2, the address of node 2 for Redis clients, and a directory for
// screenshots. The caller obeys the lines "kill 3" and "kill 2".

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { connect } from "node:net";
import path from "node:path";

const [first, second, secondAddress, screenshots] = process.argv.slice(2);
// The package is installed outside the source tree, in the current directory.
const require = createRequire(path.join(process.cwd(), "package.json"));
const { chromium } = require("playwright-core");

const DEADLINE_MS = 90_000;
const USERS = 1500;
const KEY = "<img src=x>";
/** Names of clients have no spaces. */
const CLIENT = "<img/src=y>";

const browser = await chromium.launch({
  executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
  args: ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--no-proxy-server", "--disable-gpu"],
});
const page = await browser.newPage();
page.setDefaultTimeout(DEADLINE_MS);
const errors = [];
page.on("pageerror", (error) => errors.push(error));

const button = (name) => page.getByRole("button", { name, exact: true });
const open = (name) => page.getByRole("navigation").getByRole("link", { name }).click();
const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const lacks = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor({ state: "detached" });
const namesTheLostNode = (id) => shows(`#${id} .alert`, /Incomplete.*node 3/);
const mayStop = (node) => `#nodes tr[data-key="${node}"] [data-label="May stop"]`;

/** Checks that no name has become markup, and takes a screenshot. */
async function look(name) {
  assert.equal(await page.locator("main img").count(), 0);
  await page.screenshot({ path: `${screenshots}/${name}.png`, fullPage: true });
}

async function run(url, ...commands) {
  const replies = await (await fetch(`${url}/pipeline`, { method: "POST", body: JSON.stringify(commands) })).json();
  assert.deepEqual(replies.filter(({ error }) => error), []);
  return replies.map(({ result }) => result);
}

/** An application on the node that does not serve the console. */
const [host, port] = secondAddress.split(":");
const application = connect(Number(port), host).on("error", () => {}).resume().unref();
const send = (line) => application.write(`${line}\r\n`);

async function prepare() {
  send(`CLIENT SETNAME ${CLIENT}`);
  await run(first,
    ["MSET", ...Array.from({ length: USERS }, (_, id) => [`user:${id}:cart`, "book"]).flat()],
    ["MSET", "user:", "exact", KEY, "v", "files/a/big", "x".repeat(500_000), "files/a/small", "x", "files/b", "x"],
    ["XADD", "jobs", "1-1", "f", "v"],
    ["XADD", "jobs", "2-1", "f", "v"],
    ["XGROUP", "CREATE", "jobs", KEY, 0],
    ["XREADGROUP", "GROUP", KEY, CLIENT, "COUNT", 1, "STREAMS", "jobs", ">"],
    ["ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@read", "+ping"],
    ["SELECT", 3],
    ["SET", "jobs", "third"]);
}

async function tellsWhoMayStop() {
  await page.goto(first);
  await shows(mayStop(2), "yes");
  console.log("kill 3");
  await shows(mayStop(2), "noneeded by group root");
  await shows("#totals", "Groups with a leader1 / 1");
  // A real move would end before the page could show it.
  await page.route("**/v1/cluster", async (route) => {
    const json = await (await route.fetch()).json();
    json.nodes[0].report.progress = [{ work: `Moving prefix '${KEY}'`, percent: 40, seconds_left: 200 }];
    await route.fulfill({ json });
  });
  await shows("#nodes .move", `Moving prefix '${KEY}'40 %, about 3 min left`);
  await look("nodes");
  await page.unrouteAll({ behavior: "wait" });
}

async function search(text) {
  await page.getByLabel("Prefix or pattern").fill(text);
  await page.keyboard.press("Enter");
}

async function findsKeys() {
  await open("Keys");
  await search("user:");
  await shows("#key-list .note", "so far");
  assert.equal(await page.locator("#key-list li").first().textContent(), "user:");

  await search("");
  await shows("#key-list .note", "so far");
  await page.getByLabel("Tree").check();
  await shows("#key-list li:first-child", /^files\/3 keys, \d+ KiB/);
  await page.getByRole("button", { name: "files/" }).click();
  await page.getByRole("button", { name: /^a\// }).click();
  await shows("#key-list li:nth-child(3)", /^big\d+ KiB/);
  await shows("#key-list li", KEY);

  await page.getByRole("button", { name: "jobs" }).click();
  await shows(".consumers", `Consumer group ${KEY}Consumers1Pending1Not yet delivered1`);
  await shows(".consumers tr", `1-1${CLIENT}1`);
  await look("tree");

  await page.getByLabel("Database").selectOption("3");
  await shows("#key-list .note", /^1 key$/);
  await page.getByLabel("Tree").uncheck();
  await button("jobs").click();
  await shows("#key-value pre", "third");
  await button("Delete key").click();
  await button("Delete").click();
  await shows("#key-list .note", "0 keys");
  assert.deepEqual(await run(first, ["EXISTS", "jobs"]), [1]);
  await page.getByLabel("Database").selectOption("0");
}

async function tellsWhatUsesTheMemory() {
  await open("Memory");
  await shows("#memory-page tbody tr:first-child", "files/a/big");
  await shows("#memory-page tr", /user:\*:cart.*1,500/);
  await shows("#memory-page code", KEY);
  await look("memory");
  await page.getByRole("link", { name: "user:*:cart" }).click();
  await shows("#key-list li:first-child", /^user:\d+:cart$/);
}

async function showsTheSlowLogOfAllNodes() {
  const setThreshold = (micros) => Promise.all([first, second].map((url) => run(url, ["CONFIG", "SET", "slowlog-log-slower-than", micros])));
  await setThreshold(0);
  send(`ECHO "${KEY}"`);
  await once(application, "data");
  await run(second, ["GET", "eu:demo-probe"]);
  await open("Slow log");
  await shows("#slowlog tr", new RegExp(`ECHO "${KEY}".*${CLIENT} via node 2`));
  await setThreshold(10_000);
  await namesTheLostNode("slowlog");
  await lacks("#slowlog tr", /demo-probe|bailiwick-console|\(missing\)/);
  await look("slowlog-of-all");
  await page.getByLabel("Include the console and probes").check();
  for (const text of ["demo-probe", "bailiwick-console"]) await shows("#slowlog tr", text);
}

async function showsEvents() {
  send("AUTH nobody wrong");
  send("CONFIG SET maxmemory-samples 7");
  await open("Events");
  await shows("#events-page tr", /maxmemory-samples.*<img\/src=y>/);
  await shows("#events-page .tag", "login");
  await namesTheLostNode("events-page");
  await look("events");
  await page.getByLabel("Kind").selectOption("login");
  await lacks("#events-page tr", "maxmemory-samples");
  await shows("#events-page .tag", "login");
  await page.getByLabel("Until").fill("2020-01-01T00:00");
  await shows("#events-page", "No event matches");
  await button("Reset").click();
  await shows("#events-page tr", "slowlog-log-slower-than");
  await page.getByLabel("Text", { exact: true }).fill(CLIENT);
  await lacks("#events-page tr", "slowlog-log-slower-than");
  await shows("#events-page tr", "maxmemory-samples");
}

async function completesCommands() {
  await open("Commands");
  const input = page.getByLabel("Command", { exact: true });
  await input.fill("xinf");
  await button("XINFO").waitFor();
  await input.press("Tab");
  await input.pressSequentially("c");
  await shows("#command-hint", "XINFO CONSUMERS key group");
  await input.press("Tab");
  assert.equal(await input.inputValue(), "XINFO CONSUMERS ");
  await input.fill("zrange");
  await shows("#command-hint", "[BYSCORE | BYLEX] [REV] [LIMIT offset count]");
  await look("completion");
}

async function tellsWhatIsBusy() {
  const load = setInterval(() => send(`GET "${KEY}"`), 5).unref();
  await open("Activity");
  await shows('[aria-label="Busiest keys"]', KEY);
  await shows('[aria-label="Busiest clients"]', CLIENT);
  await shows('[aria-label="Commands by total time"]', "GET");
  // A line for each of two nodes in each of four charts.
  await page.locator(".chart polyline").nth(7).waitFor({ state: "attached" });
  for (const id of ["trends", "activity-now"]) await namesTheLostNode(id);
  await look("activity");
  clearInterval(load);
}

async function fitsOnAPhone() {
  const size = page.viewportSize();
  await page.setViewportSize({ width: 375, height: 720 });
  const tooWide = (elements) => elements.filter((element) => element.scrollWidth > element.clientWidth).length;
  for (const name of ["Activity", "Memory", "Events", "Clients"]) {
    await open(name);
    await shows(`#${name.toLowerCase()}-page table`);
    assert.equal(await page.locator("html, .scroll, .card").evaluateAll(tooWide), 0, name);
  }
  await page.setViewportSize(size);
}

async function disconnectsAClientOfAnotherNode() {
  await open("Clients");
  await shows("#clients-page tr", CLIENT);
  await namesTheLostNode("clients-page");
  await lacks("#clients-page tr", /bailiwick-console|\(missing/);
  await look("clients");
  await button(`Disconnect ${CLIENT}`).click();
  await Promise.all([once(application, "close"), button("Disconnect").click()]);
  await lacks("#clients-page tr", CLIENT);
}

async function tellsARestrictedUserWhatIsRefused() {
  await button("Sign in").click();
  await page.locator("dialog").getByLabel("User").fill("reader");
  await page.getByLabel("Password").fill("secret");
  await page.keyboard.press("Enter");
  await button("Sign out").waitFor();
  for (const name of ["Activity", "Memory", "Clients", "Slow log", "Events"]) {
    await open(name);
    await shows(`#${name.replace(" ", "").toLowerCase()}-page .alert`, /may not see this.*NOPERM/);
  }
  await look("refused");
  await open("Keys");
  await search(KEY);
  await button(KEY).click();
  await shows("#key-value pre", "v");
  await page.getByLabel("Database").selectOption("3");
  await shows("#key-list .alert", "'select'");
  await button("Sign out").click();
  await shows("#health", "Degraded");
}

async function explainsALostMajority() {
  await open("Cluster");
  console.log("kill 2");
  await shows("#alerts > .alert", "GROUP RECOVER root");
  await look("majority");
  await open("Events");
  await shows("#events-page .alert", "nodes 2 and 3");
}

try {
  await prepare();
  await tellsWhoMayStop();
  await findsKeys();
  await tellsWhatUsesTheMemory();
  await showsTheSlowLogOfAllNodes();
  await showsEvents();
  await completesCommands();
  await tellsWhatIsBusy();
  await fitsOnAPhone();
  await disconnectsAClientOfAnotherNode();
  await tellsARestrictedUserWhatIsRefused();
  await explainsALostMajority();
  assert.deepEqual(errors, []);
} catch (error) {
  console.error(errors, await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
