// The six figures at the top of the overview. A tile is green only if all that it counts is known and current.

import { use } from "../api.js";
import { h } from "../dom.js";
import { countFindings, diagnosis } from "../findings.js";
import { counted } from "../format.js";
import { missing, outage } from "../knowledge.js";
import { countOf } from "../mesh/pairs.js";
import { to } from "../route.js";

/**
 * @typedef {object} Figure
 * @property {Tone} [tone]
 * @property {Child} [figure]
 * @property {(string | number | false | undefined)[]} notes
 * @property {Notice[]} [gaps] Of the kinds that it counts.
 */

/** @param {Cluster} cluster @param {Link[]} pairs */
export function tiles(cluster, pairs) {
  return h(
    "div.tiles",
    {},
    tile("doctor", "Doctor", doctor()),
    tile("workloads", "Workloads", workloads()),
    tile("nodes", "Nodes", nodes(cluster)),
    tile("mesh", "Mesh", mesh(cluster, pairs)),
    tile("vips", "VIPs", vips(cluster)),
    tile("nodes", "Servers", servers()),
  );
}

/** @param {string} view @param {string} title @param {Figure} content */
function tile(view, title, { tone = "idle", figure, notes, gaps = [] }) {
  const namespace = gaps.find(({ state }) => state === "namespace")?.detail;
  const isStale = Boolean(outage()) || gaps.some(({ state }) => state === "stale");
  const isPartial = gaps.some(({ state }) => !["namespace", "stale", "absent"].includes(state));
  const limits = figure === undefined ? [] : [isPartial && "incomplete", isStale && "last known"];
  return h(
    "a.tile",
    {
      key: title,
      class: tone === "good" && (isStale || isPartial) ? "idle" : tone,
      href: to(view),
      "data-tile": title,
    },
    h("span.title", {}, title, namespace && h("span.detail", {}, ` in ${namespace}`)),
    h("strong", {}, figure ?? "–"),
    h("span.note", { class: notes[0] === "Loading…" && "pending" }, [...notes, ...limits].filter(Boolean).join(", ")),
  );
}

/** @param {number} part @param {number} whole */
function share(part, whole) {
  return [part.toLocaleString("en"), h("small", {}, ` / ${whole.toLocaleString("en")}`)];
}

/** @param {Notice[]} notices @param {string} kind */
function only(notices, kind) {
  return notices.filter((notice) => notice.kind === kind);
}

/** @param {Failure | undefined} failure @returns {Figure} */
function whyNot(failure) {
  const word = { forbidden: "Forbidden", notFound: "not litek8s servers" }[String(failure?.cause)];
  return { notes: [failure ? (word ?? "no answer") : "Loading…"] };
}

/** @param {Cluster} cluster @returns {Figure} */
function nodes({ nodes: all, notices }) {
  if (!all.length) return { notes: [missing(notices, "Node") ?? "none"] };
  const ready = all.filter((node) => node.ready).length;
  const pods =
    all[0].pods !== null &&
    counted(
      all.reduce((sum, node) => sum + (node.pods ?? 0), 0),
      "pod",
    );
  const tone = ready === all.length ? "good" : "bad";
  return { tone, figure: share(ready, all.length), notes: ["ready", pods], gaps: only(notices, "Node") };
}

/** @param {Cluster} cluster @param {Link[]} pairs @returns {Figure} */
function mesh({ notices }, pairs) {
  if (!pairs.length) return { notes: [missing(notices, "Node") ?? "no pairs"] };
  const [direct, relayed, broken, unknown] = /** @type {const} */ (["direct", "relayed", "broken", "unknown"]).map(
    (state) => countOf(pairs, state),
  );
  return {
    tone: broken ? "bad" : relayed ? "warn" : unknown ? "idle" : "good",
    figure: share(direct, pairs.length),
    notes: ["direct", relayed && `${relayed} relayed`, broken && `${broken} broken`, unknown && `${unknown} unknown`],
    gaps: only(notices, "Node"),
  };
}

/** @param {Cluster} cluster @returns {Figure} */
function vips({ vips: all, notices }) {
  const count = countFindings(({ area, severity }) => area === "vips" && severity !== "unchecked");
  const [found, gaps] = [count > 0 && counted(count, "finding"), only(notices, "VipAddress")];
  if (!all.length)
    return { tone: found ? "warn" : "idle", notes: [missing(notices, "VipAddress") ?? (found || "none")], gaps };
  const ready = all.filter((vip) => vip.ready).length;
  const notes = found ? ["ready", found] : [`ready on ${counted(new Set(all.map((vip) => vip.node)).size, "node")}`];
  return { tone: ready === all.length && !found ? "good" : "warn", figure: share(ready, all.length), notes, gaps };
}

/** @returns {Figure} */
function servers() {
  const { data, failure } = use("servers", 2);
  if (failure || !data) return whyNot(failure);
  const live = data.servers.filter((server) => server.live).length;
  const leader = data.servers.find((server) => server.role === "leader" && server.live);
  const tone = !leader ? "bad" : live === data.servers.length ? "good" : "warn";
  return {
    tone,
    figure: share(live, data.servers.length),
    notes: ["live", leader ? `${leader.name} leads` : "no leader"],
  };
}

/** @returns {Figure} */
function workloads() {
  const { data, failure } = use("workloads", 3);
  if (!data || data.notices.some(({ state }) => state === "loading")) return whyNot(failure);
  const { workloads: all, notices: gaps } = data;
  if (!all.length || missing(gaps, "Pod")) return { notes: [missing(gaps, "Pod") ?? "none"], gaps };
  const [failing, waiting] = ["failing", "waiting"].map((wanted) => all.filter(({ state }) => state === wanted).length);
  if (!failing && !waiting) {
    return {
      tone: "good",
      figure: all.length.toLocaleString("en"),
      notes: [outage() ? "in total" : "none is failing"],
      gaps,
    };
  }
  const notes = ["healthy", failing && `${failing} failing`, waiting && `${waiting} not ready`];
  return { tone: "warn", figure: share(all.length - failing - waiting, all.length), notes, gaps };
}

/** @returns {Figure} */
function doctor() {
  const { data, failure } = diagnosis();
  if (failure || !data) return whyNot(failure);
  const [errors, warnings, unchecked] = ["error", "warning", "unchecked"].map((wanted) =>
    countFindings(({ severity }) => severity === wanted),
  );
  const noun = (errors ? "error" : warnings ? "warning" : "finding") + ((errors || warnings) === 1 ? "" : "s");
  return {
    tone: errors ? "bad" : warnings ? "warn" : unchecked ? "idle" : "good",
    figure: errors || warnings,
    notes: [noun, errors && warnings && counted(warnings, "warning"), unchecked && `${unchecked} unchecked`],
    gaps: data.namespace ? [{ kind: "Pod", state: "namespace", detail: data.namespace }] : [],
  };
}
