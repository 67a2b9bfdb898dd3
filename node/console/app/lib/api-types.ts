//! The server's responses. Generated: import a name of its OpenAPI description, and run
//! CONCLAVE=target/debug/conclave python3 node/tests/manual/reference.py --write
/* oxlint-disable max-lines */

import type { Json } from "./json.ts";

export type AcceptedInvitation = {
  creation_time: string;
  expire_time: string;
  first_passcode: string;
  id: string;
  invited_by: string;
  login_path: string;
  name: string;
  projects: string[];
  reset: boolean;
  role: string;
  state: string;
  teams?: string[];
};

export type AclPolicy = {
  allow_slashes_in_identity_templates: boolean;
  allow_wildcards_in_identity_templates: boolean;
  cas_required: boolean;
  expiration?: string;
  modified?: string;
  name: string;
  policy: string;
  version: number;
};

export type ActivityEntry = {
  action: string;
  by: string | null;
  environment: string | null;
  keys?: ChangedFields;
  kind: string;
  name: string;
  path?: string;
  renamed?: RenamedField;
  role?: string;
  settings?: string[];
  shared_with?: string;
  time: string;
  version?: number;
  via?: string;
};

export type AlertWebhookResponse = {
  ca_cert: string;
  console_url?: string;
  url: string;
};

export type Alerts = {
  alerts: ListedAlert[];
};

export type Answer = {
  auth?: Auth | null;
  lease_duration?: number;
  lease_id?: string;
  renewable?: boolean;
  request_id?: string;
  warnings?: string[] | null;
  wrap_info?: WrapInfo | null;
};

export type ApproleAuthRoleSetting = {
  bind_secret_id?: boolean;
  bound_cidr_list?: string[] | null;
  local_secret_ids?: boolean;
  period?: number;
  policies?: string[];
  role_id?: string;
  secret_id_bound_cidrs?: string[] | null;
  secret_id_num_uses?: number;
  secret_id_ttl?: number;
  token_bound_cidrs?: string[] | null;
  token_max_ttl?: number;
  token_num_uses?: number;
  token_period?: number;
  token_policies?: string[];
  token_ttl?: number;
};

export type ApprovalDetails = {
  actions?: string[];
  approvers?: string[];
  can_approve: boolean;
  can_cancel: boolean;
  can_refuse: boolean;
  cannot_approve: string | null;
  changes?: ChangeRow[];
  comment: string;
  creation_time: string;
  decided_by: string | null;
  decision_time: string | null;
  emergency: boolean;
  end_comment: string;
  end_time: string | null;
  ended_by: string | null;
  environment: string;
  expire_time: string | null;
  id: string;
  is_mine: boolean;
  kind: string;
  project: string;
  reads?: RecordedRead[];
  reason: string;
  requester: string;
  requester_id: string;
  secrets: string[];
  share?: RequestedShare;
  shared?: string[];
  stale: boolean;
  state: string;
  sync?: string;
  ttl: number | null;
};

export type ApprovalList = {
  requests: ApprovalRow[];
  truncated: boolean;
};

export type ApprovalRow = {
  actions?: string[];
  can_approve: boolean;
  can_cancel: boolean;
  can_refuse: boolean;
  cannot_approve: string | null;
  comment: string;
  creation_time: string;
  decided_by: string | null;
  decision_time: string | null;
  emergency: boolean;
  end_comment: string;
  end_time: string | null;
  ended_by: string | null;
  environment: string;
  expire_time: string | null;
  id: string;
  is_mine: boolean;
  kind: string;
  project: string;
  reason: string;
  requester: string;
  requester_id: string;
  secrets: string[];
  share?: RequestedShare;
  stale: boolean;
  state: string;
  sync?: string;
  ttl: number | null;
};

export type AuditDevice = {
  description: string;
  local: boolean;
  options: Record<string, string>;
  path: string;
  type: string;
};

export type AuditQueryResponse = {
  by_known: boolean | null;
  entity_ids: string[];
  former_paths: string[];
  lacking: LackingNode[];
  next?: string;
  nodes: SearchedNode[];
  replica_paths: string[];
  requests?: AuditRequestRow[];
  summary?: AuditSummaryRow[];
  truncated: boolean;
};

export type AuditRequestRow = {
  accessor?: string | null;
  accessor_hash: string | null;
  advice?: string;
  effect?: string;
  entity_id: string | null;
  from: string;
  node: string | null;
  operation: string;
  owner: string | null;
  path: string;
  request_id: string;
  result: string;
  time: string;
  version: number | null;
  who: string;
};

export type AuditSummaryRow = {
  accessor?: string | null;
  accessor_hash: string | null;
  advice?: string;
  count: number;
  effect?: string;
  entity_id: string | null;
  first: string;
  last: string;
  owner: string | null;
  path: string;
  version: number | null;
  who: string;
};

