// Puts the page together: which view is shown, keys that do something, who is signed in, and drawing what has changed.

import * as changes from "./changes.js";
import * as charts from "./charts.js";
import * as findings from "./findings.js";
import * as help from "./help.js";
import * as keys from "./keys.js";
import * as lastHour from "./last-hour.js";
import * as live from "./live.js";
import * as log from "./log.js";
import * as members from "./members.js";
import * as requests from "./requests.js";
import * as resources from "./resources.js";
import * as route from "./route.js";
import * as timeline from "./timeline.js";
import * as usage from "./usage.js";
import { isSignedIn, onRefused, signIn, signOut } from "./api.js";
import { byId } from "./dom.js";
import { headline } from "./headline.js";
import { onChange, state } from "./state.js";

const VIEWS = ["cluster", "keys", "requests", "usage", "learn"];
const OPEN_TO_ALL = ["keys", "learn"];
let views = VIEWS;
let view = null;
let isDrawScheduled = false;

function open(name) {
  const next = views.includes(name) ? name : views[0];
  if (next === view) return;
  view = next;
  for (const one of VIEWS) {
    byId(`view-${one}`).hidden = one !== view;
    const tab = byId(`tab-${one}`);
    tab.setAttribute("aria-selected", String(one === view));
    tab.tabIndex = one === view ? 0 : -1;
  }
  if (view === "requests") requests.open();
  else requests.close();
  if (view === "usage") usage.open();
  else usage.close();
  if (view === "keys") keys.follow(true);
  if (view === "keys" && changes.isAllowed()) changes.load();
  draw();
}

function go(name) {
  if (!views.includes(name)) return;
  route.push(name, name === "keys" ? keys.asked : {});
  open(name);
}

function followUrl() {
  const before = view;
  open(route.current().view);
  if (before === "keys" && view === "keys") keys.follow();
}

function draw() {
  if (!state.look || document.hidden) return;
  const [mood, title, more] = headline();
  byId("headline").dataset.mood = mood;
  // Set only when it changes: what is read aloud should not be repeated twice a second.
  if (byId("headline-text").textContent !== title) byId("headline-text").textContent = title;
  byId("headline-more").textContent = more;
  byId("cluster-name").textContent = `cluster ${state.cluster}`;
  byId("release").textContent = `Almadia ${state.release}, etcd API ${state.etcd}`;
  document.title = `${mood === "well" ? "" : "⚠ "}${title} · Almadia`;
  if (view !== "cluster") return;
  if (byId("connection").dataset.state === "live" && !byId("sign-in").open) {
    findings.refresh();
    lastHour.refresh();
  }
  members.draw();
  log.draw();
  timeline.draw();
  resources.draw();
  charts.draw();
}

// Draws once for all updates that arrive together. A browser that drew each of them could fall further and further behind.
function scheduleDraw() {
  if (isDrawScheduled) return;
  isDrawScheduled = true;
  queueMicrotask(() => {
    isDrawScheduled = false;
    draw();
  });
}

function tabs() {
  // Following this link would replace the view in the URL.
  document.querySelector(".skip").addEventListener("click", (event) => { event.preventDefault(); byId("main").focus(); });
  const list = document.querySelector("[role=tablist]");
  list.addEventListener("click", (event) => { if (event.target.dataset.view) go(event.target.dataset.view); });
  list.addEventListener("keydown", (event) => {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    const next = views[(views.indexOf(view) + step + views.length) % views.length];
    go(next);
    byId(`tab-${next}`).focus();
  });
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || /^(INPUT|TEXTAREA)$/.test(document.activeElement?.tagName) || byId("sign-in").open) return;
    const number = Number(event.key);
    if (number >= 1 && number <= VIEWS.length) go(VIEWS[number - 1]);
    if (event.key === "/") {
      event.preventDefault();
      go("keys");
      byId("finder-prefix").focus();
    }
  });
}

function signing() {
  const dialog = byId("sign-in");
  const out = byId("sign-out");
  out.hidden = !isSignedIn();
  onRefused((why) => {
    if (dialog.open) return;
    byId("sign-in-error").textContent = isSignedIn() ? why : "";
    signOut();
    out.hidden = true;
    keys.forget();
    findings.forget();
    changes.allow(false);
    usage.close();
    dialog.showModal();
  });
  byId("sign-in-form").addEventListener("submit", async (event) => {
    event.preventDefault();
    try {
      await signIn(byId("sign-in-user").value, byId("sign-in-password").value);
      byId("sign-in-password").value = "";
      out.hidden = false;
      dialog.close();
      live.again();
      if (view === "keys") keys.follow(true);
      if (view === "usage") usage.open();
    } catch (error) { byId("sign-in-error").textContent = error.message; }
  });
  out.addEventListener("click", () => { signOut(); out.hidden = true; live.again(); });
}

function tell(how, words) {
  const connection = byId("connection");
  connection.dataset.state = how;
  if (connection.textContent !== words) connection.textContent = words;
  byId("view-cluster").classList.toggle("stale", how !== "live");
  if (how === "lost") return;
  if (changes.allow(how === "live" && !byId("sign-in").open) && view === "keys") changes.load();
  views = how === "limited" ? OPEN_TO_ALL : VIEWS;
  for (const one of VIEWS) byId(`tab-${one}`).hidden = !views.includes(one);
  open(view);
}

help.begin();
tabs();
signing();
keys.begin();
changes.begin((key) => { keys.choose(key); scrollTo(0, 0); });
usage.begin();
timeline.begin();
charts.begin();
onChange(scheduleDraw);
document.addEventListener("visibilitychange", draw);
window.addEventListener("hashchange", followUrl);
followUrl();
live.begin(tell);
