// Drives the console in Chromium. Arguments: the URLs of nodes in the regions eu and us, that of a
// node without a cluster, and a directory for screenshots. The caller obeys the lines "isolate ap"
// and "reconnect ap".

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import path from "node:path";

const [eu, us, single, screenshots] = process.argv.slice(2);
// The package is installed outside the source tree, in the current directory.
const require = createRequire(path.join(process.cwd(), "package.json"));
const { chromium } = require("playwright-core");

const DEADLINE_MS = 90_000;
const MARKUP = "eu:<img src=x>";

const browser = await chromium.launch({
  executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
  // Names in .test lead to this machine, and no other name leads anywhere.
  args: ["--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--no-proxy-server", "--disable-gpu"],
});
const page = await browser.newPage();
page.setDefaultTimeout(DEADLINE_MS);
const errors = [];
page.on("pageerror", (error) => errors.push(error));

const button = (name) => page.getByRole("button", { name, exact: true });
const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const row = (prefix) => `#prefixes tr[data-key="${btoa(prefix)}"]`;
const screenshot = (name) => page.screenshot({ path: `${screenshots}/${name}.png`, fullPage: true });

/** Returns the mean of a picture's green, from 0 to 255. */
const brightness = (png) => page.evaluate(async (base64) => {
  const blob = new Blob([Uint8Array.from(atob(base64), (char) => char.charCodeAt(0))]);
  const canvas = new OffscreenCanvas(1, 1).getContext("2d");
  canvas.drawImage(await createImageBitmap(blob, { resizeWidth: 1, resizeHeight: 1, resizeQuality: "high" }), 0, 0);
  return canvas.getImageData(0, 0, 1, 1).data[1];
}, png.toString("base64"));

async function call(url, ...words) {
  const { result, error } = await (await fetch(url, { method: "POST", body: JSON.stringify(words) })).json();
  assert.equal(error, undefined);
  return result;
}

async function showsTheClusterLive() {
  await page.goto(eu);
  await shows("#health", "Healthy");
  assert.deepEqual(await page.locator(".region h3").allTextContents(), ["eu", "us", "ap"]);
  await shows('#groups tr[data-key="root"]', "lag 0");
  // This node is no member of the group of ap, and the client is another node's.
  const requests = setInterval(() => fetch(`${us}/incr/ap:visits`).then((response) => response.text()), 100);
  await shows(`${row("ap:")} [data-label=Keys]`, /^1/);
  await shows(`${row("ap:")} [data-label="From us"]`, /\d \/ .*100 %/);
  clearInterval(requests);
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    assert.equal((await brightness(await screenshot(colorScheme))) > 128, colorScheme === "light");
  }
}

async function changesPrefixes() {
  await call(eu, "SET", MARKUP, "<b>hello</b>");
  await button("Move eu:").click();
  await page.getByRole("radio", { name: "us" }).check();
  await button("Move").click();
  await shows(`${row("eu:")} [data-label=Home]`, /^us$/);

  await button("New prefix").press("Enter");
  await page.keyboard.type("café:*");
  await page.locator("dialog input[name=prefix]:invalid").waitFor();
  await page.getByLabel("Prefix", { exact: true }).fill("us:");
  await page.getByRole("radio", { name: "ap" }).check();
  await button("Create").click();
  await shows("dialog .alert", "us:");
  await page.getByLabel("Prefix", { exact: true }).fill("café:");
  await page.keyboard.press("Enter");
  await shows(`${row("caf\xc3\xa9:")} [data-label=Home]`, /^ap$/);
  // Reports are a moment old, and a prefix cannot be dropped before its move has settled.
  while ((await call(eu, "PREFIX", "INFO", "café:")).at(-1) !== null) await page.waitForTimeout(50);
  await button("Drop café:").click();
  await button("Drop").click();
  await button("Drop café:").waitFor({ state: "detached" });
}