export type Auth = {
  accessor: string;
  client_token: string;
  entity_id: string;
  identity_policies?: string[];
  lease_duration: number;
  metadata: Record<string, string> | null;
  mfa_requirement: MfaRequirement | null;
  num_uses: number;
  orphan: boolean;
  policies: string[] | null;
  renewable: boolean;
  token_policies?: string[];
  token_type: string;
};

export type AutopilotServer = {
  address: string;
  healthy: boolean;
  id: string;
  last_contact: string | null;
  last_index: number;
  last_term: number;
  name: string;
  node_status: string;
  node_type: string;
  redundancy_zone?: string;
  sealed: boolean | null;
  status: string;
  version: string;
};

export type AutopilotState = {
  failure_tolerance: number;
  healthy: boolean;
  leader: string | null;
  non_voters: string[];
  redundancy_zones?: Record<string, AutopilotZone>;
  servers: Record<string, AutopilotServer>;
  voters: string[];
};

export type AutopilotZone = {
  servers: string[];
  voters: string[];
};

export type BackupFile = {
  name: string;
  nodes: string[];
  schedule: string | null;
  size: number | null;
  time: string;
  url: string | null;
};

export type BackupFiles = {
  backups: BackupFile[];
  next: string | null;
  total: number;
  unanswered: string[];
};

export type BackupSchedule = {
  aws_s3_bucket?: string;
  aws_s3_ca_certificate?: string;
  aws_s3_disable_tls?: boolean;
  aws_s3_enable_kms?: boolean;
  aws_s3_endpoint?: string;
  aws_s3_force_path_style?: boolean;
  aws_s3_kms_key?: string;
  aws_s3_region?: string;
  aws_s3_server_side_encryption?: boolean;
  file_prefix: string;
  interval: number;
  local_max_space?: number;
  path_prefix: string;
  retain: number;
  storage_type: string;
};

export type BackupScheduleStatus = {
  age: number;
  consecutive_errors: number;
  failing_since: string;
  last_rotation_error: string;
  last_snapshot_end: string;
  last_snapshot_error: string;
  last_snapshot_error_node: string;
  last_snapshot_index: number;
  last_snapshot_node: string;
  last_snapshot_size: number;
  last_snapshot_start: string;
  last_snapshot_url: string;
  next_snapshot_start: string;
  snapshot_node: string;
  snapshot_start: string;
  snapshot_url: string;
};

export type ChangeHarm = {
  kind: string;
  text: string;
};

export type ChangeResult = {
  changes: ChangeRow[];
  discarded?: KeyChange[];
  environments?: EnvironmentChange[];
  harms?: ChangeHarm[];
  lockouts?: string[];
  needs_approval: boolean;
  outcome: string;
  overtaken?: KeyChange[];
  readings?: PlannedReading[];
  refusals?: string[];
  request: ApprovalDetails | null;
  updated?: string[];
  values?: Record<string, Record<string, Json>>;
};

export type ChangeRow = {
  action: string;
  added: string[];
  base_deleted?: boolean;
  base_version: number;
  changed: string[];
  compared: boolean;
  conflicts?: string[];
  data_path: string;
  expanded?: string[];
  former_names?: Record<string, string>;
  from: string | null;
  from_version: number | null;
  guarded?: Record<string, Destination>;
  path: string;
  promoted_references?: PromotedReference[];
  references: boolean;
  removed: string[];
  rotation?: string;
  secret: string;
  stale: boolean;
  unexpanded?: string[];
  unguarded_targets: string[];
  version: number | null;
  warnings: string[];
  written_version: number | null;
};

export type ChangedFields = {
  added: string[];
  changed: string[];
  removed: string[];
};

export type CitedRule = {
  capabilities?: string[];
  comment?: string;
  line?: number;
  path?: string;
  policy: string;
  statement?: number;
};

export type ClusterMember = {
  api_addr: string;
  cluster_addr: string;
  dead_since: string | null;
  heavy_callers: string[];
  id: string;
  lag_entries: number | null;
  lag_ms: number | null;
  pending: string | null;
  raft_id: number;
  reasons: NodeProblem[];
  role: string;
  round_trip_ms: Record<string, number>;
  sealed: boolean | null;
  serving: boolean | null;
  status: string;
  suffrage: string;
  sync_ms: number | null;
  warnings: NodeProblem[];
  zone: string;
};

export type ClusterMembers = {
  members: ClusterMember[];
  zones: Zone[];
};

export type ComparedSecret = {
  path: string;
  version: number | null;
  written_by: string | null;
  written_time?: string;
};

export type CredentialMaker = {
  accessor: string | null;
  entity_id: string;
  name: string;
};

export type CredentialSummary = {
  description: string;
  expire_time: string | null;
  holder: string;
  id: string;
  issue_time: string | null;
  maker: CredentialMaker | null;
  mount: string;
  revoked: boolean;
  type: string;
};

