// Says how much the page knows: what is loading, forbidden, out of date or cut by a limit.

import { mayPass, use } from "./api.js";
import { h } from "./dom.js";
import { age } from "./format.js";
import { banner, empty } from "./parts.js";
import { parameter } from "./route.js";

export function clusterAnswer() {
  return use("cluster", 1);
}

/** Why the page is out of date; empty while it is current. */
export function outage() {
  const { data, failure } = clusterAnswer();
  if (failure) return `${failure.message}. This is the last known state.`;
  if (data?.pulse.failure) {
    const since = age(Date.parse(data.pulse.answered) / 1000);
    return `The API server has not answered for ${since} (${data.pulse.failure}). This is the last known state.`;
  }
  const stale = data?.notices.find(({ state }) => state === "stale");
  return stale ? `Failed to watch the cluster (${stale.detail}). This is the last known state.` : "";
}

/** In place of a value. @param {string} word @param {string} [why] */
export function unknown(word, why) {
  return h("span.unknown", { class: word.endsWith("…") && "pending", title: why }, word);
}

/** In place of a value that an answer lacks. @param {Answer<unknown>} answer */
export function unmeasured({ data, failure }) {
  if (!failure || failure.cause === "pending")
    return unknown(data ? "not measured" : outage() ? "unavailable" : "loading…");
  const words = /** @type {Labels} */ ({ forbidden: "not allowed", notFound: "not measured" });
  return unknown(words[failure.cause] ?? "unavailable", failure.message);
}

/** In place of a value that needs all objects of a kind; false if they are known. @param {Notice[]} all @param {string} kind */
export function incomplete(all, kind) {
  const state = all.find((notice) => notice.kind === kind)?.state ?? "absent";
  const words = {
    loading: "loading…",
    namespace: "not allowed",
    forbidden: "not allowed",
    failed: "unavailable",
    unreadable: "unknown",
  };
  return state !== "absent" && state !== "stale" && unknown(words[state]);
}

/**
 * Draws an answer, or says why there is none.
 * @template T
 * @param {Answer<T>} answer
 * @param {(data: T) => Child} draw
 * @param {{ absent?: string, waiting?: Child }} texts `absent` is what it means that the cluster does not have the route.
 */
export function when({ data, failure }, draw, { absent, waiting = loading() } = {}) {
  if (failure?.cause === "notFound" && absent) return empty(absent);
  const problem = () => {
    if (!failure) return data === undefined && waiting;
    if (failure.cause === "forbidden") return banner("warn", "You are not allowed to read this: ", failure.message);
    if (mayPass(failure) && outage()) return data === undefined && empty("Unavailable");
    return banner("bad", failure.message, data !== undefined && "; this is the last known state.");
  };
  return h("div.answer", { class: failure && "stale" }, problem(), data !== undefined && draw(data));
}

export function loading() {
  return h("p.empty.loading", {}, "Loading…");
}

/** @type {Record<Notice["state"], (kinds: string, detail: Notice["detail"]) => Child>} */
const NOTICES = {
  loading: (kinds) => h("p.empty.loading", {}, `Loading ${kinds}…`),
  namespace: (kinds, name) => banner("idle", `You are allowed to list ${kinds} only in namespace ${name}.`),
  forbidden: (kinds) => banner("warn", `You are not allowed to list ${kinds}, so some information is missing here.`),
  absent: (kinds) => banner("idle", `This cluster does not have the kind ${kinds}.`),
  failed: (kinds, error) => banner("bad", `Failed to list ${kinds}: ${error}`),
  stale: (kinds, error) =>
    !outage() && banner("bad", `Failed to watch ${kinds}; this is the last known state. ${error}`),
  unreadable: (kinds, count) =>
    banner("warn", `Failed to read ${count} of the objects of ${kinds}; they are left out.`),
};

/** One line for all kinds with the same problem. @param {Notice[]} all @param {string[]} [kinds] Only these. */
export function notices(all, kinds) {
  const own = all.filter(({ kind }) => kinds?.includes(kind) ?? true);
  const groups = Map.groupBy(own, ({ kind, state }) => (state === "unreadable" ? kind : state));
  const line = (/** @type {Notice[]} */ group) =>
    NOTICES[group[0].state]([...new Set(group.map(({ kind }) => kind))].join(", "), group[0].detail);
  return h("div.notices", { role: "status" }, [...groups.values()].map(line));
}

/** Why nothing can be said about a kind; undefined if something can. @param {Notice[]} all @param {string} kind */
export function missing(all, kind) {
  const state = all.find((notice) => notice.kind === kind)?.state;
  return (
    state &&
    { loading: "Loading…", forbidden: "Forbidden", absent: "Not installed", failed: "Unavailable" }[String(state)]
  );
}

/** In place of an empty list of a kind. @param {Notice[]} all @param {string} kind @param {Child} text */
export function none(all, kind, text) {
  const notice = all.find((one) => one.kind === kind);
  if (notice?.state === "loading") return loading();
  if (notice?.state === "unreadable") return empty("None that could be read.");
  return empty(missing(all, kind) ?? (notice?.state === "namespace" ? `None in namespace ${notice.detail}.` : text));
}

/** The same for a list that has a filter. @param {Notice[]} all @param {string} kind @param {Child} text */
export function noneFiltered(all, kind, text, isFiltered = Boolean(parameter("filter"))) {
  return isFiltered && !missing(all, kind) ? empty("Nothing matches the filter.") : none(all, kind, text);
}

/** Below a list that a limit has cut. @param {number} omitted @param {string} advice */
export function cut(omitted, advice = "") {
  const text = `${omitted.toLocaleString("en")} more ${omitted === 1 ? "is" : "are"} not shown. ${advice}`;
  return omitted > 0 && h("p.empty.cut", {}, text.trim());
}
