// The JSON of the routes below /api/ (src/api.rs), for the JSDoc types of page/. Times are Unix seconds.

interface Routes {
  cluster: Cluster;
  workloads: { workloads: Workload[]; notices: Notice[] };
  details: Details;
  policy: Matrix;
  placements: { services: { addresses: { address: string; node: string | null; explanation: string }[] }[] };
  findings: { areas: { area: string; summary: string; severity?: Finding["severity"] }[]; findings: Finding[] };
  network: { servers: Item[]; network: Item[]; unread?: string[]; public: PublicPorts };
  inventory: { entrances: Entrance[]; claims: Claim[]; unbound: UnboundVolume[]; notices: Notice[] };
  chain: { findings: Finding[]; chain?: ChainLink[]; nearby?: Finding[] };
  restore_points: { points: RestorePoint[]; gaps: string[] };
  logs: string;
  manifest: string;
  /** The text behind a placeholder. */
  value: string;
  /** `time` is in Unix microseconds. */
  log_search: { lines: { time: number; source: string; text: string }[]; searched: number; gaps: string[] };
  servers: { servers: Server[] };
  query: { data: { result: { metric: Labels; value: [number, string] }[] } };
  query_range: { data: { result: RangeSeries[] }; warnings?: string[] };
  metric_names: { data: string[] };
}

/** As in `litek8s doctor -o json`. */
interface PublicPorts {
  addresses: { address: string; kind: string; description: string; ports: PublicPort[] }[];
  unread: string[];
}

interface PublicPort {
  port?: string;
  kind: string;
  object: string;
  sourceRanges?: string[];
  note?: string;
}

/** As in `litek8s restore list -o json`. */
interface RestorePoint {
  id: string;
  kind: string;
  node: string;
  time: string | null;
  bytes: number | null;
  expires: string | null;
  damaged: boolean;
  excluded: string[];
  owner: string | null;
  diverged: { from: "standby"; moment: string } | { from: "backup" } | null;
}

interface Failure {
  /** `disconnected` is the page's own: `litek8s ui` did not answer. */
  cause: "unauthenticated" | "forbidden" | "notFound" | "notGet" | "invalid" | "unavailable" | "disconnected";
  message: string;
}

/** Neither is set before the first answer. After a failure that may pass, `data` is the last good answer. */
interface Answer<T> {
  data?: T;
  failure?: Failure;
}

type Labels = Record<string, string>;

interface Notice {
  kind: string;
  state: "loading" | "namespace" | "forbidden" | "absent" | "failed" | "stale" | "unreadable";
  detail?: string | number;
}

interface Cluster {
  target: { context: string; server: string; version: string; namespace: string };
  nodes: ClusterNode[];
  /** The pairs of nodes in the mesh that are not known to be direct. */
  links: Link[];
  /** The direct pairs whose kind of path is known. */
  paths: DirectPath[];
  vips: Vip[];
  vipEvents: ClusterEvent[];
  notices: Notice[];
}

interface ClusterNode {
  name: string;
  ready: boolean;
  /** In words. */
  state: string;
  cordoned: boolean;
  server: boolean;
  inMesh: boolean;
  relay: boolean;
  nat: string;
  natMessage: string;
  addresses: string[];
  podNetworks: string[];
  version: string;
  pods: number | null;
  cores: number | null;
  /** In bytes. */
  memory: number | null;
  evidence: string | null;
}

interface Link {
  a: string;
  b: string;
  state: "direct" | "relayed" | "broken" | "unknown";
  via: string[];
  why: string;
  /** The kind of a direct path, in words. */
  label?: string;
}

interface DirectPath {
  a: string;
  b: string;
  kind: "routed" | "lan" | "udp" | "hairpin" | "tls";
  label: string;
  why: string;
}

interface Vip {
  address: string;
  services: string[];
  network: string;
  node: string;
  reason: string | null;
  since: number | null;
  ready: boolean;
  problem: string | null;
}

interface ClusterEvent {
  time: number;
  warning: boolean;
  reason: string;
  message: string;
  output: string;
  count: number;
  object: string;
}

interface Workload {
  kind: string;
  namespace: string;
  name: string;
  desired: number | null;
  schedule: string | null;
  pods: Pod[];
}

interface Pod {
  name: string;
  node: string | null;
  address: string | null;
  health: "ready" | "waiting" | "failing" | "finished";
  status: string;
  pull: string | null;
  restarts: number;
  created: number | null;
  containers: { name: string; image: string }[];
  crashes: Crash[];
}

interface Crash {
  container: string;
  exitCode: number;
  reason: string | null;
  finished: number | null;
  previous: boolean;
  recovered: boolean;
}

/** An object with its worst finding. */
interface Row {
  kind: string;
  namespace: string;
  name: string;
  severity: Finding["severity"] | null;
  reason: string | null;
}

interface Entrance extends Row {
  addresses: string[];
  ports: string[];
  type: string | null;
  /** The ready ones, and all. */
  endpoints: [number, number] | null;
}

interface UnboundVolume {
  name: string;
  phase: string | null;
  claim: string | null;
  nodes: string[];
}

interface Claim extends Row {
  nodes: string[];
  phase: string | null;
  class: string | null;
  capacity: string | null;
  volume: string | null;
  backup: { state: "complete" | "sameDisk"; time: string } | { state: "none" | "excluded" | "unknown" | "damaged" | "repositoryMissing" | "notCovered" } | null;
  standby: { node: string | null; state: string; moment: string | null; message: string } | null;
}

interface ChainLink {
  neededBy?: string;
  object: string;
  severity?: Finding["severity"];
}

interface Details {
  labels: Labels;
  annotations: Labels;
  events: ClusterEvent[];
  notices: Notice[];
}

interface Matrix {
  endpoints: Endpoint[];
  omitted: number;
  /** By source and destination. */
  verdicts: PortVerdict[][][];
  reasons: string[];
  namespaces: string[];
  policies: number;
  notices: Notice[];
}

interface Endpoint {
  role: "workload" | "dns" | "outside";
  namespace: string;
  name: string;
  pod: string | null;
  addresses: string[];
}

interface PortVerdict {
  port: string;
  egress: SideVerdict;
  ingress: SideVerdict;
}

interface SideVerdict {
  allowed: boolean;
  audited: boolean;
  /** A position in `Matrix.reasons`. */
  reason: number;
}

interface Finding {
  severity: "error" | "warning" | "unchecked";
  area: string;
  object: string;
  reason: string;
  message: string;
  output?: string;
  cure: string;
  effects?: Finding[];
}

interface Item {
  kind: string;
  name: string;
  status: string;
  severity?: Finding["severity"];
  problem?: string;
  owns?: Item[];
}

interface Server {
  name: string;
  role: "leader" | "voter" | "witness" | "learner" | "joining" | "leaving";
  live: boolean;
  raftAddress: string;
  url: string | null;
}

interface RangeSeries {
  metric: Labels;
  values: [number, string][];
}

// The page's own types.

/** The colours of states, as CSS classes. */
type Tone = "good" | "warn" | "bad" | "idle" | "accent";

interface VNode {
  tag: string;
  props: Record<string, any>;
  children: (VNode | string)[];
}

type Child = VNode | string | number | false | null | undefined | Child[];

interface Point {
  x: number;
  y: number;
}