export type CredentialTally = {
  counts: Record<string, number>;
  credentials: CredentialSummary[];
  total: number;
};

export type CredentialsDynamicUser = {
  client_certificate?: string;
  password?: string;
  private_key?: string;
  private_key_type?: string;
  rsa_private_key?: string;
  username: string;
};

export type DatabaseCredentialConfig = {
  ca_cert?: string;
  common_name_template?: string;
  format?: string;
  key_bits?: number;
  key_type?: string;
  password_policy?: string;
  signature_bits?: number;
};

export type DatabaseRoleResponse = {
  creation_statements: string[];
  credential_config?: DatabaseCredentialConfig;
  credential_type: string;
  db_name: string;
  default_ttl: number;
  max_ttl: number;
  renew_statements: string[];
  revocation_statements: string[];
  rollback_statements: string[];
};

export type DatabaseStaticAccount = {
  client_certificate?: string;
  last_vault_rotation?: string;
  password?: string;
  private_key?: string;
  private_key_type?: string;
  rotation_period?: number;
  rotation_schedule?: string;
  rotation_window?: number;
  rsa_private_key?: string;
  ttl: number;
  username: string;
  version?: number;
};

export type DatabaseStaticRoleResponse = {
  alternate_username?: string;
  confirmed_by_consumers?: boolean;
  consumers?: Record<string, number>;
  credential_config?: DatabaseCredentialConfig;
  credential_type: string;
  db_name: string;
  failure?: string;
  failures?: number;
  grace_period?: number;
  last_vault_rotation?: string;
  next_rotation: string;
  password_failure?: string;
  paused?: boolean;
  rotation_period?: number;
  rotation_schedule?: string;
  rotation_statements: string[];
  rotation_window?: number;
  rotations: string[];
  skip_import_rotation?: boolean;
  username: string;
  verification_period?: number;
  verify_password?: boolean;
  version?: number;
};

export type Destination = {
  allow?: string[];
  deny?: string[];
  headers: string[];
  hosts: string[];
  preset?: string;
};

export type DoctorFinding = {
  code: string;
  commands: string[];
  nodes: string[];
  problem: string;
  remedy: string;
};

export type DoctorReport = {
  findings?: DoctorFinding[];
  notes?: string[];
};

export type EnvironmentChange = {
  changes: ChangeRow[];
  environment: string;
  needs_approval: boolean;
  outcome: string;
  request: ApprovalDetails | null;
};

export type ExplainedGrant = {
  capabilities: string[];
  path: string;
  rules: ExplainedRule[];
};

export type ExplainedRule = {
  capabilities: string[];
  comment?: string;
  line?: number;
  path: string;
  policy: string;
  statement?: number;
};

export type Explanation = {
  actions?: string[];
  allowed: boolean;
  decided_by?: ExplainedGrant;
  needed: string[];
  outranked?: ExplainedGrant[];
  path?: string;
  principal?: PrincipalName;
  reason: string;
  statements?: ExplainedRule[];
  without_value?: ExplainedRule[];
  would_allow?: string;
};

export type Exposure = {
  advice: string | null;
  keys?: string[];
  path: string;
  reads: ExposureReads | null;
  reason: string;
};

export type ExposureReads = {
  last: string;
  moved_to: string[] | null;
  versions: number[];
};

export type FailingResponse = {
  failing: FailingWork[];
  passwords: number;
  revocations: number;
  rotations: number;
};

export type FailingWork = {
  error?: string;
  path: string;
  since: string | null;
  work: string;
};

export type Failure = {
  errors?: string[] | null;
};

export type FieldChange = {
  field: string;
  from: Json;
  to: Json;
};

export type FoundLease = {
  error: string | null;
  expire_time: string | null;
  holder: string;
  issue_time: string;
  lease_id: string;
  renewable: boolean;
  revoking: boolean;
  username: string | null;
};

export type FoundLeases = {
  leases: FoundLease[];
  next: string | null;
  total: number;
};

export type GroupAlias = {
  canonical_id?: string;
  creation_time?: string;
  id?: string;
  last_update_time?: string;
  merged_from_canonical_ids?: string[] | null;
  metadata?: Record<string, string> | null;
  mount_accessor?: string;
  mount_path?: string;
  mount_type?: string;
  name?: string;
};

export type GroupResponse = {
  alias: GroupAlias;
  creation_time: string;
  id: string;
  last_update_time: string;
  member_entity_ids: string[] | null;
  member_group_ids: string[] | null;
  metadata: Record<string, string> | null;
  modify_index: number;
  name: string;
  namespace_id: string;
  parent_group_ids: string[] | null;
  policies: string[] | null;
  type: string;
};

export type GuardedKey = {
  allow?: string[];
  deny?: string[];
  headers: string[];
  hosts: string[];
  key: string;
  last_used_time?: string;
  owner?: string;
  owner_key?: string;
  placeholder?: string;
  preset?: string;
  set_time: string;
  use_path?: string;
};