async function knowsOpenPrefixes() {
  await call(eu, "PREFIX", "CREATE", "cart:", "OPEN");
  for (let key = 0; key < 7; key++) await call(eu, "SADD", `cart:${key}`, "book");
  await shows(`${row("cart:")} [data-label=Home]`, /^opencopies 3/);
  await shows(`${row("cart:")} [data-label=Keys]`, /^7/);
  for (const region of ["eu", "us", "ap"]) await shows(`${row("cart:")} [data-label="From ${region}"] .cost.good`, "/");
  await screenshot("open");
  for (const action of ["Make strong cart:", "Drop cart:"]) {
    await button(action).click();
    await shows("dialog", "will be strong");
    await button("Cancel").click();
  }
}

async function spreadsAndGathers() {
  await button("Spread ap:").click();
  await button("Spread").click();
  await shows("dialog .alert", "at least one group");
  await page.getByRole("checkbox", { name: "ap", exact: true }).check();
  await button("Spread").click();
  await shows(`${row("ap:")} [data-label=Home]`, /^spreadGROUPS ap0–16383: ap, 1 key/);
  await screenshot("spread");
  await button("Gather ap:").click();
  await button("Gather").click();
  await shows(`${row("ap:")} [data-label=Home]`, /^ap$/);
}

async function showsRulesReadersAndAdvice() {
  const rule = `#rules tr[data-key="${btoa("us:")}"]`;
  await change("New rule", { Prefix: "us:", Rules: "READERS mars" }, "Set", () => shows("dialog", "no node is in region 'mars'"));
  await page.getByLabel("Rules", { exact: true }).fill("READERS eu");
  await button("Set").click();
  await shows(`${rule} [data-label=Readers]`, /^eu: node \d, .* ms old$/);
  const requests = setInterval(() => fetch(`${us}/get/ap:visits`).then((response) => response.text()), 20);
  await button("Advise").click();
  await shows(`#advice tr[data-key="${btoa("ap:")}"] [data-label=To]`, /^us$/);
  clearInterval(requests);
  await screenshot("rules");
  await change("Change rules of us:", { Rules: "READERS NO" }, "Set");
  await shows("#rules", "No prefix has a rule");
}

async function browsesKeys() {
  const commands = ["set/eu:%ff/%00%fe", "hset/eu:h/f/hv", "rpush/eu:l/lv", "sadd/eu:s/sv", "zadd/eu:z/1/zv", "xadd/eu:x/*/f/xv"];
  for (const command of commands) assert.ok((await fetch(`${eu}/${command}`)).ok);
  await page.getByRole("link", { name: "eu:", exact: true }).click();
  const values = { [MARKUP]: "<b>hello</b>", "eu:\\xff": "\\x00\\xfe", "eu:l": "lv", "eu:s": "sv", "eu:z": "zv", "eu:x": "f: xv", "eu:h": "hv" };
  for (const [key, value] of Object.entries(values)) {
    await button(key).click();
    await shows("#key-value :is(pre, td)", value);
  }
  await screenshot("keys");
}

/** Returns the reply to a command in a URL, as bytes. */
const raw = async (url) => Buffer.from(await (await fetch(url, { headers: { "Upstash-Response-Format": "resp2" } })).arrayBuffer()).toString("latin1");

/** Opens a dialog, fills in its fields, and confirms it. */
async function change(opener, fields, verb, outcome = () => page.locator("dialog").waitFor({ state: "hidden" })) {
  await button(opener).click();
  for (const [label, text] of Object.entries(fields)) {
    if (label === "Type") await page.locator("dialog select").selectOption(text);
    else await page.locator("dialog").getByLabel(label, { exact: true }).fill(text);
  }
  await page.locator("dialog").getByRole("button", { name: verb, exact: true }).click();
  await outcome();
}

