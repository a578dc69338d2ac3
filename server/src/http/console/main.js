// Polling, navigation and signing in.

import { showActivity } from "./activity.js";
import { fetchCluster, isSignedIn, signIn, signOut } from "./api.js";
import { showClients } from "./clients.js";
import { showCluster } from "./cluster.js";
import { focusCommandLine } from "./commandline.js";
import { ask } from "./dialog.js";
import { byId, h, render } from "./dom.js";
import { showEvents } from "./events.js";
import { showGroups } from "./groups.js";
import { browse, browsePattern } from "./keys.js";
import { showMemory } from "./memory.js";
import { update } from "./model.js";
import { showNodes } from "./nodes.js";
import { showPlan } from "./plan.js";
import { showPrefixes } from "./prefixes.js";
import { showRules } from "./rules.js";
import { showSlowlog } from "./slowlog.js";
import { showTrends } from "./trends.js";

/** Nodes notice a lost link within a second, so a lost region shows within two. */
const POLL_MS = 500;
const ALERTS_MAX = 3;
const HEALTH = { healthy: ["good", "Healthy"], degraded: ["warn", "Degraded"], outage: ["bad", "Outage"] };
/** The advice on a group without a majority. */
const REMEDY = /^Group .+ needs \d+ of its members/;
const LEVELS = { outage: "bad", warning: "warn", notice: "notice" };
/** What happens when a page is opened, with the rest of its address. */
const PAGES = {
  cluster() {},
  activity: () => [showTrends(), showActivity()],
  keys: (rest = "") => (rest.startsWith("*") ? browsePattern(atob(rest.slice(1))) : browse(atob(rest))),
  memory: showMemory,
  clients: showClients,
  slowlog: showSlowlog,
  events: showEvents,
  commands: focusCommandLine,
};

async function poll() {
  try {
    if (!document.hidden) show(update(await fetchCluster()));
  } catch (error) {
    if (error.status === 401) {
      showHealth("warn", "Signed out", [{ level: "warn", text: "Sign in to use this node." }]);
      signOut();
      showAccount();
      // Further attempts would only fill the ACL log.
      return askForPassword();
    }
    const text = error.status ? error.message : "This node does not answer. The console keeps trying.";
    const level = error.status ? "warn" : "bad";
    showHealth(level, error.status ? "No overview" : "Offline", [{ level, text }]);
    byId("cluster-page").classList.remove("live");
  }
  setTimeout(poll, POLL_MS);
}

function show(model) {
  const problems = model.problems.map(({ severity, text }) => ({ level: LEVELS[severity], text }));
  const advice = (model.advice ?? []).map((text) => ({ level: LEVELS.notice, text }));
  // It must not be folded away behind the many problems that come with it.
  if (REMEDY.test(advice[0]?.text)) problems.splice(ALERTS_MAX - 1, 0, advice.shift());
  showHealth(...HEALTH[model.health], [...problems, ...advice]);
  render(byId("identity"), model.cluster === null ? "Single node" : `${model.cluster}, seen from node ${model.node}`);
  byId("cluster-page").classList.add("live", "loaded");
  showCluster(model);
  showPrefixes(model);
  showRules(model);
  showGroups(model);
  showPlan(model);
  showNodes(model);
}

function showHealth(level, word, alerts) {
  document.title = level === "good" ? "Bailiwick" : `${word} · Bailiwick`;
  render(byId("health"), h(`span.state.pill.${level}`, {}, word));
  const shown = alerts.map(({ level, text }) => h(`p.alert.${level}`, {}, text));
  const more = shown.splice(ALERTS_MAX);
  const open = byId("alerts").querySelector("details")?.open;
  render(byId("alerts"), shown, more.length > 0 && h("details", { open }, h("summary", {}, `${more.length} more`), more));
}

function askForPassword() {
  ask({
    title: "Sign in",
    text: "The console can do what this user can do with redis-cli.",
    fields: [
      h("label.field", {}, "User", h("input", { name: "user", value: "default", autocomplete: "username", autocapitalize: "off" })),
      h("label.field", {}, "Password", h("input", { name: "password", type: "password", autocomplete: "current-password", autofocus: true })),
    ],
    verb: "Sign in",
    async submit({ user, password }) {
      await signIn(user, password);
      location.reload();
    },
  });
}

function showAccount() {
  render(byId("account"), isSignedIn() ? "Sign out" : "Sign in");
  byId("account").onclick = () => {
    if (!isSignedIn()) return askForPassword();
    signOut();
    location.reload();
  };
}

/** Shows the page that the address names. After #keys/ follows a prefix in base64, or a star and a pattern. */
function navigate() {
  const [, name, rest] = location.hash.match(/^#(\w+)(?:\/(.*))?$/) ?? [];
  const page = Object.hasOwn(PAGES, name) ? name : "cluster";
  for (const link of document.querySelectorAll("nav a")) {
    link.setAttribute("aria-current", link.hash === `#${page}` && "page");
    document.querySelector(`${link.hash}-page`).hidden = link.hash !== `#${page}`;
  }
  PAGES[page](rest);
}

addEventListener("hashchange", navigate);
showAccount();
poll();
navigate();