export type HaltedRestart = {
  environment: string;
  replicas: number;
  service: string;
};

export type HaltedRestarts = {
  halted: HaltedRestart[];
};

export type HistoryDiff = {
  changes: FieldChange[];
  from: number;
  path: string;
  to: number;
};

export type HistoryRollback = {
  changes: FieldChange[];
  dry_run: boolean;
  path: string;
  replaces: number;
  type: string;
  version: number;
};

export type HoldBacklog = {
  more: boolean;
  revocations: number;
  rotations: number;
};

export type HoldResponse = {
  held: boolean;
  mounts?: string[];
  promoted?: boolean;
  reason?: string;
  scope?: string;
  since?: string;
  waiting?: HoldBacklog;
};

export type HoldStatus = {
  promoted?: boolean;
  scope: string;
  since: string;
};

export type IdentityAliasSummary = {
  id: string;
  mount_accessor: string;
  mount_path: string;
  mount_type: string;
  name: string;
};

export type IdentityListedEntity = {
  aliases?: IdentityAliasSummary[];
  name: string;
};

export type IdentityListedGroup = {
  alias?: IdentityAliasSummary;
  name: string;
  num_member_entities: number;
  num_parent_groups: number;
};

export type InitResult = {
  keys: string[];
  keys_base64: string[];
  recovery_keys?: string[];
  recovery_keys_base64?: string[];
  root_token: string;
};

export type InvitationLink = {
  code: string;
  creation_time: string;
  expire_time: string;
  id: string;
  invited_by: string;
  link: string;
  name: string;
  projects: string[];
  reset: boolean;
  role: string;
  state: string;
  teams?: string[];
};

export type InvitationSummary = {
  creation_time: string;
  expire_time: string;
  id: string;
  invited_by: string;
  name: string;
  projects: string[];
  reset: boolean;
  role: string;
  state: string;
  teams?: string[];
};

export type KeyChange = {
  by: string | null;
  current_version: number;
  key: string;
  path: string;
  time: string | null;
  version: number | null;
};

export type KeyFilePlace = {
  environment: string | null;
  fitting: string[];
  problem: string | null;
};

export type KeyFilePlaces = {
  files: KeyFilePlace[];
};

export type KeyFileText = {
  text: string;
};

export type KeyFileValues = {
  references: boolean;
  values: Record<string, Json>;
};

export type KeyRotation = {
  failure: string | null;
  failure_count: number;
  grace_period: number;
  host: string;
  key: string;
  last_rotation: string | null;
  next_rotation: string | null;
  path: string;
  previous_ends: string | null;
  rotation_count: number;
  rotation_period: number;
  rotator: string;
  set_up_by: string;
  state: string;
  unrevoked_since: string | null;
  waits_for: string[];
};

export type KeyRotationList = {
  rotations: KeyRotation[];
};

export type Keys = {
  keys: string[];
};

export type KnownKeys = {
  deleted?: boolean;
  keys: string[];
  reason: string;
  settings: string[];
};

export type KvPastRotation = {
  error?: string;
  time: string | null;
  version?: number;
};

export type KvRotationStatus = {
  ca_cert?: string;
  confirmed_by_consumers?: boolean;
  consumers?: Record<string, number>;
  failure?: string;
  failures?: number;
  field?: string;
  grace_period?: number;
  mount?: string;
  next_rotation: string | null;
  password_field?: string;
  password_policy?: string;
  paused?: boolean;
  previous_ends?: string | null;
  rotation_period?: number;
  rotation_schedule?: string;
  rotation_window?: number;
  rotations: KvPastRotation[];
  rotator: string;
  rotator_name?: string;
  static_role?: string;
  step?: string | null;
  url?: string;
  username_field?: string;
};

export type KvSubkeys = {
  empty?: string[];
  inherited?: string[];
  metadata: SecretVersion;
  parent?: string;
  references?: string[];
  subkeys: Record<string, Json> | null;
  targets?: Record<string, string[]>;
};

export type LackingNode = {
  name: string;
  reason: string;
};

export type LeaderStatus = {
  commands?: string[];
  ha_enabled: boolean;
  is_self: boolean;
  leader_address?: string;
  leader_cluster_address?: string;
  performance_standby: boolean;
  performance_standby_last_remote_wal: number;
  raft_applied_index: number;
  raft_committed_index: number;
  reasons?: NodeProblem[];
  serving: boolean;
};

export type ListKvV2DetailedMetadataByPathResponse = Answer & {
  data?:
    | {
        key_info: Record<string, SecretMetadata>;
        keys: string[];
      }
    | {
        key_info?: Record<string, SecretMetadata>;
        keys?: string[];
      }
    | null;
};

