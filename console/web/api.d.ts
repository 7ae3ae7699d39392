// Made from the OpenAPI document by console/src/openapi/tests.rs.

export interface Acceptance {
  at_unix_ms?: number;
  author?: string;
  id?: string;
  installation?: number;
  names?: string;
  reason?: string;
}

export interface Account {
  has_factor: boolean;
  modules: Array<string>;
  name: string;
  role: string;
  until?: number | null;
}

export interface AdoptOptions {
  accept_differences?: boolean;
  server?: string;
}

export interface Availability {
  damage: string;
  modules: Array<ModuleAvailability>;
}

export interface BackupDetailsView {
  command: Array<string>;
  output: Array<string>;
  pause_replication: boolean;
  status?: BackupView | null;
  timeout_s: number;
}

export interface BackupOptions {
  command?: Array<string>;
  pause_replication?: boolean;
  schedule?: string;
  timeout_s?: number;
}

export interface BackupView {
  due_unix_ms?: number | null;
  failure: string;
  last_success_unix_ms?: number | null;
  running_on: string;
  running_since_unix_ms?: number | null;
  schedule: string;
}

export interface Beat {
  age_ms?: number | null;
  at_unix_ms: number;
  has_majority: boolean;
  headline?: Headline | null;
  tiebreaker?: TiebreakerView | null;
}

export interface Bucket {
  count: number;
  up_to_us: number;
}

export interface Channel {
  ca_pem?: string;
  client_id?: string;
  format?: string;
  from?: string;
  kind?: string;
  language?: string;
  least?: string;
  modules?: Array<string>;
  name?: string;
  oauth?: string;
  refresh_token?: string;
  secret?: string;
  security?: string;
  server?: string;
  tenant?: string;
  to?: string;
  token_url?: string;
  user?: string;
}

export interface ChannelFailure {
  answer: string;
  server: string;
  since_unix_ms: number;
}

export interface ChannelTest {
  answer: string;
  delivered: boolean;
  server: string;
}

export type ChannelView = Channel & {
  failure?: ChannelFailure | null;
  has_secret: boolean;
  waiting: number;
};

export interface Checkers {
  on: boolean;
}

export interface Comparison {
  began_unix_ms: number;
  bytes: number;
  differences: Array<CopyDifference>;
  differences_total: number;
  failure: string;
  files: number;
  took_ms: number;
}

export interface ConfigurationVersion {
  at_unix_ms: number;
  author: string;
  number: number;
  package_hash: string;
  version: number;
}

export interface CopyDifference {
  path: string;
  primary: string;
  secondary: string;
  what: string;
}

export interface CoverageView {
  copied: Array<string>;
  local: Array<string>;
  primary: string;
  replicated: Array<string>;
  standby: string;
  unprotected: Array<FileGroupView>;
}

export interface Credentials {
  code?: string;
  name: string;
  password: string;
}

export interface Directories {
  ldap?: Ldap | null;
  openid?: OpenId | null;
}

export interface DiskView {
  directory: string;
  free_bytes: number;
  used_bytes: number;
}

export interface DivergedFile {
  kept_at_unix_ms: number;
  path: string;
  size: number;
  why: string;
}

export interface DivergedServer {
  answers: boolean;
  copy_is_closed: boolean;
  foreign_bytes?: number | null;
  foreign_files?: number | null;
  pending: number;
  server: string;
  sets: Array<DivergedSet>;
}

export interface DivergedSet {
  bytes_total: number;
  directory: string;
  files: Array<DivergedFile>;
  files_total: number;
  id: number;
  trees: Array<string>;
  why: string;
}

export interface Done {
  command?: string | null;
  epoch: number;
  has_warnings: boolean;
  hash?: string | null;
  lines: Array<string>;
  token?: string | null;
}

export interface Drain {
  undo?: boolean;
}

export interface DrillView {
  at_unix_ms: number;
  has_passed: boolean;
}

export interface Entry {
  link: string;
  name?: string;
  password?: string;
}

export interface Event {
  at_unix_ms: number;
  author: string;
  cause: number;
  epoch: number;
  evidence: string;
  fields: Record<string, string>;
  id: number;
  kind: string;
  line: number;
  module: string;
  text: string;
}

export interface EvidenceView {
  detail: string;
  kind: string;
  state: string;
}

export interface ExplainReply {
  notes: Array<LogLine>;
  now: Array<string>;
  steps: Array<ExplainStep>;
}