async function editsKeys() {
  // More than fits into a URL, with every byte, and with line ends that a text area would rewrite.
  const binary = Buffer.concat([Buffer.from("\r\n\\x41"), Buffer.from(Array.from({ length: 70_000 }, (_, at) => at % 256))]);
  await fetch(`${eu}/set/eu:%ff?EX=5000`, { method: "POST", body: binary });
  await button("eu:\\xff").click();
  await button("Edit").click();
  await page.getByLabel("Escapes").click();
  await shows("dialog", "cannot be written without escapes");
  await page.locator("dialog textarea").evaluate((area) => (area.value += "é\\x00"));
  await button("Save").click();
  await shows("#key-value dd", "70,009 bytes");
  assert.equal(await raw(`${eu}/get/eu:%ff`), `$70009\r\n${binary.toString("latin1")}\xc3\xa9\0\r\n`);
  await shows("#key-value dd", /^in 8\d min/);
  await change("Expiry", { "Seconds from now": "" }, "Save");
  await shows("#key-value dd", "never");

  await button(MARKUP).click();
  await shows("#key-value pre", "hello");
  await button("Edit").click();
  await page.locator("dialog textarea").fill("mine");
  await call(eu, "SET", MARKUP, "theirs");
  await button("Save").click();
  await shows("dialog .alert", "nothing was written");
  await button("Cancel").click();
  await change("Delete key", {}, "Delete");
  await button(MARKUP).waitFor({ state: "detached" });

  await call(eu, "HEXPIRE", "eu:h", 5000, "FIELDS", 1, "f");
  await call(eu, "RPUSH", "eu:l", "middle", "lv");
  for (const [key, opener, fields, verb, command, expected] of [
    ["eu:h", "Edit f", { Value: "a\\b\n" }, "Save", ["HGETALL"], ["f", "a\\b\n"]],
    ["eu:l", "Remove 2", {}, "Remove", ["LRANGE", 0, -1], ["lv", "middle"]],
    ["eu:l", "Edit 1", { Element: "last" }, "Save", ["LRANGE", 0, -1], ["lv", "last"]],
    ["eu:s", "Remove sv", {}, "Remove", ["EXISTS"], 0],
    ["eu:z", "Edit zv", { Score: "2.5" }, "Save", ["ZSCORE", "zv"], "2.5"],
    ["eu:x", "Add element", { Field: "g", Value: "1" }, "Add", ["XLEN"], 2],
  ]) {
    await button(key).click();
    await shows("#key-value:has(table) h2", key);
    await change(opener, fields, verb);
    assert.deepEqual(await call(eu, command[0], key, ...command.slice(1)), expected);
  }
  assert.ok((await call(eu, "HTTL", "eu:h", "FIELDS", 1, "f"))[0] > 0);

  await change("New key", { Type: "set", Key: "eu:z", Member: "m" }, "Create", () => shows("dialog .alert", "already exists"));
  await screenshot("edit");
  await button("Cancel").click();
  await change("New key", { Type: "hash", Key: "cart:new", Field: MARKUP, Value: "" }, "Create");
  await change(`Edit ${MARKUP}`, { Value: "open" }, "Save");
  assert.deepEqual(await call(eu, "HGETALL", "cart:new"), [MARKUP, "open"]);

  const json = `{"2":1.0,"1":[9007199254740993,{}],"text":${JSON.stringify(MARKUP)}}`;
  await change("New key", { Type: "json", Key: "eu:doc", Value: json }, "Create");
  await shows("#key-value pre", '"2": 1.0');
  await change("Edit", {}, "Save");
  assert.equal(await call(eu, "JSON.GET", "eu:doc"), json);
  await change("Set a path", { Path: "$.more", Value: '"é"' }, "Save");
  await shows("#key-value pre", '"more": "é"');
  await screenshot("document");
  await call(eu, "JSON.SET", "eu:doc", "$.more", 1);
  await change("Edit", {}, "Save", () => shows("dialog .alert", "Another client"));
  await button("Cancel").click();
  await call(eu, "DEL", "eu:doc");
  await call(eu, "BF.ADD", "eu:doc", "x");
  await button("Reload").click();
  await shows("#key-value table", "Capacity");
}