export type ListedAlert = {
  accessor: string;
  count: number;
  display_name: string;
  entity_id: string;
  first_time: string;
  id: string;
  last_time: string;
  networks: string[];
  paths: string[];
  request_id: string;
  rule: string;
  summary: string;
};

export type ListedMember = {
  disabled: boolean;
  entity_id: string;
  granted_by: string | null;
  name: string;
  role: string;
  sponsors: string[];
  via: string | null;
};

export type MatchingToken = {
  accessor: string;
  child: boolean;
  display_name: string;
  entity_id: string;
  expire_time: string | null;
  holder: string;
  issue_time: string;
  policies: string[];
  suspended: boolean;
};

export type MatchingTokens = {
  next: string | null;
  tokens: MatchingToken[];
  total: number;
};

export type Membership = {
  group: string | null;
  project: string;
  role: string;
  team: string | null;
};

export type Memberships = {
  entity_id: string;
  name: string;
  projects: Membership[];
  teams: string[];
};

export type MfaChoice = {
  id: string;
  name: string;
  type: string;
  uses_passcode: boolean;
};

export type MfaConstraint = {
  any: MfaChoice[];
};

export type MfaRequirement = {
  mfa_constraints: Record<string, MfaConstraint>;
  mfa_request_id: string;
};

export type MountConfig = {
  allowed_response_headers?: string[];
  audit_non_hmac_request_keys?: string[];
  audit_non_hmac_response_keys?: string[];
  default_lease_ttl: number;
  force_no_cache: boolean;
  listing_visibility?: string;
  max_lease_ttl: number;
  passthrough_request_headers?: string[];
  token_type?: string;
  user_lockout_config?: UserLockout;
};

export type MountInfo = {
  accessor: string;
  config: MountConfig;
  deprecation_status?: string;
  description: string;
  external_entropy_access: boolean;
  local: boolean;
  options: Record<string, string> | null;
  plugin_version: string;
  running_plugin_version: string;
  running_sha256: string;
  seal_wrap: boolean;
  type: string;
  uuid: string;
};

export type NarrowToken = {
  access: string;
  accessor: string;
  display_name: string;
  environment: string;
  expire_time: string;
  issue_time: string;
  project: string;
};

export type NarrowTokens = {
  tokens: NarrowToken[];
};

export type NewJoinToken = {
  api_addr: string | null;
  ca_sha256: string;
  expire_time: string;
  replaces: string | null;
  token: string;
  ttl: number;
};

export type NewSecretId = {
  secret_id: string;
  secret_id_accessor: string;
  secret_id_num_uses: number;
  secret_id_ttl: number;
};

export type NodeProblem = {
  code: string;
  message: string;
};

export type ObjectAuthorship = {
  by: string | null;
  entity_id: string | null;
  operation: string;
  time: string | null;
};

export type ObjectHistory = {
  current_version: number | null;
  deleted: ObjectAuthorship | null;
  path: string;
  type: string;
  versions: ObjectVersion[];
};

export type ObjectVersion = {
  by: string | null;
  changed: string[];
  data?: Json;
  entity_id: string | null;
  last_version: number;
  operation: string;
  time: string | null;
  version: number;
};

export type OffboardReport = {
  blocked_by?: string | null;
  blocked_logins: string[];
  could_read: string[];
  could_read_other: SharedSecret[];
  created: CredentialTally;
  dry_run: boolean;
  entity_deleted: boolean;
  entity_id: string | null;
  entity_name: string | null;
  held: CredentialTally;
  keys?: Record<string, KnownKeys>;
  knows?: Record<string, string>;
  merged_entity_ids: string[];
  more_tokens: boolean;
  moved?: Record<string, string[]>;
  next: string | null;
  offboarded_time?: string;
  renamed?: Record<string, string>;
  revoke_created: boolean;
  to_rotate?: Exposure[];
  tokens: number;
  total: number;
  users: PrincipalName[];
  without_maker: Record<string, number> | null;
};

export type OidcAuthUrl = {
  auth_url: string;
  poll_interval?: string;
  state?: string;
  user_code?: string | null;
};

export type OpenInvitation = {
  creation_time: string;
  expire_time: string;
  id: string;
  invited_by: string;
  name: string;
  projects: string[];
  reset: boolean;
  role: string;
  state: string;
  teams?: string[];
  totp: TotpOffer;
};

export type OutgoingShare = {
  environment: string;
  path: string;
};

export type PersonEntity = {
  created: boolean;
  id: string;
  name: string;
};

export type PkiExpiring = {
  certificates: PkiExpiringCertificate[];
  issuers: PkiExpiringIssuer[];
  next: string | null;
  roles: PkiFailingRole[];
  total: number;
};

export type PkiExpiringCertificate = {
  alt_names: string[];
  common_name: string;
  is_ca: boolean;
  not_after: string;
  role: string;
  serial_number: string;
};

export type PkiExpiringIssuer = {
  common_name: string;
  issuer_id: string;
  issuer_name: string;
  not_after: string;
  replaced_at: string | null;
};

