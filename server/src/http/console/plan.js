// What the cluster does by itself: its plan.

import { call } from "./api.js";
import { toast } from "./dialog.js";
import { byId, h, render, table } from "./dom.js";
import { count } from "./format.js";

const ROWS_MAX = 20;
const TONES = { idle: "good", working: "notice", paused: "warn", halted: "bad", running: "notice", waiting: "warn", unmet: "warn" };

export function showPlan({ cluster, plan }) {
  byId("plan-card").hidden = cluster === null;
  render(byId("plan-state"), plan && h(`span.state.${TONES[plan.state]}`, {}, plan.state));
  const [button, isPaused] = [byId("plan-switch"), plan?.state === "paused"];
  button.hidden = !plan;
  render(button, isPaused ? "Resume" : "Pause");
  button.onclick = () => call("CLUSTER", "PLAN", isPaused ? "RESUME" : "PAUSE").catch((error) => toast(error.message));
  if (!plan) return render(byId("plan"), h("p.note", {}, "The plan is unknown: no leader of the root group has reported one."));
  const all = [...plan.steps, ...plan.unmet.map((unmet) => ({ ...unmet, state: "unmet" })), ...plan.notes.map((note) => ({ ...note, state: "note" }))];
  const rows = all.slice(0, ROWS_MAX).map(({ subject, command, state, reason }) => h("tr", {},
    h("td.name", {}, h("code", {}, command ?? subject)),
    h("td", {}, h(`span.state.${TONES[state] ?? ""}`, {}, state)),
    h("td.wide", {}, reason)));
  const notes = [!isPaused && plan.reason, all.length === 0 && !plan.reason && "There is nothing to do.", rows.length < all.length && `${rows.length} of ${count(all.length)} lines are shown.`];
  render(byId("plan"), rows.length > 0 && table(["Step", "State", "Reason"], rows), notes.filter(Boolean).map((note) => h("p.note", {}, note)));
}
