// Keeps the answers of `litek8s ui` fresh. A view asks with `use` while it is drawn; what no view asks for is dropped,
// and a hidden tab asks for nothing.

import { redraw } from "./redraw.js";
import { fetchWithSecret } from "./secret.js";

/**
 * @typedef {object} Subscription
 * @property {Answer<any>} answer
 * @property {string} text The last body, to skip drawing if nothing has changed.
 * @property {boolean} used Whether it was asked for since the last `dropUnused`.
 * @property {AbortController} abort
 */

/** Longer than `litek8s ui` waits for the cluster. It ends a request over a dead SSH tunnel. */
const TIMEOUT_MS = 45_000;
/** The pause before asking again for an answer that is being computed. */
const PENDING_SECONDS = 0.1;

/** @type {Map<string, Subscription>} */
const subscriptions = new Map();

/**
 * The latest answer of a route.
 * @template {keyof Routes} Route
 * @param {Route} route
 * @param {number} seconds The pause between requests.
 * @param {Record<string, string>} parameters
 * @param {() => Record<string, string>} varying Further parameters, computed for each request.
 * @returns {Answer<Routes[Route]>}
 */
export function use(route, seconds, parameters = {}, varying = () => ({})) {
  const key = keyOf(route, parameters);
  let subscription = subscriptions.get(key);
  if (!subscription) {
    subscription = { answer: {}, text: "", used: true, abort: new AbortController() };
    subscriptions.set(key, subscription);
    poll(subscription, () => `/api/${route}?${new URLSearchParams({ ...parameters, ...varying() })}`, seconds);
  }
  subscription.used = true;
  return subscription.answer;
}

/** @param {keyof Routes} route @param {Record<string, string>} parameters */
function keyOf(route, parameters) {
  return `${route} ${new URLSearchParams(parameters)}`;
}

/** Whether there is such a subscription. @param {keyof Routes} route @param {Record<string, string>} parameters */
export function isUsed(route, parameters) {
  return subscriptions.has(keyOf(route, parameters));
}

/** Ends one subscription. @param {keyof Routes} route @param {Record<string, string>} parameters */
export function drop(route, parameters) {
  const key = keyOf(route, parameters);
  subscriptions.get(key)?.abort.abort();
  subscriptions.delete(key);
}

/** Ends the subscriptions that the last drawing did not use. */
export function dropUnused() {
  for (const [key, subscription] of subscriptions) {
    if (!subscription.used) {
      subscription.abort.abort();
      subscriptions.delete(key);
    }
    subscription.used = false;
  }
}

/** @param {Failure} failure */
export function mayPass({ cause }) {
  return cause === "unavailable" || cause === "disconnected";
}

/** @param {Subscription} subscription @param {() => string} url @param {number} seconds */
async function poll(subscription, url, seconds) {
  while (!subscription.abort.signal.aborted) {
    const { ok, text } = await request(
      url(),
      AbortSignal.any([subscription.abort.signal, AbortSignal.timeout(TIMEOUT_MS)]),
    );
    /** @type {Failure | undefined} */
    const failure = ok ? undefined : JSON.parse(text);
    const isPending = failure?.cause === "pending";
    if (text !== subscription.text) {
      const kept = failure && mayPass(failure) ? subscription.answer.data : undefined;
      subscription.answer = ok ? { data: JSON.parse(text) } : isPending ? {} : { failure, data: kept };
      subscription.text = text;
      redraw();
    }
    const pause = ok ? seconds : isPending ? PENDING_SECONDS : Math.min(seconds, 10);
    await new Promise((resume) => setTimeout(resume, pause * 1000));
    // A hidden tab gets no frames.
    await new Promise(requestAnimationFrame);
  }
}

/** @param {string} url @param {AbortSignal} signal @returns {Promise<{ ok: boolean, text: string }>} `text` is JSON. */
async function request(url, signal) {
  try {
    const response = await fetchWithSecret(url, signal);
    const text = await response.text();
    JSON.parse(text);
    return { ok: response.ok, text };
  } catch {
    const message = "The litek8s ui command has stopped or is not responding";
    return { ok: false, text: JSON.stringify({ cause: "disconnected", message }) };
  }
}
