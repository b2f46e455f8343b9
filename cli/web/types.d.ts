// The JSON of the routes below /api/ (src/api.rs), for the JSDoc types of page/. Times are Unix seconds.

interface Routes {
  cluster: Cluster;
  workloads: { workloads: Workload[]; notices: Notice[] };
  details: Details;
  policy: Matrix;
  placements: { services: { addresses: { address: string; node: string | null; explanation: string }[] }[] };
  findings: {
    areas: { area: string; summary: string; severity?: Finding["severity"] }[];
    /** Only some of each reason. */
    findings: Finding[];
    counts: FindingCount[];
    /** The severity and reason of each object's worst finding. */
    verdicts: Record<string, [Finding["severity"], string] | undefined>;
    /** Whether the API server has answered. */
    answered: boolean;
    namespace: string | null;
    time: number;
  };
  findings_about: Finding[];
  network: { servers: Item[]; network: Item[]; public: PublicPorts; notices: Notice[] };
  inventory: { entrances: Entrance[]; claims: Claim[]; unbound: UnboundVolume[]; notices: Notice[] };
  chain: { findings: Finding[]; chain?: ChainLink[]; nearby?: Finding[] };
  /** Millicores and bytes, by name. */
  node_usage: Record<string, [number, number] | undefined>;
  /** The same by `namespace/name`. */
  pod_usage: Routes["node_usage"];
  /** By node: its own disk under the empty key, and its mounted claims by `namespace/name`. */
  disks: Record<string, Answer<Record<string, Space>>>;
  /** By node and path. */
  local_volumes: Routes["disks"];
  restore_points: { points: RestorePoint[]; gaps: string[] };
  logs: { lines: string[]; hasOlder: boolean };
  manifest: string;
  /** The text behind a placeholder. */
  value: string;
  /** `time` is in Unix microseconds. */
  log_search: {
    lines: { time: number; pod: string; container: string; previous: boolean; text: string }[];
    older: number;
    searched: number;
    gaps: string[];
  };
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
  cause: "unauthenticated" | "forbidden" | "notFound" | "notGet" | "invalid" | "unavailable" | "pending" | "disconnected";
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
  pulse: { answered: string; failure: string | null };
  target: { context: string; kubeconfigs: string[] | null; server: string; version: string; namespace: string };
  nodes: ClusterNode[];
  /** The pairs of nodes in the mesh that are not known to be direct. */
  links: Link[];
  /** The direct pairs whose kind of path is known. */
  paths: DirectPath[];
  vips: Vip[];
  vipEvents: Events;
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
  meshAddresses: string[];
  podNetworks: string[];
  version: string;
  pods: number | null;
  /** Allocatable, like `memory`. */
  millicores: number | null;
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

interface Events {
  newest: ClusterEvent[];
  older: number;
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
  state: "healthy" | "failing" | "waiting" | "idle";
  isListed: boolean;
  wanted: number;
  ready: number;
  isPaused: boolean;
  canRollBack: boolean;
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
  /** `Kind/name` */
  controller: string | null;
  hasEnded: boolean;
  isReplaced: boolean;
  /** The state of its node, if that cannot be asked for logs. */
  silentHost: string | null;
  hasEmptyDir: boolean;
  containers: Container[];
}

interface Container {
  name: string;
  image: string;
  isRunning: boolean;
  hasPrevious: boolean;
  /** The last run that has ended. */
  ended: { exitCode: number; reason: string | null; finished: number | null; isPrevious: boolean; isCrash: boolean } | null;
}

interface Row {
  kind: string;
  namespace: string;
  name: string;
}

interface Entrance extends Row {
  addresses: string[];
  ports: string[];
  type: string | null;
  /** The ready ones, and all. */
  endpoints: [number, number] | null;
  forwardable: number[];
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
  /** In bytes. */
  capacity: number | null;
  volume: string | null;
  /** The node and the path of a `local-path` volume. */
  local: [string, string] | null;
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
  events: Events;
  hasManifest: boolean;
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
  kind: string;
  pod: string | null;
  addresses: string[];
  omittedPorts: number;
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
  log?: FindingLog;
}

interface FindingLog {
  namespace: string;
  pod: string;
  /** Empty if it is the one that has crashed. */
  container: string;
  /** Whether it is the log of the last run that has ended. */
  ended: boolean;
}

interface FindingCount {
  area: string;
  severity: Finding["severity"];
  count: number;
}

interface Space {
  usedBytes?: number | null;
  availableBytes?: number | null;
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