export type PkiFailingRole = {
  fails_from: string;
  issuer_id: string;
  name: string;
  reason: string;
};

export type PkiFoundCertificate = {
  alt_names: string[];
  common_name: string;
  is_ca: boolean;
  not_after: string;
  not_before: string;
  requested_by: string;
  revocation_time: string | null;
  role: string;
  serial_number: string;
  state: string;
};

export type PkiFoundCertificates = {
  certificates: PkiFoundCertificate[];
  next: string | null;
  total: number;
};

export type PkiLeaf = {
  ca_chain?: string[];
  certificate: string;
  expiration: number;
  issuing_ca: string;
  not_before: number;
  private_key?: string;
  private_key_type?: string;
  serial_number: string;
};

export type PlannedReading = {
  empty: string[];
  expanded: string[];
  keys: string[];
  path: string;
  readable: boolean;
};

export type PolicyDryRun = {
  holders: number;
  next: string | null;
  principals: PrincipalChanges[];
  total: number;
};

export type PrincipalAccess = {
  conditions: boolean;
  denied: boolean;
  holder?: string;
  kind: string;
  may: string[];
  may_if_template_fits: string[];
  mount?: string;
  name: string;
  rules: CitedRule[];
};

export type PrincipalChanges = {
  changes: RightsChange[];
  holder?: string;
  kind: string;
  mount?: string;
  name: string;
};

export type PrincipalName = {
  holder?: string;
  kind: string;
  mount?: string;
  name: string;
};

export type PrincipalReach = {
  disabled: boolean;
  groups?: string[];
  holder?: string;
  kind: string;
  mount?: string;
  name: string;
  paths: ReachedPath[];
  policies: string[];
  templates: CitedRule[];
};

export type ProjectActivity = {
  entries: ActivityEntry[];
  next: string | null;
};

export type ProjectDetails = {
  creation_time: string;
  description: string;
  drift: string[];
  emergency: string | null;
  environments: ProjectEnvironment[];
  former_names: string[];
  groups: ProjectGroup[];
  member_count: number;
  members: ListedMember[];
  mount: string;
  name: string;
  role: string | null;
  service_count: number;
  services: ProjectService[];
  shared_with: OutgoingShare[];
  teams: ProjectTeam[];
};

export type ProjectEnvironment = {
  approve_changes: boolean;
  former_names: string[];
  name: string;
  preview: ProjectPreview | null;
  production: boolean;
  shared: string[];
};

export type ProjectGroup = {
  mount: string;
  name: string;
  role: string;
};

export type ProjectList = {
  can_create: boolean;
  key_info: Record<string, ProjectSummary>;
  keys: string[];
};

export type ProjectMember = {
  disabled: boolean;
  entity_id: string;
  name: string;
  role: string;
  sponsors: string[];
  via: string | null;
};

export type ProjectPreview = {
  created_by: string;
  expire_time: string;
  parent: string;
};

export type ProjectService = {
  all_secrets?: boolean;
  bound: Record<string, string>;
  created_by: string;
  creation_time: string;
  environment: string;
  login_path: string | null;
  method: string;
  name: string;
  role: string;
  write: boolean;
};

export type ProjectSummary = {
  creation_time: string;
  description: string;
  emergency: string | null;
  environments: ProjectEnvironment[];
  former_names: string[];
  member_count: number;
  mount: string;
  name: string;
  role: string | null;
  service_count: number;
};

export type ProjectTeam = {
  name: string;
  role: string;
};

export type PromotedReference = {
  from: string;
  key: string;
  to: string;
};

export type ProposedShare = {
  id: string;
  outcome: string;
};

export type ProposedValues = {
  values: Record<string, Record<string, Json>>;
};

export type PublicMount = {
  description?: string;
  options?: Record<string, string> | null;
  type: string;
};

export type ReachReport = {
  next?: string | null;
  other_secrets?: SharedSecret[];
  principals: PrincipalReach[];
  secrets?: string[];
  total?: number;
};

export type ReachedPath = {
  capabilities: string[];
  conditions: boolean;
  path: string | null;
  rules: CitedRule[];
};

export type ReadSysAuditResponse = Answer & {
  data?: Record<string, AuditDevice> | null;
};

export type ReadSysInternalUiMountsResponse = Answer & {
  data?: {
    auth: Record<string, MountInfo | PublicMount>;
    secret: Record<string, MountInfo | PublicMount>;
  } | null;
};

export type ReadSysInvitationsResponse = Answer & {
  data?: {
    invitations: InvitationSummary[];
  } | null;
};

export type RecordedRead = {
  copied_to?: string[];
  keys?: string[];
  path: string;
  time: string;
  version: number | null;
  via: string;
};

export type Referrer = {
  path: string;
  target: string;
};

export type RenamedField = {
  from: string;
  to: string;
};