async function runsCommands() {
  await page.getByRole("link", { name: "Commands" }).click();
  const input = page.getByLabel("Command", { exact: true });
  const send = async (line) => {
    await button("Stop").waitFor({ state: "hidden" });
    await input.fill(line);
    await input.press("Enter");
  };
  for (const [line, expected] of [
    [String.raw`rpush eu:c "a b\xff\n" 'it\'s\n' "" k"é" <b>`, "(integer) 5"],
    ["lrange eu:c 0 -1", [String.raw`1) "a b\xff\n"`, String.raw`2) "it's\\n"`, '3) ""', '4) "ké"', '5) "<b>"'].join("\n")],
    ['get "a"b', "(error) Invalid argument(s): a quote is not closed, or no space follows it"],
    ["select 3", "OK"],
    ["multi", "OK"],
    ["incrby eu:c 9007199254740993", "QUEUED"],
    ["get eu:none", "QUEUED"],
    ["exec", "1) (integer) 9007199254740993\n2) (nil)"],
    ["acl setuser nobody >secret", "OK"],
  ]) {
    await send(line);
    assert.equal(await page.locator("#command-output > :last-child > div").textContent(), expected);
  }
  await send("subscribe news");
  await shows("#command-output", "subscribe,news,1");
  await call(eu, "PUBLISH", "news", MARKUP);
  await shows("#command-output", `message,news,${MARKUP}`);
  await input.press("Escape");
  await shows("#command-output", "(stopped)");
  await screenshot("commands");
  // The history outlasts the page, but has no passwords.
  await page.reload();
  for (const key of ["ArrowUp", "ArrowUp", "ArrowUp", "ArrowDown"]) await input.press(key);
  assert.equal(await input.inputValue(), "exec");
}

async function showsTheSlowLogAndLimits() {
  await call(eu, "CONFIG", "SET", "slowlog-log-slower-than", 0, "maxmemory", "1gb");
  await call(eu, "ECHO", MARKUP);
  await call(eu, "CONFIG", "SET", "slowlog-log-slower-than", 60_000_000);
  await page.getByRole("link", { name: "Slow log" }).click();
  await shows("#slowlog code", `ECHO "${MARKUP}"`);
  await screenshot("slowlog");
  await change("Clear log", {}, "Clear");
  await shows("#slowlog", "No command has been slow");
  await page.getByRole("link", { name: "Cluster" }).click();
  await shows('#nodes tr[data-key="1"] [data-label=Memory]', "of 1.0 GiB");
  await shows('#nodes tr[data-key="3"] [data-label=Disk]', /iB free of .*iB/);
  assert.equal(await page.locator("main img").count(), 0);
}

async function placesGroupsByRules() {
  const group = '#groups tr[data-key="safe"]';
  await change("New group", { Name: "safe", "Members in eu": "1", "Preferred leader regions, in order": "eu" }, "Create");
  await shows(`${group} .rule`, "REGIONS eu:1 LEADER eu");
  await button("Pause").click();
  await shows("#alerts", "The planner is paused");
  await change("Rule of group safe", { "Members in us": "1" }, "Save");
  await shows("#plan", "GROUP ADD safe 2");
  await screenshot("plan");
  await button("Resume").click();
  await page.locator(`${group} .member`).nth(1).waitFor();
  await shows("#plan-state", "idle");

  // No other node is in us, so it cannot be emptied.
  await change("Drain node 2", {}, "Drain");
  await shows('#nodes tr[data-key="2"]', "draining");
  await shows("#health", "Degraded");
  assert.ok(await button("Forget node 2").isDisabled());
  await button("Keep node 2").click();
  await button("Drain node 2").waitFor();
  await change("Drop group us", {}, "Drop", () => shows("dialog .alert", "prefix"));
  await button("Cancel").click();
  await change("Drop group safe", {}, "Drop");
  await page.locator(group).waitFor({ state: "detached" });
}