export interface ExplainStep {
  at_unix_ms: number;
  author: string;
  because: Array<string>;
  cost: Array<string>;
  entry: number;
  epoch: number;
  event: number;
  service_gap_ms: number;
  what: string;
}

export interface FactorOffer {
  qr: Array<string>;
  secret: string;
  uri: string;
}

export interface FailoverView {
  at_unix_ms: number;
  cause: string;
  from: string;
  to: string;
}

export interface FileGroupView {
  bytes: number;
  files: number;
  is_data: boolean;
  is_partial: boolean;
  option: string;
  path: string;
}

export interface FleetModule {
  name: string;
  primary: string;
}

export interface FleetRow {
  age_ms?: number | null;
  fault?: string | null;
  headline: Array<FleetSentence>;
  modules: Array<FleetModule>;
  name: string;
  sign: string;
  trouble_count: number;
  troubles: Array<FleetSentence>;
  version: string;
}

export interface FleetSentence {
  fields: Record<string, string>;
  kind: string;
  text: string;
}

export interface Force {
  epoch?: number;
  reason?: string;
  server?: string;
}

export interface FromTemplate {
  template: string;
  words?: Record<string, string>;
}

export interface Gone {
  id: string;
  kind: string;
}

export interface Grant {
  modules?: Array<string>;
  role?: string;
}

export interface Graphs {
  from_unix_ms: number;
  mode: string;
  replication: Array<ReplicationPoint>;
  servers: Array<ServerGraph>;
  step_s: number;
  until_unix_ms: number;
}

export interface GroupGrant {
  grant?: Grant | null;
  group?: string;
}

export interface GuestView {
  memory_bytes: number;
  move_percent?: number | null;
  name: string;
  processors: number;
  state: string;
}

export interface Headline {
  module: string;
  sentences: Array<Sentence>;
  sign: string;
}

export interface Hearing {
  age_ms?: number | null;
  lan: number;
  member: string;
}

export interface HistoryReply {
  damage: string;
  events: Array<Event>;
}

export interface Invitation {
  replaces?: string;
  restricted?: boolean | null;
  valid_s?: number | null;
  witness?: boolean;
}

export interface Joining {
  address: string;
  addresses?: Array<string>;
  link: string;
  replaces?: string;
  server?: string;
  token: string;
}

export interface Ldap {
  base_dn?: string;
  bind_dn?: string;
  bind_password?: string;
  ca_pem?: string;
  groups?: Array<GroupGrant>;
  name_attribute?: string;
  url?: string;
}

export interface LeaseOptions {
  accept_pause?: boolean;
  profile: string;
}

export interface LogLine {
  at_unix_ms: number;
  level: string;
  script: string;
  text: string;
}

export interface LoginOptions {
  has_cluster: boolean;
  has_users: boolean;
  openid: boolean;
  page: string;
  server: string;
}

export interface MachineView {
  load_hundredths: number;
  memory_bytes: number;
  memory_used_bytes: number;
  processors: number;
}

export interface MaintenanceOptions {
  duration_s?: number;
  on: boolean;
  reason?: string;
}

export interface MaintenanceView {
  author: string;
  reason: string;
  since_unix_ms: number;
  until_unix_ms?: number | null;
}

export interface MatchOptions {
  files?: Array<string>;
  from?: string;
  host_settings?: boolean;
}

export interface MemberChange {
  addresses?: Array<string>;
  name?: string;
}

export interface MemberView {
  addresses: Array<string>;
  certificate_until_unix_ms?: number | null;
  disks: Array<DiskView>;
  hears: Array<Hearing>;
  id: number;
  is_down: boolean;
  is_drained: boolean;
  is_leader: boolean;
  is_restricted: boolean;
  is_voter: boolean;
  is_witness: boolean;
  lease_ms: number;
  machine?: MachineView | null;
  maintenance?: MaintenanceView | null;
  name: string;
  sign: string;
  silent_since_unix_ms?: number | null;
  version: string;
}

export interface MirrorFigures {
  acknowledge_buckets: Array<Bucket>;
  acknowledge_count: number;
  acknowledge_sum_us: number;
  sent_bytes: number;
  unacknowledged_bytes: number;
  unacknowledged_ms: number;
}

export interface ModuleAvailability {
  down_ms: number;
  module: string;
  periods: Array<ServicePeriod>;
  stopped_ms: number;
  unknown_ms: number;
  up_ms: number;
}