export type RequestedShare = {
  path: string;
  remove: boolean;
  warning?: string | null;
};

export type ResetLink = {
  code: string;
  creation_time: string;
  expire_time: string;
  id: string;
  invited_by: string;
  link: string;
  name: string;
  projects: string[];
  reset: boolean;
  role: string;
  state: string;
  still_valid: Record<string, number>;
  teams?: string[];
};

export type ResolvedEnvironment = {
  default_secret: string;
  deleted?: Record<string, number>;
  digest?: string;
  duplicates?: string[];
  environment: string;
  hidden?: number;
  mount: string;
  narrowed: boolean;
  needs_approval?: boolean;
  notice?: string;
  project: string;
  reported_versions?: Record<string, number>;
  secrets: ResolvedSecret[];
  watched_paths?: string[];
};

export type ResolvedSecret = {
  empty?: string[];
  encrypted?: boolean;
  guarded?: GuardedKey[];
  inherited?: string[];
  keys: string[];
  labels?: Record<string, string>;
  leaked?: string[];
  name: string;
  parent?: string;
  path: string;
  problem?: string;
  references?: string[];
  targets?: Record<string, string[]>;
  templates?: Record<string, string[]>;
  values?: Record<string, Json>;
  version: number;
};

export type RestoredPart = {
  dry_run: boolean;
  harms?: ChangeHarm[];
  mount: boolean;
  objects: number;
  path: string;
  paths: string[];
  secrets: number;
  stay_ended: Record<string, number>;
  to: string;
  unchanged: number;
  versions: number;
};

export type ResultantAcl = {
  exact_paths?: Record<string, ResultantRule>;
  glob_paths?: Record<string, ResultantRule>;
  root: boolean;
};

export type ResultantRule = {
  allowed_parameters?: Record<string, Json[]>;
  capabilities: string[];
  denied_parameters?: Record<string, Json[]>;
  max_wrapping_ttl?: number;
  min_wrapping_ttl?: number;
  pagination_limit?: number;
  required_parameters?: string[];
  subscribe_event_types?: string[];
};

export type ReviewAssignedPolicies = {
  assignments: ReviewPolicyAssignment[];
  next: string | null;
  total: number;
};

export type ReviewPolicyAssignment = {
  path: string;
  policies: string[];
};

export type RightsChange = {
  conditions_change: boolean;
  except: string[];
  gains: string[];
  loses: string[];
  path: string;
};

export type SealStatus = {
  cluster_id?: string;
  cluster_name?: string;
  commands?: string[];
  hold?: HoldStatus;
  initialized: boolean;
  migration: boolean;
  n: number;
  nonce: string;
  progress: number;
  reasons?: NodeProblem[];
  recovery_seal: boolean;
  recovery_seal_type?: string;
  sealed: boolean;
  serving: boolean;
  static_key?: string;
  storage_type: string;
  t: number;
  type: string;
  version: string;
  warnings?: string[];
};

export type SearchedNode = {
  bytes: number;
  files: number;
  from: string | null;
  name: string;
  to: string;
};

export type SecretDifference = {
  added?: string[];
  changed?: string[];
  forms?: string[];
  from: ComparedSecret | null;
  name?: string;
  no_access?: boolean[];
  removed?: string[];
  renamed?: RenamedField;
  same?: boolean;
  to: ComparedSecret | null;
  unchanged?: string[];
  unchanged_long?: string[];
  unexpanded?: boolean;
};

export type SecretMatch = {
  custom_metadata: Record<string, string>;
  deleted: boolean;
  fields: string[];
  in_name: boolean;
  path: string;
};

export type SecretMetadata = {
  cas_required: boolean;
  created_time: string;
  current_metadata_version: number;
  current_version: number;
  custom_metadata: Record<string, string> | null;
  delete_version_after: string;
  deleted_time?: string;
  has_resource_policy?: boolean;
  kept_labels?: Record<string, string>;
  max_versions: number;
  metadata_cas_required: boolean;
  oldest_version: number;
  removal_time?: string;
  replica_of?: Record<string, string | null>;
  replicas?: Record<string, string | null>;
  resource_policy_only_allows?: boolean;
  updated_time: string;
  versions: Record<string, VersionMetadata>;
};

export type SecretReferences = {
  harms: string[] | null;
  hidden: number;
  next: string | null;
  referrers: Referrer[];
  refers_to: string[];
  total: number;
};

export type SecretUsage = {
  deleted: boolean;
  last_read_hour: string | null;
  path: string;
  version: number | null;
  written_by: string | null;
  written_time: string | null;
};

export type SecretVersion = {
  created_time: string;
  custom_metadata: Record<string, string> | null;
  deletion_time: string;
  destroyed: boolean;
  guarded?: GuardedKey[];
  references?: boolean;
  targets?: Record<string, number>;
  version: number;
};