async function tellsALostRegionOnAPhone() {
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize({ width: 375, height: 720 });
  await page.getByRole("link", { name: "Cluster" }).click();
  await shows("#health", "Healthy");
  const started = Date.now();
  console.log("isolate ap");
  await page.waitForFunction(() => document.getElementById("alerts").textContent.includes("Region ap is unreachable"));
  console.log(`The lost region showed after ${Date.now() - started} ms.`);
  await shows(row("ap:"), "unavailable");
  await screenshot("phone");
  const tooWide = (elements) => elements.filter((element) => element.scrollWidth > element.clientWidth).length;
  assert.equal(await page.locator("html, .scroll, .card").evaluateAll(tooWide), 0);
  console.log("reconnect ap");
  await shows("#health", "Healthy");
}

/** Runs in a foreign page, and tries to write in each way that a page has. */
async function tryToWrite(node) {
  const load = (tag, properties, then) => new Promise((done) => {
    const element = document.body.appendChild(Object.assign(document.createElement(tag), properties));
    element.onload = element.onerror = done;
    then?.();
  });
  const form = Object.assign(document.createElement("form"), { method: "POST", action: `${node}/set/form/1`, target: node });
  await Promise.allSettled([
    ...["img", "script", "iframe"].map((tag) => load(tag, { src: `${node}/set/${tag}/1?_token=default:any` })),
    load("iframe", { name: node }, () => document.body.appendChild(form).submit()),
    ...["GET", "HEAD", "POST"].map((method) => fetch(`${node}/set/${method}/1`, { method, mode: "no-cors" })),
    fetch(`${node}/set/bearer/1`, { headers: { Authorization: "Bearer default:any" } }),
    fetch(`${node}/v1/keys/put`, { method: "PUT", body: "1" }),
  ]);
}

async function foreignPagesChangeNothing() {
  const headers = { "Content-Type": "text/html", "Referrer-Policy": "no-referrer" };
  const site = createServer((_, response) => response.writeHead(200, headers).end("<body>")).listen(0, "127.0.0.1").unref();
  await once(site, "listening");
  const origin = `http://page.test:${site.address().port}`;
  const named = (name) => single.replace("127.0.0.1", name);
  await call(single, "CONFIG", "SET", "http-hosts", "db.test");
  await page.goto(origin);
  // Browsers say where a request comes from to 127.0.0.1, but not to a name without TLS.
  for (const node of [single, named("db.test")]) await page.evaluate(tryToWrite, node);
  await page.evaluate((url) => void (location.href = url), `${named("db.test")}/set/link/1`);
  await shows("body", "DENIED");
  // After DNS rebinding, the page and the node have the same origin.
  await page.goto(`${named("page.test")}/healthz`);
  assert.equal(await page.evaluate(async () => (await fetch("/set/rebound/1", { method: "POST" })).status), 403);
  assert.deepEqual(await call(single, "KEYS", "*"), []);

  // The attempts do reach the node: once the origin is listed, those that name it succeed.
  await call(single, "CONFIG", "SET", "http-origins", origin);
  await page.goto(origin);
  await page.evaluate(tryToWrite, named("db.test"));
  assert.equal(await call(single, "EXISTS", "bearer", "put"), 2);
}

async function asksForAPassword() {
  await call(single, "CONFIG", "SET", "requirepass", "sécret");
  await page.goto(single);
  for (const [password, selector, text] of [["wrong", "dialog .alert", "is wrong"], ["sécret", "#health", "Healthy"]]) {
    await page.getByLabel("Password").fill(password);
    await page.keyboard.press("Enter");
    await shows(selector, text);
  }
  await shows(`${row("")} [data-label=Keys]`, /^[1-9]/);
  await button("Sign out").click();
  await shows("#health", "Signed out");
}

try {
  await showsTheClusterLive();
  await changesPrefixes();
  await knowsOpenPrefixes();
  await spreadsAndGathers();
  await showsRulesReadersAndAdvice();
  await browsesKeys();
  await editsKeys();
  await runsCommands();
  await showsTheSlowLogAndLimits();
  await placesGroupsByRules();
  await tellsALostRegionOnAPhone();
  await foreignPagesChangeNothing();
  await asksForAPassword();
  assert.deepEqual(errors, []);
} catch (error) {
  console.error(errors, await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