export interface ModuleConnection {
  addresses: Array<string>;
  is_whole_server: boolean;
  password_file?: string | null;
  port?: number | null;
  projects: Array<string>;
  units: Array<string>;
  user?: string | null;
}

export interface ModuleServer {
  buckets?: number | null;
  checkers_off: boolean;
  detail: string;
  figures?: MirrorFigures | null;
  guest?: GuestView | null;
  name: string;
  outdated?: Event | null;
  reintegration?: ReintegrationReply | null;
  reintegration_bytes: number;
  reintegration_done_bytes: number;
  resources: Array<ResourceReply>;
  served_unix_ms?: number | null;
  sign: string;
  state: string;
  takes_clients: boolean;
  unknown_since_unix_ms?: number | null;
  wanted: string;
}

export interface ModuleView {
  addresses: Array<string>;
  backup?: BackupView | null;
  directories: Array<string>;
  epoch: number;
  evidence: Array<EvidenceView>;
  in_sync: Array<string>;
  last_drill?: DrillView | null;
  last_failover?: FailoverView | null;
  last_gap_ms?: number | null;
  last_move?: Event | null;
  maintenance?: MaintenanceView | null;
  mode: string;
  name: string;
  package_hash: string;
  pauses_ms: Array<number>;
  primary: string;
  role_changes: Record<string, number>;
  saved: Array<SavedSetView>;
  servers: Array<ModuleServer>;
  sign: string;
  stopped?: Event | null;
}

export interface NewCluster {
  addresses: Array<string>;
  lease?: string;
  link: string;
  name: string;
  server?: string;
}

export interface NewFactor {
  code: string;
  password: string;
  secret: string;
}

export interface NewPassword {
  code?: string;
  new_password: string;
  password: string;
}

export interface NewSettings {
  files?: Record<string, string | null> | null;
  version?: number;
}

export interface NewTiebreaker {
  accept_split_brain?: boolean;
  endpoint?: string;
  options?: Record<string, string>;
  region?: string;
  router?: string;
  secret_file?: string;
  store?: string;
  switch?: string;
}

export interface NewToken {
  modules?: Array<string>;
  role: string;
  until?: number | null;
}

export interface NewUser {
  modules?: Array<string>;
  password?: string;
  role: string;
}

export interface OpenId {
  ca_pem?: string;
  client_id?: string;
  client_secret?: string;
  fresh_login?: string;
  groups?: Array<GroupGrant>;
  groups_claim?: string;
  issuer?: string;
  scopes?: string;
}

export interface OpenIdAnswer {
  code: string;
  proof: string;
}

export interface OpenIdStart {
  proof: string;
  state: string;
  url: string;
}

export type Outcome = Done | Plan;

export interface Overview {
  age_ms?: number | null;
  answered_by: string;
  at_unix_ms: number;
  cluster: string;
  events: Array<Event>;
  has_majority: boolean;
  headline?: Headline | null;
  members: Array<MemberView>;
  modules: Array<ModuleView>;
  tiebreaker?: TiebreakerView | null;
  troubles: Array<Trouble>;
  version: string;
}

export type PartKind = string;

export interface PathOptions {
  compose?: Array<string>;
  directories?: Array<string>;
  dropped?: Array<string>;
  expect?: string;
  files?: Array<string>;
  local?: Array<string>;
  logins?: boolean;
  test?: string;
  units?: Array<string>;
}

export interface Plan {
  command: string;
  difference: Array<string>;
  epoch: number;
  has_unknown_risk: boolean;
  hash?: string | null;
  notices: Array<string>;
  pause_ms?: number | null;
  plan: Array<string>;
  plan_digest?: string | null;
  risks: Array<string>;
  scripts: Array<string>;
  steps: Array<string>;
}

export interface Problem {
  detail: string;
  fields: Record<string, string>;
  next: string;
  status: number;
  title: string;
  type: string;
}

export interface ProjectView {
  engine: string;
  name: string;
  services: Array<string>;
}

export interface ProtectOptions {
  address?: string;
  compose?: Array<string>;
  directories?: Array<string>;
  expect?: string;
  farm?: boolean;
  files?: Array<string>;
  host_name?: boolean | null;
  local?: Array<string>;
  logins?: boolean | null;
  name?: string;
  no_data?: boolean;
  plan_digest?: string;
  replace_standby?: boolean;
  servers?: Array<string>;
  standby?: string;
  test?: string;
  units?: Array<string>;
  vm?: string;
  whole_server?: boolean;
  without?: Array<string>;
}