export type ServiceCredential = {
  created_by: string | null;
  creation_time: string;
  id: string;
  last_used_time: string | null;
  state: string;
  token_count: number;
  tokens_expire_time: string | null;
};

export type ServiceCredentials = {
  credentials: ServiceCredential[];
};

export type ServiceInstruction = {
  text: string;
  title: string;
  tool: string;
};

export type ServiceSetup = {
  all_secrets?: boolean;
  bound: Record<string, string>;
  created_by: string;
  creation_time: string;
  credential_id?: string;
  environment: string;
  instructions: ServiceInstruction[];
  login_path: string | null;
  method: string;
  name: string;
  role: string;
  role_id?: string;
  secret_id?: string;
  write: boolean;
};

export type SharedPaths = {
  shared: string[];
};

export type SharedSecret = {
  advice: string | null;
  path: string;
  type: string;
};

export type SyncList = {
  syncs: SyncStatus[];
};

export type SyncStatus = {
  api_url: string;
  created_by: string;
  destination: string;
  drifted: string[];
  environment: string;
  failure: string | null;
  former_names?: string[];
  guarded: string[];
  key_count: number;
  last_success_time: string | null;
  name: string;
  next_attempt_time: string | null;
  platform: string;
  skipped: string[];
  starts_deployments: boolean;
  state: string;
  target: string;
};

export type TeamDetails = {
  members: TeamMember[];
  name: string;
  projects: TeamRole[];
};

export type TeamList = {
  can_manage: boolean;
  key_info: Record<string, TeamDetails>;
  keys: string[];
};

export type TeamMember = {
  disabled: boolean;
  entity_id: string;
  name: string;
};

export type TeamRole = {
  project: string;
  role: string;
};

export type TokenLookup = {
  accessor: string;
  bound_cidrs?: string[];
  creation_time: number;
  creation_ttl: number;
  display_name: string;
  entity_id: string;
  expire_time: string | null;
  explicit_max_ttl: number;
  external_namespace_policies?: Record<string, string[]>;
  id: string;
  identity_policies?: string[];
  imported?: boolean;
  issue_time?: string;
  last_renewal?: string;
  last_renewal_time?: number;
  meta: Record<string, string> | null;
  num_uses: number;
  orphan: boolean;
  outdated?: boolean;
  path: string;
  period?: number;
  policies: string[];
  renewable?: boolean;
  role?: string;
  ttl: number;
  type: string;
};

export type TotpCode = {
  code: string;
  expire_time: number;
  generated: number;
  period: string;
};

export type TotpOffer = {
  barcode: string;
  secret: string;
  url: string;
};

export type TransitDecrypted = {
  plaintext: string;
};

export type TransitEncrypted = {
  ciphertext: string;
  key_version: number;
};

export type TransitKeySummary = {
  derived: boolean;
  latest_version: number;
  supports_encryption: boolean;
  supports_signing: boolean;
  type: string;
};

export type TransitSigned = {
  key_version: number;
  public_key?: string;
  signature: string;
};

export type TransitVerified = {
  valid: boolean;
};

export type TrashEntry = {
  aliases?: string[];
  deleted_by: string;
  deleted_time: string;
  engine?: string;
  id: string;
  key?: boolean;
  name?: string | null;
  object?: boolean;
  overwritten?: boolean;
  path: string;
  purge_time: string | null;
  request_path?: string;
  type: string;
  versions?: number;
};

export type TrashList = {
  entries: TrashEntry[];
  next: string | null;
  retention: number;
  total: number;
};

export type UserLockout = {
  user_lockout_counter_reset_duration: number;
  user_lockout_disable: boolean;
  user_lockout_duration: number;
  user_lockout_threshold: number;
};

export type UserpassAuthSecondFactor = {
  required: boolean;
  totp: TotpOffer;
};

export type VersionAuthor = {
  actor: string | null;
  entity_id?: string;
};

export type VersionMetadata = {
  content_type?: string;
  created_by?: VersionAuthor;
  created_time: string;
  deletion_time: string;
  destroyed: boolean;
  encoding?: string;
  form?: string;
  references?: boolean;
  stages?: string[];
};

export type VersionedSecret = {
  data: Record<string, Json> | null;
  metadata: SecretVersion;
};

export type WebhookKey = {
  secret_key: string;
};

export type WrapInfo = {
  accessor: string;
  creation_path: string;
  creation_time: string;
  token: string;
  ttl: number;
  wrapped_accessor?: string;
};

export type WrappingLookup = {
  creation_path: string;
  creation_time: string;
  creation_ttl: number;
};

export type WriteSysCapabilitiesSelfResponse = Answer & {
  data?: Record<string, string[]> | null;
};

export type WriteSysInvitationsResponse = Answer & {
  data?: {
    invitations: InvitationLink[];
  } | null;
};

export type Zone = {
  name: string;
  non_voters: string[];
  survives_loss: boolean;
  voters: string[];
};
