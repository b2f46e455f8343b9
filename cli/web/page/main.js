// The frame of the page: the bar, the choice of the view, and the loop that draws.

import { dropUnused } from "./api.js";
import { h, render } from "./dom.js";
import { clusterAnswer, loading, outage } from "./knowledge.js";
import { banner, empty } from "./parts.js";
import { onRedraw, redraw } from "./redraw.js";
import { currentView, to } from "./route.js";
import { takeSecret } from "./secret.js";
import { closeOnEscape, restoreFocus } from "./selection.js";
import { doctorView } from "./views/doctor.js";
import { meshView } from "./views/mesh.js";
import { networkView } from "./views/network.js";
import { nodesView } from "./views/nodes.js";
import { objectView } from "./views/object.js";
import { policyView } from "./views/policy.js";
import { queryView } from "./views/query.js";
import { searchField, searchView } from "./views/search.js";
import { servicesView } from "./views/services.js";
import { vipsView } from "./views/vips.js";
import { volumesView } from "./views/volumes.js";
import { workloadsView } from "./views/workloads.js";

/** @type {{ name: string, title: string, draw: (cluster: Cluster) => Child }[]} */
const VIEWS = [
  { name: "mesh", title: "Overview", draw: meshView },
  { name: "nodes", title: "Nodes", draw: nodesView },
  { name: "vips", title: "VIPs", draw: vipsView },
  { name: "network", title: "Network", draw: networkView },
  { name: "services", title: "Services", draw: servicesView },
  { name: "workloads", title: "Workloads", draw: workloadsView },
  { name: "volumes", title: "Volumes", draw: volumesView },
  { name: "policy", title: "Policies", draw: policyView },
  { name: "doctor", title: "Doctor", draw: doctorView },
  { name: "query", title: "Query", draw: queryView },
];
/** These have no tab. */
const OTHER_VIEWS = [
  { name: "search", title: "Search", draw: searchView },
  { name: "object", title: "Object", draw: objectView },
];

function switchTheme() {
  const root = document.documentElement;
  const dark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = dark ? "light" : "dark";
  localStorage.setItem("theme", root.dataset.theme);
}

/** @param {Answer<Cluster>} answer @returns {[Tone, string]} */
function liveness({ data, failure }) {
  if (failure) return ["bad", "Disconnected"];
  const has = (/** @type {Notice["state"]} */ wanted) => data?.notices.some(({ state }) => state === wanted);
  if (outage() || has("failed")) return ["bad", "Stale"];
  return !data || has("loading") ? ["idle", "Connecting"] : ["good", "Live"];
}

/** @param {Answer<Cluster>} answer @param {string} current */
function bar(answer, current) {
  const target = answer.data?.target;
  const [tone, state] = liveness(answer);
  const tabs = VIEWS.map(({ name, title }) =>
    h("a", { href: to(name), "aria-current": name === current && "page" }, title),
  );
  const halfDisc = h(
    "svg",
    { viewBox: "0 0 16 16" },
    h("circle", { cx: 8, cy: 8, r: 6.25 }),
    h("path", { d: "M8 2a6 6 0 0 1 0 12z" }),
  );
  return h(
    "header.bar",
    {},
    h("img", { src: "/icon.svg", alt: "", width: 26, height: 26 }),
    h(
      "h1",
      { title: target && `${target.server} ${target.version}` },
      "litek8s",
      target && h("span.context", {}, target.context),
    ),
    h("nav", { "aria-label": "Views" }, tabs),
    searchField(),
    h("span.live", { class: tone, role: "status" }, state),
    h("button.theme", { "aria-label": "Switch between light and dark", onclick: switchTheme }, halfDisc),
  );
}

function page() {
  const answer = clusterAnswer();
  const view = [...VIEWS, ...OTHER_VIEWS].find(({ name }) => name === currentView()) ?? VIEWS[0];
  document.title = [view.title, answer.data?.target.context, "litek8s"].filter(Boolean).join(" · ");
  const content =
    answer.failure?.cause === "unauthenticated"
      ? h(
          "div.locked",
          {},
          h("h2", {}, "This browser is not authorized"),
          empty("Open the full address that litek8s ui printed. It contains a secret that changes with every run."),
        )
      : [
          outage() && banner("bad", answer.data ? outage() : answer.failure?.message),
          answer.data ? view.draw(answer.data) : !answer.failure && loading(),
        ];
  return [
    bar(answer, view.name),
    h("main", { key: view.name, class: outage() && "stale", "data-view": view.name }, content),
  ];
}

const root = /** @type {HTMLElement} */ (document.getElementById("page"));
document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
let drawnView = currentView();
onRedraw(() => {
  takeSecret();
  if (currentView() !== drawnView) scrollTo(0, 0);
  drawnView = currentView();
  render(root, page());
  restoreFocus();
  dropUnused();
});
addEventListener("hashchange", redraw);
addEventListener("keydown", closeOnEscape);
// Ages change without new data.
setInterval(redraw, 1000);
takeSecret();
redraw();
