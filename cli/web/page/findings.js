// The findings of `litek8s doctor`, for every view that shows some. The page judges nothing itself.

import { use } from "./api.js";
import { h } from "./dom.js";
import { pill, printed, withCode } from "./parts.js";

/** @type {Record<Finding["severity"], Tone>} */
export const SEVERITY_TONES = { error: "bad", warning: "warn", unchecked: "idle" };

export function diagnosis() {
  return use("findings", 3);
}

/** @param {(finding: Finding) => boolean} matches Asked of each finding and of its effects. */
export function findingsWith(matches) {
  const all = diagnosis().data?.findings ?? [];
  return all.filter((one) => one.severity !== "unchecked" && [one, ...(one.effects ?? [])].some(matches));
}

/** The findings about an object, or with an effect on it. @param {string} object Such as `Node a`. */
export function findingsAbout(object) {
  return findingsWith((finding) => finding.object === object);
}

/** @param {Finding[]} findings @param {number} maxEffects */
export function findingList(findings, maxEffects = 2) {
  const effect = (/** @type {Finding} */ { object, message, output }) =>
    h("p.effect", {}, h("strong", {}, object), `: ${message}`, printed(output));
  const item = (/** @type {Finding} */ { severity, object, reason, message, output, cure, effects = [] }) =>
    h(
      "li",
      {},
      h("div.line", {}, pill(SEVERITY_TONES[severity], severity), h("strong", {}, object), h("span.muted", {}, reason)),
      // It may quote a pod, whose words must not look like a command that we suggest.
      h("p", {}, message, printed(output)),
      effects.slice(0, maxEffects).map(effect),
      maxEffects > 0 && effects.length > maxEffects && h("p.effect", {}, `and ${effects.length - maxEffects} more`),
      cure && h("p.cure", {}, withCode(cure)),
    );
  return findings.length > 0 && h("ul.items.findings", {}, findings.map(item));
}
