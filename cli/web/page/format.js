// Numbers, times and names as text.

/** @param {number} count @param {string} noun @param {string} plural */
export function counted(count, noun, plural = `${noun}s`) {
  return `${count.toLocaleString("en")} ${count === 1 ? noun : plural}`;
}

/** Three significant digits, with an SI prefix from a thousand on. @param {number} value @param {string} unit */
export function quantity(value, unit = "") {
  if (!Number.isFinite(value)) return String(value);
  const power = Math.max(0, Math.min(5, Math.floor(Math.log10(Math.abs(Number(value.toPrecision(3)))) / 3)));
  const suffix = ["", "k", "M", "G", "T", "P"][power] + unit;
  return `${Number((value / 1000 ** power).toPrecision(3))}${unit ? " " : ""}${suffix}`;
}

/** In powers of 1024, like `df -h`. @param {number} bytes */
export function size(bytes) {
  const power = Math.max(0, Math.min(5, Math.floor(Math.log2(bytes) / 10)));
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/** Rounded down, like `kubectl top`. @param {number} bytes */
export function mebibytes(bytes) {
  return `${Math.floor(bytes / 2 ** 20)} MiB`;
}

/** The column `Use%` of `df`. @param {Space | undefined} space */
export function usedPercent(space) {
  const percent = Math.ceil(
    (100 * (space?.usedBytes ?? NaN)) / ((space?.usedBytes ?? NaN) + (space?.availableBytes ?? NaN)),
  );
  return Number.isFinite(percent) ? percent : undefined;
}

/** @param {number} milliseconds */
export function roundTrip(milliseconds) {
  return milliseconds < 1 ? "<1 ms" : `${Math.round(milliseconds)} ms`;
}

/** The time since a moment, in its largest unit. @param {number | null} seconds Unix time. */
export function age(seconds) {
  if (!seconds) return "";
  const elapsed = Math.max(0, Date.now() / 1000 - seconds);
  if (elapsed < 120) return `${Math.floor(elapsed)} s`;
  if (elapsed < 7200) return `${Math.floor(elapsed / 60)} min`;
  return elapsed < 172800 ? `${Math.floor(elapsed / 3600)} h` : `${Math.floor(elapsed / 86400)} d`;
}

/** Cuts the middle out, since names tend to differ at their ends. @param {string} text @param {number} length */
export function shortened(text, length) {
  const head = Math.ceil((length - 1) / 2);
  return text.length <= length ? text : `${text.slice(0, head)}…${text.slice(head + 1 - length)}`;
}

/** @type {Record<string, string>} */
const NAT = {
  Open: "no NAT",
  Firewalled: "firewall",
  EndpointIndependent: "cone NAT",
  EndpointDependent: "symmetric NAT",
  UDPBlocked: "UDP blocked",
};

/** Empty while it is not known. @param {ClusterNode} node */
export function nat(node) {
  return NAT[node.nat] ?? "";
}

/** @param {ClusterNode} node */
export function roles(node) {
  return [node.server && "server", node.relay && "relay", node.cordoned && "cordoned"].filter((role) => role !== false);
}

/** Orders names with their numbers by value: node-2 comes before node-10. */
export const byName = new Intl.Collator("en", { numeric: true }).compare;

/** Removes the sequences that set colours on a terminal. @param {string} text */
export function withoutColours(text) {
  return text.replace(/\x1b\[[0-9;]*m/g, "");
}
