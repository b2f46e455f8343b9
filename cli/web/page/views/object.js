// An object that no list has: one of a kind without a view, or one that is gone.

import { use } from "../api.js";
import { commands } from "../commands.js";
import { details } from "../details.js";
import { h } from "../dom.js";
import { findingsAbout } from "../findings.js";
import { manifest } from "../manifest.js";
import { banner, card, empty } from "../parts.js";
import { parameter } from "../route.js";

export function objectView() {
  const [name, namespace = ""] = parameter("key").split("/").reverse();
  return objectPanel(parameter("kind"), namespace, name);
}

/** @param {string} kind @param {string} namespace @param {string} name @param {Child} [close] */
export function objectPanel(kind, namespace = "", name = "", close = null) {
  const title = `${kind} ${namespace && `${namespace}/`}${name}`;
  const hasManifest = use("details", 2, { kind, namespace, name }).data?.hasManifest;
  const { data, failure } = hasManifest ? use("manifest", 5, { kind, namespace, name }) : {};
  const isGone = failure?.cause === "notFound";
  return card(
    name,
    [h("span.muted", {}, kind, namespace && ` in ${namespace}`), close],
    isGone && banner("warn", `${title} was not found. It may have been deleted.`),
    failure?.cause === "forbidden" && banner("warn", "You are not allowed to read this: ", failure.message),
    hasManifest === false &&
      empty("The web UI does not read objects of this kind. It shows only their findings and Events."),
    findingsAbout(title, { maxEffects: 10 }),
    data && [manifest(kind, namespace, name), commands(kind, namespace, name)],
    details(kind, namespace, name),
  );
}