export interface QuietOrder {
  modules?: Array<string>;
  until_unix_ms?: number | null;
}

export interface QuietTime {
  author: string;
  modules: Array<string>;
  until_unix_ms: number;
}

export interface ReintegrationReply {
  files_done: number;
  files_total: number;
  from_journals?: boolean | null;
  interruptions: number;
  limited_by: string;
  names_listed: number;
  percent?: number | null;
  phase: string;
  time_left_ms?: number | null;
}

export interface ReplicationPoint {
  at_unix_ms: number;
  bytes_per_s: number;
  operations_per_s: number;
  seconds: number;
  sync_wait_ms?: number | null;
  write_wait_ms?: number | null;
}

export interface ResourceChange {
  at_unix_ms: number;
  by: string;
  value: string;
}

export interface ResourceReply {
  by: string;
  detail: string;
  history: Array<ResourceChange>;
  looked_at_unix_ms: number;
  name: string;
  since_unix_ms: number;
  value: string;
}

export interface RestoreFilesOptions {
  files?: Array<string>;
  server?: string;
  set?: string;
}

export interface SavedFilesView {
  bytes: number;
  count: number;
  files: Array<string>;
  name: string;
  server: string;
}

export interface SavedSetView {
  directory: string;
  server: string;
}

export interface SavedView {
  sets: Array<SavedFilesView>;
  unreachable: Array<string>;
}

export interface Seizure {
  reason?: string;
}

export interface Sentence {
  fields: Record<string, string>;
  kind: string;
  text: string;
}

export interface ServerGraph {
  answers: boolean;
  full_at_unix_ms?: number | null;
  points: Array<ServerPoint>;
  server: string;
}

export interface ServerPoint {
  at_unix_ms: number;
  connections?: number | null;
  free_bytes?: number | null;
  round_trip_ms?: number | null;
}

export interface ServicePeriod {
  cause?: Event | null;
  from_unix_ms: number;
  state: ServiceState;
  until_unix_ms: number;
}

export type ServiceState = string;

export interface ServiceView {
  description: string;
  ports: Array<number>;
  unit: string;
}

export interface ServicesView {
  guests: Array<GuestView>;
  projects: Array<ProjectView>;
  server: string;
  services: Array<ServiceView>;
}

export interface Session {
  changes_off: boolean;
  changes_until: number;
  fresh_until: number;
  grants: Array<Grant>;
  has_factor: boolean;
  is_local: boolean;
  name: string;
  rights: Record<string, Array<string>>;
  role: string;
  ticket?: string | null;
  until: number;
}

export interface Settings {
  files: Record<string, string>;
  hash: string;
  other_files: Array<string>;
  versions: Array<ConfigurationVersion>;
}

export interface SupportFile {
  bytes: number;
  download?: string | null;
  files: Array<SupportPart>;
  missing: Array<string>;
  name: string;
  plan: Array<string>;
}

export interface SupportOrder {
  hide_names?: boolean;
}

export interface SupportPart {
  kind: PartKind;
  module: string;
  path: string;
  server: string;
}

export interface Target {
  all?: boolean;
  server?: string;
}

export interface TemplateView {
  about: string;
  mode: string;
  name: string;
  preparation: string;
  words: Array<WordView>;
}

export interface TiebreakerServer {
  detail: string;
  is_healthy: boolean;
  is_ready: boolean;
  server: string;
}

export interface TiebreakerView {
  holder?: string | null;
  is_ready: boolean;
  kind: string;
  name: string;
  risk?: string | null;
  servers: Array<TiebreakerServer>;
}

export interface Trouble {
  accept_command: string;
  accepted: Acceptance | null;
  cause: string;
  id: string;
  is_open: boolean;
  kind: string;
  member: string;
  module: string;
  next_command: string;
  since_unix_ms: number;
  weight: string;
  what: Sentence | null;
}

export interface Verifications {
  last?: Comparison | null;
  running?: Comparison | null;
}

export interface VerifiedCopies {
  after_repair?: Comparison | null;
  found?: Comparison | null;
  plan: Array<string>;
  primary: string;
  secondary: string;
}

export interface VerifyCopies {
  repair?: boolean;
}

export interface WordView {
  default: string;
  example: string;
  meaning: string;
  name: string;
}
