// Made of docs/openapi.json by `cargo xtask generate`.

declare namespace Api {
  interface AcmeSettings {
    ca?: string;
    directory?: string;
    eabKeyId?: string;
    email?: string;
    profile?: string;
  }
  interface AcmeSettingsPatch {
    ca?: string | null;
    directory?: string | null;
    eabKey?: Secret | null;
    eabKeyId?: string | null;
    email?: string | null;
    profile?: string | null;
  }
  interface Alert {
    ended?: string | null;
    help: string;
    node?: string;
    noted: string;
    object: string;
    reason?: string;
    recovering?: boolean;
    removed?: boolean;
    replicas?: Array<ReplicaKey>;
    services?: Array<string>;
    since: string;
    state: string;
    times: number;
    told?: Record<string, Told>;
    warning?: boolean;
  }
  interface AlertAnswer {
    message: string;
    ok: boolean;
    receiver: string;
    text?: string;
    type: string;
  }
  interface AlertList {
    items: Array<Alert>;
    notes?: Array<string>;
    receivers: Array<AlertReceiver>;
    revision: number;
    stale?: boolean;
    unnotified?: string | null;
    unreleasedVariables?: Array<string>;
  }
  interface AlertReceiver {
    error?: string | null;
    failingSince?: string | null;
    inCluster?: boolean;
    name: string;
    type: string;
  }
  interface AlertTest {
    answers: Array<AlertAnswer>;
    node: string;
  }
  interface ApiError {
    code: Code;
    details?: Array<ErrorDetail>;
    hint?: string | null;
    message: string;
    parameter?: Parameter | null;
  }
  interface AppliedRelease {
    emptyDirectories?: Array<string>;
    group?: string;
    number?: number;
    orphans?: Array<ObjectKey>;
    restores?: number | null;
    steps?: Array<string>;
    stops?: Record<string, Array<ObjectKey>>;
    waits?: Record<string, Array<string>>;
  }
  type ApplyAction = "created" | "updated" | "unchanged";
  interface ApplyResponse {
    confirmation?: string;
    displaced?: Array<ObjectKey>;
    followers?: Array<ApplyResult>;
    left?: Array<ObjectKey>;
    losses?: Array<Loss>;
    releases?: Array<AppliedRelease>;
    removed?: Array<ObjectKey>;
    results: Array<ApplyResult>;
    revision: number;
    services?: Array<ChangedService>;
    warnings?: Array<Warning>;
  }
  interface ApplyResult {
    action: ApplyAction;
    changes?: Array<FieldChange>;
    generation: number;
    key: ObjectKey;
  }
  interface AuditEntry {
    api: string;
    method: string;
    node: string;
    objects: Array<string>;
    path: string;
    role: string;
    status: number;
    time: string;
    user: string;
  }
  interface AuditList {
    items: Array<AuditEntry>;
    silent: Array<SilentNode>;
    truncated: boolean;
  }
  interface AuthoritiesInfo {
    authorities: Array<AuthorityInfo>;
    exposedTo?: Array<string>;
    nodes: Array<TrustInfo>;
    oldUsers?: Array<string>;
    state: RotationState;
  }
  interface AuthorityInfo {
    fingerprint: string;
    notAfter?: string | null;
    signs: boolean;
  }
  type Availability = "active" | "pause" | "drain";
  interface AwaitedRemoval {
    key: ObjectKey;
    revision: number;
  }
  interface AwaitedService {
    generation: number;
    key: ObjectKey;
    required?: boolean;
  }
  type BackupMode = "pause" | "stop" | "dump" | "live";
  interface BackupState {
    checked?: string | null;
    last?: string | null;
  }
  interface BrokenReplica {
    key: ReplicaKey;
    reason: Reason;
  }
  interface BuildList {
    items?: Array<BuiltImage>;
  }
  interface BuiltImage {
    arch: string;
    digest: string;
    group: string;
    image: string;
  }
  interface CertificateAnswer {
    authorities: string;
    certificate: string;
  }
  interface CertificateInfo {
    authorityEnded?: boolean;
    daysLeft: number;
    issued: string;
    local?: number | null;
    name: string;
    node?: number | null;
    notAfter: string;
    reason?: string;
    revoked?: string | null;
    role: string;
    serial: string;
  }
  interface CertificateList {
    items: Array<CertificateInfo>;
  }
  interface CertificateProblem {
    code: CertificateProblemCode;
    message: string;
    nextTry?: string | null;
  }
  type CertificateProblemCode = "no_address" | "refused" | "rate_limited" | "unavailable" | "unusable" | "other";
  interface CertificateRequest {
    domains?: Array<string>;
    ips?: Array<string>;
    request?: string;
  }
  type CertificateSource = "acme" | "internal" | "certkey";
  type ChangeOp = "add" | "remove" | "replace";
  type ChangeSubject = "service" | "image" | "variable" | "file" | "replicas" | "route" | "guard" | "port" | "mount" | "backup" | "standby" | "job" | "setting";
  interface ChangedService {
    changes: Array<ServiceChange>;
    key: ObjectKey;
    rollout?: string;
  }
  interface ClosedRoutePort {
    isTls: boolean;
    message: string;
    node: string;
  }
  interface ClusterSettings {
    downAfterMillis?: number | null;
    movesPerMinute?: number;
    rebalance?: Rebalance;
    voters?: number;
    workers?: WorkerTrust;
  }
  interface ClusterSettingsPatch {
    downAfterMillis?: number | null;
    movesPerMinute?: number | null;
    rebalance?: Rebalance | null;
    voters?: number | null;
    workers?: WorkerTrust | null;
  }
  interface ClusterStatus {
    id: string;
    leader?: number | null;
    learners: Array<number>;
    members: Array<MemberInfo>;
    node: number;
    notes?: Array<string>;
    quorum: number;
    revision: number;
    settings: ClusterSettings;
    term: number;
    voters: Array<number>;
  }
  type Code = "bad_request" | "unauthenticated" | "forbidden" | "not_a_manager" | "not_found" | "method_not_allowed" | "conflict" | "compacted" | "too_large" | "invalid" | "internal" | "unavailable" | "no_quorum" | "no_leader" | "engine_unavailable" | "timeout" | "outcome_unknown";
  type ContainerEnd = "stopped" | "completed" | "failed" | "rejected";
  interface ContainerFacts {
    finishedAt?: string | null;
    health?: string;
    imageCommand?: Array<string>;
    imageId?: string;
    mounts?: Array<MountedPath>;
    ports?: Array<PublishedPort>;
  }
  interface Copied {
    asOf: string;
    node: number;
  }
  interface CopiedVolume {
    isDirectory?: boolean;
    source?: string;
  }
  type CopyAction = { failover: ReplicaKey } | { discard: VolumePlace };
  interface CopyRequest {
    action: CopyAction;
    dryRun?: boolean;
  }
  interface CopyView {
    asOf?: string | null;
    group: string;
    node: string;
    nodeId: number;
    problem?: string;
    replica: string;
    sources: Array<string>;
    state: string;
    takingOver?: boolean;
  }
  type Creator = { directory: string; project: string; service: string; tool: "compose" } | { service: string; stack: string; tool: "swarm" } | { tool: "other" };
  interface DashboardLink {
    code: Secret;
    expires: string;
    role: string;
    until: string;
    url: string;
  }
  interface DashboardLinkCreate {
    at?: string;
    role?: string;
    ttlSeconds?: number;
  }
  type DataAction = "snapshots" | "restore" | "check" | "move" | "estimate";
  interface DataKeyInfo {
    id?: string;
    state?: DataKeyState;
    waitsFor?: Array<string>;
  }
  type DataKeyState = "stable" | "distributing" | "reencrypting";
  interface DataRequest {
    action?: DataAction;
    dryRun?: boolean;
    force?: boolean;
    from?: string;
    group?: string;
    index?: number;
    into?: string;
    maxStop?: number;
    mode?: RestoreMode;
    name?: string;
    noSave?: boolean;
    node?: string;
    snapshot?: string;
  }
  interface DataTask {
    fillsCopy?: boolean;
    from?: string;
    into?: string;
    isCheck?: boolean;
    mode?: RestoreMode;
    move?: MoveTask | null;
    node?: number;
    skipsSave?: boolean;
    snapshot?: string;
  }
  interface DeleteResponse {
    deleted: Array<ObjectKey>;
    kept?: Array<ObjectKey>;
    missing?: Array<ObjectKey>;
    revision: number;
    warnings?: Array<Warning>;
  }
  interface DiskSpace {
    free: number;
    freeInodes?: number;
    inodes?: number;
    pullFailed?: boolean;
    size: number;
    state?: DiskState;
  }
  type DiskState = "ok" | "low" | "full";
  type DownCause = "silence" | "engine" | "disk";
  type Duration = string;
  type EngineState = "created" | "running" | "paused" | "restarting" | "removing" | "exited" | "dead";
  interface ErrorBody {
    error: ApiError;
  }
  interface ErrorDetail {
    column?: number;
    document?: number;
    file?: string;
    hint?: string | null;
    line?: number;
    message: string;
    path?: string;
    severity?: Severity | null;
  }
  interface Event {
    message?: string;
    node?: string;
    object: ObjectKey;
    revision?: number;
    time: string;
    type: string;
  }
  interface EventList {
    items: Array<Event>;
    revision: number;
  }
  interface Exposure {
    ports?: Array<Port>;
    routes?: Array<Route>;
  }
  interface FieldChange {
    new?: any;
    old?: any;
    op: string;
    path: string;
  }
  interface FileResolve {
    path: string;
    side: FileSide;
  }
  interface FileResolved {
    pending: Array<string>;
    refused: Array<string>;
    resolved: Array<string>;
  }
  type FileSide = "project" | "service";
  interface FileSync {
    conflicts?: Array<string>;
    hasFailed?: boolean;
    inputs?: Record<string, number>;
    isPending?: boolean;
  }
  interface FilterRefusal {
    filter: string;
    message: string;
  }
  interface ForwardAuth {
    headers?: Array<string>;
    url?: string;
  }
  interface Gate {
    after?: Array<string>;
    awaitsPreviousRun?: boolean;
    awaitsSteps?: boolean;
    failure?: string | null;
  }
  interface GitCommit {
    author?: string;
    id?: string;
    subject?: string;
    time?: string;
  }
  type GitopsAction = "refresh" | "sync";
  interface GitopsCommit {
    message?: string;
    object: ObjectKey;
    patch: any;
  }
  interface GitopsCommitted {
    commit: GitCommit;
    file: string;
  }
  interface GitopsList {
    items: Array<GitopsView>;
    revision: number;
    stale?: boolean;
  }
  interface GitopsObject {
    changes?: Array<FieldChange>;
    file?: string;
    key: ObjectKey;
    losses?: Array<Loss>;
    message?: string;
    state: GitopsObjectState;
  }
  type GitopsObjectState = "synced" | "missing" | "drifted" | "extra" | "kept" | "not_owner";
  interface GitopsRequested {
    revision: number;
  }
  type GitopsState = "created" | "cloning" | "syncing" | "insync" | "drifted" | "git_invalid" | "definitions_invalid" | "pending_delete";
  interface GitopsStatus {
    branch?: string;
    commit?: GitCommit | null;
    failures?: number;
    generation?: number;
    history?: Array<GitopsSync>;
    hostKey?: string;
    mistakes?: Array<string>;
    nextPoll?: string | null;
    notes?: Array<string>;
    objects?: Array<GitopsObject>;
    polled?: string | null;
    reason?: Reason | null;
    repository?: string;
    since?: string;
    state?: GitopsState;
    synced?: GitopsSync | null;
  }
  interface GitopsSync {
    by?: string;
    changed?: number;
    commit?: GitCommit;
    created?: number;
    generation?: number;
    losses?: Array<Loss>;
    removed?: number;
    time?: string;
  }
  interface GitopsView {
    automaticSync: boolean;
    directory?: string;
    key: ObjectKey;
    ready: number;
    replicas: number;
    repository: string;
    requested?: Array<GitopsAction>;
    revision: string;
    status: GitopsStatus;
  }
  interface GuardCheck {
    openPaths?: Array<string>;
    refusedPaths?: Record<string, string>;
  }
  type Health = "ready" | "down";
  interface Health2 {
    checks: Array<HealthCheck>;
    notes?: Array<string>;
    ok: boolean;
    store: StoreInfo;
  }
  interface HealthCheck {
    message?: string;
    name: string;
    ok: boolean;
  }
  interface HistoryEntry {
    by?: string;
    continues?: boolean;
    current?: boolean;
    generation: number;
    message?: string;
    outcome?: ReleaseOutcome | null;
    restores?: number | null;
    time: string;
  }
  interface Image {
    container: string;
    image: string;
    state: ImageState;
  }
  interface ImageCheckList {
    items?: Array<ImageCheckView>;
  }
  interface ImageCheckView {
    checked?: string | null;
    due?: string | null;
    error?: string;
    group?: string;
    image?: string;
    name?: string;
    newerDigest?: string;
    newerTag?: string;
    news?: ImageNews | null;
    note?: string;
    seen?: string | null;
    tagsNote?: string;
  }
  interface ImageForgotten {
    forgotten?: boolean;
  }
  interface ImageList {
    items: Array<Image>;
    revision?: number;
    stale?: boolean;
  }
  interface ImageNews {
    help?: string;
    message?: string;
    state?: string;
    time?: string;
  }
  interface ImagePush {
    arch?: string;
    build?: string | null;
    id?: string;
    image?: string;
    layers?: Array<string>;
    size?: number;
  }
  interface ImagePushPlan {
    blobs?: Array<string>;
    build?: string | null;
    layers?: number;
    node?: string;
    present?: boolean;
    warning?: string | null;
  }
  interface ImagePushed {
    digest?: string;
    image?: string;
    node?: string;
    outdated?: Array<string>;
  }
  type ImageState = "idle" | "pulling" | "pulled" | "failed";
  interface Inventory {
    createdRevision?: number | null;
    items?: Array<Made>;
    kept?: Array<string>;
    recovery?: string;
    revision?: number;
  }
  type JobAction = "run" | "pause" | "resume" | "cancel";
  interface JobHistory {
    job: JobView;
    runs: Array<JobRun>;
  }
  interface JobList {
    items: Array<JobView>;
  }
  interface JobRequest {
    action: JobAction;
  }
  interface JobResponse {
    numbers: Array<number>;
  }
  interface JobRun {
    attempt?: number;
    cancelled?: boolean;
    copied?: Copied | null;
    due?: string;
    exitCode?: number | null;
    finished?: string | null;
    held?: boolean;
    index?: number;
    manual?: boolean;
    message?: string;
    node?: string;
    nodeId?: number | null;
    number?: number;
    part?: ProjectPart | null;
    reached?: PartStage;
    settled?: boolean;
    snapshots?: Array<Snapshot>;
    started?: string | null;
    state?: JobRunState;
    step?: string;
    task?: DataTask | null;
    timeout?: Duration | null;
  }
  type JobRunState = "waiting" | "running" | "completed" | "failed" | "lost" | "missed" | "skipped";
  interface JobView {
    cron?: string;
    group: string;
    job: string;
    last?: JobRun | null;
    lastNumber?: number;
    lastSuccess?: string | null;
    maxAge?: Duration | null;
    name: string;
    next?: string | null;
    paused?: boolean;
    problem?: JobRun | null;
    requested?: Array<number>;
    successes?: Array<Array<any>>;
    timeZone?: string;
    triedTarget?: string;
    until?: string;
  }
  interface JoinRequest {
    api?: string;
    domains?: Array<string>;
    featureLevel?: number;
    ips?: Array<string>;
    name?: string | null;
    peer?: string;
    request?: string;
    role?: NodeRole | null;
    version?: string;
  }
  interface JoinRequirements {
    isLeader?: boolean;
    leader?: string;
    overlayCidr?: string;
    peer?: string;
    role?: NodeRole | null;
    workers?: WorkerTrust;
  }
  interface JoinResponse {
    authorities: string;
    certificate: string;
    cluster: string;
    dataKey: Secret;
    id: number;
    members: Array<Member>;
    name: string;
  }
  interface KeptImage {
    group?: string;
    image?: string;
    lost?: boolean;
    pending?: Array<string>;
  }
  interface KeptImageList {
    items?: Array<KeptImage>;
  }
  interface KeyRotation {
    down?: Array<string>;
    nodes: Array<string>;
  }
  interface KeyRotationRequest {
    all?: boolean;
    nodes?: Array<string>;
  }
  type Kind = "containers" | "configuration" | "resource" | "secret" | "network" | "volume" | "custom" | "gitops" | "certkey" | "httpauth" | "backuptarget";
  interface ListedBackup {
    bytes: number;
    consistency: string;
    id: string;
    services: Array<string>;
    subject: string;
    time: string;
  }
  interface Loss {
    editedBy?: string | null;
    key: ObjectKey;
    message: string;
    name?: string;
    subject: ChangeSubject;
  }
  interface MachineAccess {
    destination?: string;
    driver?: string;
    hostKey?: string;
    port?: number | null;
  }
  interface Made {
    message?: string;
    object: ObjectKey;
    state: MadeState;
  }
  type MadeState = "ready" | "unused" | "differs" | "making" | "waiting" | "failed" | "removing";
  interface Member {
    api?: string;
    epoch?: number;
    id: number;
    joined: string;
    keyId?: string;
    name: string;
    peer: string;
    restricted?: boolean;
    role?: NodeRole;
  }
  interface MemberInfo {
    api?: string;
    epoch?: number;
    health?: Health | null;
    id: number;
    joined: string;
    keyId?: string;
    lag?: number | null;
    leader?: boolean;
    name: string;
    peer: string;
    raft?: RaftRole | null;
    restricted?: boolean;
    role?: NodeRole;
  }
  type MemberRole = { name: "follower"; since: string } | { name: "primary"; promoted?: boolean; since: string };
  interface MountedPath {
    destination?: string;
    readOnly?: boolean;
    source?: string;
    volume?: string;
  }
  interface MoveTask {
    drain?: number;
    estimates?: Array<CopiedVolume>;
    maxStop: Duration;
    to: number;
  }
  interface Neighbour {
    creator?: Creator;
    id?: string;
    image?: string;
    imageId?: string;
    mounts?: Array<NeighbourMount>;
    name?: string;
    networks?: Array<string>;
    ports?: Array<PublishedPort>;
    running?: boolean;
  }
  interface NeighbourList {
    items?: Array<NodeNeighbours>;
  }
  interface NeighbourMount {
    readOnly?: boolean;
    source?: string;
    target?: string;
  }
  interface NetworkChange {
    dryRun?: boolean;
    to: NetworkRange;
  }
  interface NetworkChanged {
    done: boolean;
    from: NetworkRange;
    moves: Array<string>;
    refusals: Array<string>;
    to: NetworkRange;
    warnings: Array<string>;
  }
  interface NetworkDns {
    cacheEntries: number;
    listening: Array<string>;
    revision: number;
    upstreams: Array<string>;
  }
  interface NetworkFit {
    node: string;
    refusals: Array<string>;
    warnings: Array<string>;
  }
  interface NetworkLease {
    backend: string;
    name?: string;
    network?: string;
    node?: number | null;
    publicAddress: string;
    subnet: string;
  }
  interface NetworkPeer {
    alive?: boolean | null;
    allowedIps?: Array<string>;
    endpoint?: string;
    latestHandshake?: string | null;
    lossPercent?: number;
    name?: string;
    node?: number | null;
    publicKey: string;
    roundTripMicros?: number | null;
    rxBytes: number;
    txBytes: number;
  }
  interface NetworkPort {
    object: string;
    port: string;
    ready?: number | null;
    servedBy: PortServer;
  }
  interface NetworkRange {
    cidr: string;
    subnetLen?: number | null;
  }
  interface NetworkService {
    active: boolean;
    address: string;
    network: string;
    object: string;
  }
  interface NetworkStatus {
    backend: string;
    bridge: string;
    carries: boolean;
    cidr: string;
    dns?: NetworkDns | null;
    drops?: Record<string, number>;
    enabled: boolean;
    etcd?: Array<string>;
    gateway?: string;
    interface: string;
    keyChange?: string;
    keyDue?: string | null;
    keyMade?: string | null;
    leases: Array<NetworkLease>;
    mtu: number;
    networks?: Array<NetworkSubnet>;
    node: string;
    peers: Array<NetworkPeer>;
    port: number;
    ports?: Array<NetworkPort>;
    problems?: Array<string>;
    publicAddress?: string;
    publicKey?: string;
    services?: Array<NetworkService>;
    subnet?: string;
  }
  interface NetworkSubnet {
    bridge?: string;
    internal?: boolean;
    mtu?: number;
    network: string;
    nodes?: number;
    object?: string;
    problem?: string;
    subnet?: string;
  }
  interface NetworkTrace {
    addresses: Array<string>;
    host: string;
    steps: Array<TraceStep>;
  }
  interface NodeHealth {
    cause?: DownCause | null;
    message?: string;
    since: string;
    state: Health;
  }
  interface NodeList {
    items: Array<NodeView>;
  }
  interface NodeNeighbours {
    containers?: Array<Neighbour>;
    error?: string;
    node?: string;
    nodeId?: number;
    swarmNodeId?: string;
  }
  interface NodePatch {
    availability?: Availability | null;
    force?: boolean;
    labels?: Record<string, string>;
    machine?: MachineAccess | null;
    moveVolumes?: boolean;
    removeLabels?: Array<string>;
    role?: NodeRole | null;
    stop?: boolean;
  }
  interface NodeRemoved {
    addresses: Array<string>;
    arch?: string;
    availability?: Availability;
    availabilitySince?: string | null;
    awaitsAddressHook?: boolean;
    commit?: string | null;
    cpus?: number;
    dashboard?: string;
    definitions?: number;
    disk?: DiskSpace | null;
    driver?: string;
    effectiveLabels?: Record<string, string>;
    encryptsVariables?: boolean;
    engine: string;
    engineLabels?: Record<string, string>;
    engineMessage?: string;
    engineReady: boolean;
    externalNetworks?: Array<string>;
    hasAddressHook?: boolean;
    health?: NodeHealth | null;
    held?: any | null;
    hostBindings?: Record<string, string>;
    id: number;
    inventory?: Inventory | null;
    kept?: CertificateInfo | null;
    kernel?: string;
    labels?: Record<string, string>;
    lag?: number | null;
    leader?: boolean;
    listsVolumes?: boolean;
    machine?: MachineAccess | null;
    managerKeys?: Array<string>;
    member?: Member | null;
    memory?: number;
    name: string;
    os?: string;
    packKeys?: Array<string>;
    peer?: string;
    raft?: RaftRole | null;
    replicas?: number;
    requestedCpuMillis?: number;
    requestedMemory?: number;
    reservedCpuMillis?: number;
    reservedMemory?: number;
    restrictsWorkers?: boolean;
    revoked?: Array<CertificateInfo>;
    rollsRestarts?: boolean;
    startedAt: string;
    staying?: number;
    usableNetworks?: any | null;
    version: string;
  }
  type NodeRole = "voter" | "worker";
  interface NodeUsage {
    cpuMillis: number;
    memory: number;
    node: string;
    reservedCpuMillis: number;
    reservedMemory: number;
    samples: Array<UsageSample>;
  }
  interface NodeVerdict {
    chosen: boolean;
    fits: boolean;
    id: number;
    name: string;
    refusals?: Array<FilterRefusal>;
    replicas: number;
    score?: string;
  }
  interface NodeView {
    addresses: Array<string>;
    arch?: string;
    availability?: Availability;
    availabilitySince?: string | null;
    awaitsAddressHook?: boolean;
    commit?: string | null;
    cpus?: number;
    dashboard?: string;
    definitions?: number;
    disk?: DiskSpace | null;
    driver?: string;
    effectiveLabels?: Record<string, string>;
    encryptsVariables?: boolean;
    engine: string;
    engineLabels?: Record<string, string>;
    engineMessage?: string;
    engineReady: boolean;
    externalNetworks?: Array<string>;
    hasAddressHook?: boolean;
    health?: NodeHealth | null;
    hostBindings?: Record<string, string>;
    id: number;
    inventory?: Inventory | null;
    kernel?: string;
    labels?: Record<string, string>;
    lag?: number | null;
    leader?: boolean;
    listsVolumes?: boolean;
    machine?: MachineAccess | null;
    managerKeys?: Array<string>;
    member?: Member | null;
    memory?: number;
    name: string;
    os?: string;
    packKeys?: Array<string>;
    peer?: string;
    raft?: RaftRole | null;
    replicas?: number;
    requestedCpuMillis?: number;
    requestedMemory?: number;
    reservedCpuMillis?: number;
    reservedMemory?: number;
    restrictsWorkers?: boolean;
    rollsRestarts?: boolean;
    startedAt: string;
    staying?: number;
    usableNetworks?: any | null;
    version: string;
  }
  interface Object {
    created: string;
    definition: any;
    generation: number;
    key: ObjectKey;
    revision: number;
    serviceAddresses?: Record<string, string>;
    updated: string;
  }
  interface ObjectKey {
    group: string;
    kind: Kind;
    name: string;
    prefix: string;
  }
  interface ObjectList {
    items: Array<Object>;
    revision: number;
    stale?: boolean;
  }
  interface ObjectNameRef {
    group?: string;
    name?: string;
  }
  interface ObjectVerdict {
    key: ObjectKey;
    status: ReleaseStatus;
  }
  interface OperationList {
    items: Array<OperationView>;
  }
  interface OperationView {
    attempt?: number;
    cancelled?: boolean;
    copied?: Copied | null;
    due?: string;
    exitCode?: number | null;
    finished?: string | null;
    group: string;
    held?: boolean;
    id: string;
    index?: number;
    job: string;
    manual?: boolean;
    message?: string;
    name: string;
    node?: string;
    nodeId?: number | null;
    number?: number;
    part?: ProjectPart | null;
    reached?: PartStage;
    settled?: boolean;
    snapshots?: Array<Snapshot>;
    started?: string | null;
    state?: JobRunState;
    step?: string;
    task?: DataTask | null;
    timeout?: Duration | null;
  }
  interface Orphan {
    isDisplaced?: boolean;
    key: ObjectKey;
    owner?: Owner | null;
    successors?: Array<string>;
    uid: string;
  }
  interface Owner {
    group: string;
    kind: Kind;
    name: string;
  }
  interface PackApply {
    documents?: string;
    packs?: Array<any>;
    set?: Array<string>;
  }
  interface Parameter {
    name: string;
    value: string;
  }
  interface PartSnapshot {
    index?: number;
    name?: string;
    snapshot?: string;
  }
  type PartStage = "begun" | "prepared" | "ready" | "saved" | "done";
  interface PastContainer {
    containerId?: string;
    end?: ContainerEnd;
    endedAt?: string;
    exitCode?: number | null;
    generation?: number;
    message?: string;
    number?: number;
  }
  interface PastUsage {
    series: Record<string, Array<UsagePeriod>>;
    silent: Array<SilentNode>;
  }
  interface PlacedReplica {
    name: string;
    node?: string;
    nodeId?: number | null;
    reason?: Reason | null;
  }
  interface PlacementExplanation {
    about: string;
    key: ObjectKey;
    nodes: Array<NodeVerdict>;
    replicas: Array<PlacedReplica>;
    revision: number;
    rule: string;
    stale?: boolean;
  }
  interface PlacementPlan {
    replicas: Array<PlannedReplica>;
    revision: number;
    stale?: boolean;
    warnings?: Array<Warning>;
  }
  type PlanAction = "create" | "keep" | "change" | "move" | "remove";
  interface PlannedReplica {
    action: PlanAction;
    from?: string;
    key: ObjectKey;
    name: string;
    node?: string;
    nodeId?: number | null;
    reason?: Reason | null;
  }
  interface Port {
    affinity?: PortAffinity | null;
    allow?: Array<string>;
    container?: string;
    host?: string;
    mode?: PortMode | null;
    proxyProtocol?: ProxyProtocol | null;
  }
  type PortAffinity = "client";
  interface PortMapping {
    container: string;
    host?: string;
    mode?: PortMode | null;
  }
  type PortMode = "host" | "ingress" | "auto";
  type PortServer = "kernel" | "relay" | "proxy" | "container" | "nothing";
  interface ProgramInfo {
    commit?: string | null;
    former?: string | null;
    machine?: string;
    node?: string;
    note?: string | null;
    path?: string;
    refused?: string | null;
    sha256?: string;
    undone?: string | null;
    version?: string;
  }
  type ProjectAction = { type: "stop" } | { type: "start" } | { patch: VariablesPatch; type: "variables" } | { type: "backup" } | { type: "listBackups" } | { backup: string; type: "restore" };
  interface ProjectActionRequest {
    action: ProjectAction;
    confirmed?: string | null;
    dryRun?: boolean;
  }
  interface ProjectBackupList {
    isPending: boolean;
    items: Array<ListedBackup>;
  }
  interface ProjectDataRequest {
    dryRun?: boolean;
    group?: string;
    restore?: ProjectRestoreParts | null;
  }
  interface ProjectList {
    items?: Array<AppliedRelease>;
  }
  interface ProjectPart {
    broken?: string;
    name?: string;
    passed?: PartStage;
    restores?: string;
    takesTurn?: boolean;
    with?: string;
  }
  interface ProjectPlan {
    digest: string;
    losses: Array<string>;
    notes: Array<string>;
    steps: Array<string>;
  }
  interface ProjectRestoreParts {
    fresh?: boolean;
    from?: string;
    name?: string;
    noSave?: boolean;
    node?: string;
    parts?: Array<PartSnapshot>;
  }
  interface ProjectSurvival {
    project: string;
    risks: Array<SurvivalRisk>;
    summary: string;
  }
  interface ProjectVariable {
    changed: string;
    name: string;
    value?: Secret | null;
  }
  interface ProjectVariables {
    items?: Array<ProjectVariable>;
    version?: number;
  }
  interface ProjectView {
    group?: string;
    name?: string;
    objects?: Array<ObjectKey>;
    releases?: Array<Release>;
  }
  type ProxyProtocol = "v1" | "v2";
  interface PublishedPort {
    address?: string;
    container?: number;
    host?: number | null;
    protocol?: string;
  }
  interface PurgeResponse {
    revision: number;
    versions: number;
  }
  type RaftRole = "voter" | "learner";
  type ReachOutcome = "answered" | "other" | "refused" | "unreachable" | "silent";
  interface ReachRequest {
    addresses?: Array<string>;
    node?: string | null;
    nonce?: string;
  }
  interface ReachResponse {
    node?: string;
    results?: Array<ReachResult>;
  }
  interface ReachResult {
    address: string;
    outcome: ReachOutcome;
    port: number;
    udp: boolean;
  }
  interface Reason {
    code: string;
    message: string;
  }
  type Rebalance = "off" | "on-join" | "continuous";
  interface ReceiverChanged {
    answer?: string | null;
    existed: boolean;
    name: string;
  }
  interface ReceiverSpec {
    ca?: string | null;
    from?: string;
    to?: Array<string>;
    token?: Secret | null;
    type?: string;
    url?: Secret;
    user?: string | null;
  }
  interface Release {
    backup?: string;
    by?: string;
    changed?: Array<string>;
    commit?: string;
    created?: Array<string>;
    gates?: Record<string, Gate>;
    isStarted?: boolean;
    number?: number;
    orphans?: Array<Orphan>;
    restores?: number | null;
    services?: Record<string, number>;
    status?: ReleaseStatus;
    steps?: Array<string>;
    time?: string;
  }
  type ReleaseOutcome = "completed" | "failed" | "superseded" | "rolled_back";
  type ReleaseState = "progressing" | "monitoring" | "ready" | "canary" | "paused" | "failed" | "rolled_back" | "superseded" | "removed";
  interface ReleaseStatus {
    message?: string;
    state?: ReleaseState;
  }
  interface ReplicaDetail {
    definition: any;
    events: Array<Event>;
    serviceAddresses?: Record<string, string>;
    status: ReplicaStatus;
  }
  interface ReplicaKey {
    group: string;
    index: number;
    name: string;
  }
  interface ReplicaList {
    items: Array<ReplicaStatus>;
    revision: number;
    serviceAddresses?: Record<string, Record<string, string>>;
    stale?: boolean;
  }
  type ReplicaState = "created" | "restarting" | "clean" | "prepare" | "pending" | "transfering" | "depends_checking" | "depends_solved" | "depends_failed" | "init" | "init_failed" | "start" | "readiness_check" | "readiness_ready" | "readiness_failed" | "running" | "kill" | "dead" | "backoff" | "daemon_failure" | "completed" | "failed" | "stopped" | "delete" | "scheduled";
  interface ReplicaStatus {
    addresses?: Record<string, string>;
    awaitsPeers?: boolean;
    container?: ContainerFacts;
    containerId?: string;
    dependencies?: Array<string>;
    dockerName?: string;
    engineState?: EngineState | null;
    exitCode?: number | null;
    exposure?: Exposure | null;
    files?: FileSync | null;
    firstFollowedAt?: string | null;
    generation: number;
    image?: string;
    imageDigest?: string;
    imageState?: ImageState;
    interrupted?: boolean;
    key: ReplicaKey;
    memberSet?: string;
    node: string;
    nodeDown?: boolean;
    nodeId: number;
    openRoutes?: Record<string, number>;
    past?: Array<PastContainer>;
    ports?: Array<PortMapping>;
    quickDeaths?: number;
    ready: boolean;
    reason?: Reason | null;
    restartAttempts?: number | null;
    restartToken?: string;
    restarts?: number;
    retryAt?: string | null;
    role?: MemberRole | null;
    roleOutdatedSince?: string | null;
    routePorts?: Record<string, number>;
    run?: RunStatus | null;
    serving?: Record<string, string>;
    servingState?: Serving | null;
    servingV6?: Record<string, string>;
    since: string;
    specHash?: string;
    startedAt?: string | null;
    state: ReplicaState;
    supersededContainerId?: string;
    warnings?: Array<string>;
  }
  interface ReplicaUsage {
    limitCpuMillis?: number | null;
    limitMemory?: number | null;
    node: string;
    replica: string;
    reservedCpuMillis?: number | null;
    reservedMemory?: number | null;
    samples: Array<UsageSample>;
  }
  interface RestartResponse {
    generation?: number | null;
    replicas: Array<string>;
    revision: number;
    warnings?: Array<Warning>;
  }
  type RestoreMode = "present" | "fresh" | "online";
  interface RevokeRequest {
    reason?: string;
  }
  interface RevokeResponse {
    kept?: CertificateInfo | null;
    revoked: Array<CertificateInfo>;
  }
  type RiskCause = "data" | "shared_data" | "undeclared_members" | "one_member" | "members_together" | "standby_missing" | "manual_failover" | "no_quorum" | "no_other_node" | "replicas_together" | "one_replica" | "unknown";
  interface RollbackRequest {
    dryRun?: boolean;
    objects?: Array<ObjectKey>;
    projects?: Array<string>;
    revision?: number | null;
    to?: number | null;
  }
  interface RollbackResponse {
    losses?: Array<Loss>;
    releases?: Array<AppliedRelease>;
    results?: Array<RollbackResult>;
    revision?: number;
    services?: Array<ChangedService>;
    warnings?: Array<Warning>;
  }
  interface RollbackResult {
    changes: Array<FieldChange>;
    generation: number;
    key: ObjectKey;
    restores: number;
  }
  interface Rollout {
    changed?: Record<string, string>;
    failed?: Array<number>;
    forced?: boolean;
    from: number;
    message?: string;
    promoted?: boolean;
    restored?: number | null;
    since: string;
    started: string;
    state: RolloutState;
    to: number;
    uid: string;
  }
  interface RolloutReplica {
    generation: number;
    index: number;
    name: string;
    node?: string;
    ready: boolean;
    state: ReplicaState;
    wanted: number;
  }
  interface RolloutResponse {
    generation: number;
    revision: number;
    rollout?: Rollout | null;
    warnings?: Array<Warning>;
  }
  type RolloutState = "updating" | "canary" | "paused" | "rolling_back" | "completed" | "rolled_back";
  interface RolloutView {
    generation: number;
    history: Array<HistoryEntry>;
    key: ObjectKey;
    replicas: Array<RolloutReplica>;
    revision: number;
    rollout?: Rollout | null;
    stale?: boolean;
    verdict?: ReleaseStatus | null;
  }
  type RotateAction = "begin" | "switch" | "finish" | "cancel" | "routes";
  interface RotateRequest {
    action: RotateAction;
    force?: boolean;
  }
  type RotationState = "stable" | "begun" | "switched";
  interface Route {
    addSlash?: boolean;
    alerts?: boolean | null;
    allow?: Array<string>;
    auth?: ObjectNameRef | null;
    caCertificate?: string;
    certificate?: ObjectNameRef | null;
    compress?: boolean;
    forwardAuth?: ForwardAuth | null;
    headers?: Record<string, string>;
    host?: string;
    maxBody?: Size | null;
    path?: string;
    port?: string;
    protocol?: RouteProtocol | null;
    redirect?: string;
    sticky?: boolean;
    stripPath?: boolean;
    target?: string;
    timeout?: Duration | null;
    tls?: RouteTls | null;
    verify?: boolean | null;
  }
  interface RouteCertificate {
    notAfter?: string | null;
    notBefore?: string | null;
    problem?: CertificateProblem | null;
    renewAt?: string | null;
    source: CertificateSource;
  }
  interface RouteList {
    items: Array<RouteView>;
    revision: number;
    stale?: boolean;
  }
  interface RoutePortCheck {
    admitsHttp?: boolean;
    admitsHttps?: boolean;
    closed?: Array<ClosedRoutePort>;
  }
  type RouteProtocol = "h2c" | "https";
  interface RouteRenewal {
    host: string;
    revision: number;
  }
  type RouteTls = "acme" | "internal" | "off";
  interface RouteView {
    certificate?: RouteCertificate | null;
    guards?: Array<string>;
    host: string;
    maintenance?: string | null;
    object: ObjectKey;
    path?: string;
    ports?: Array<number>;
    problem?: string | null;
    ready: number;
    redirect?: string;
    replicas: number;
    target?: string;
  }
  interface RunStatus {
    exitCode?: number;
    exits?: number;
    generation?: number;
    isLast?: boolean;
    isLeftBehind?: boolean;
    isRestartDue?: boolean;
    isUp?: boolean;
    restart?: number;
    settings?: string;
    startError?: string;
    startedAt?: string | null;
    starts?: number | null;
    updateError?: string;
  }
  type Secret = string;
  interface ServiceChange {
    name?: string;
    op: ChangeOp;
    subject: ChangeSubject;
  }
  interface ServiceVerdict {
    broken?: any | null;
    key: ObjectKey;
    monitorMillis?: number | null;
    restarts?: number;
    rollout?: RolloutState | null;
    status: ReleaseStatus;
  }
  type Serving = { state: "starting" } | { reason: Reason; state: "retrying" } | { state: "yes" } | { reason: Reason; state: "impaired" } | { reason: Reason; state: "failed" } | { state: "finished" } | { state: "stopped" } | { state: "unknown" };
  type Severity = "error" | "warning";
  interface SilentNode {
    message: string;
    node: string;
  }
  type Size = string;
  interface Snapshot {
    beforeRestore?: boolean;
    bytes?: number;
    doubted?: boolean;
    foreign?: boolean;
    id?: string;
    image?: string;
    mode?: BackupMode;
    moment?: string;
    origin?: string;
    replica?: string;
    time?: string;
    with?: string;
  }
  interface StopResponse {
    changed: boolean;
    replicas: Array<ReplicaKey>;
    revision: number;
  }
  interface StoreInfo {
    applied: number;
    compacted: number;
    leader?: number | null;
    revision: number;
    term: number;
  }
  interface StoredImage {
    digest?: string;
    image?: string;
    nodes?: Array<string>;
    pushed?: string | null;
    size?: number;
  }
  interface StoredImageList {
    items?: Array<StoredImage>;
    silent?: Array<string>;
  }
  type StreamItem = { event: Event } | { watch: WatchEvent } | { progress: number } | { error: ApiError };
  interface SurvivalList {
    items: Array<ProjectSurvival>;
    revision: number;
    stale?: boolean;
  }
  interface SurvivalRisk {
    cause: RiskCause;
    node: string;
    replicas: number;
    service: string;
  }
  interface SwarmServices {
    jobs?: Array<string>;
    manager?: number;
    specs?: Array<any>;
  }
  interface TakeOverLease {
    mayBeApplied?: boolean;
    record?: any;
    revision?: number;
  }
  interface TakeOverLeaseState {
    undone?: boolean;
  }
  type TakeOverPhase = "preparing" | "parking" | "starting" | "finishing" | "done" | "removing" | "restoring" | "undone" | "failed";
  interface TakeOverRequest {
    documents?: string;
    onBehalfOf?: string;
    swarm?: SwarmServices | null;
    timeoutSeconds?: number;
  }
  interface TakeOverView {
    errors?: Array<string>;
    name?: string;
    objects?: Array<ObjectKey>;
    phase?: TakeOverPhase;
    plan?: Array<string>;
    warnings?: Array<Warning>;
  }
  interface TokenCreate {
    description?: string;
    endpoints?: Array<string>;
    labels?: Record<string, string>;
    role?: NodeRole;
    ttlSeconds?: number;
    uses?: number;
  }
  interface TokenCreated {
    created: string;
    createdBy: string;
    description?: string;
    expires: string;
    id: string;
    joined?: Array<number>;
    role: NodeRole;
    state: TokenState;
    token: Secret;
    uses: number;
  }
  interface TokenInfo {
    created: string;
    createdBy: string;
    description?: string;
    expires: string;
    id: string;
    joined?: Array<number>;
    role: NodeRole;
    state: TokenState;
    uses: number;
  }
  interface TokenList {
    items: Array<TokenInfo>;
  }
  type TokenState = "valid" | "expired" | "used_up";
  interface Told {
    state: ToldState;
    time: string;
  }
  type ToldState = "sending" | "begin" | "end";
  interface TraceStep {
    detail: string;
    ok: boolean;
    what: string;
  }
  interface TransferRequest {
    to?: string | null;
  }
  interface TrustInfo {
    current: boolean;
    name: string;
    node: number;
    ready: boolean;
    renewed: boolean;
  }
  interface UnreachableReplica {
    hasData: boolean;
    key: ReplicaKey;
    node: string;
  }
  interface UsageList {
    nodes: Array<NodeUsage>;
    replicas: Array<ReplicaUsage>;
    silent?: Array<SilentNode>;
  }
  interface UsagePeriod {
    cpuMillis: number;
    errors: number;
    memory: number;
    peakCpuMillis: number;
    peakMemory: number;
    requests: number;
    time: number;
  }
  interface UsageSample {
    cpuMillis: number;
    memory: number;
    time: string;
  }
  interface UserCreate {
    name: string;
    role: string;
    ttlSeconds?: number | null;
  }
  interface UserCreated {
    authorityEnded?: boolean;
    bundle: Secret;
    daysLeft: number;
    issued: string;
    local?: number | null;
    name: string;
    node?: number | null;
    notAfter: string;
    reason?: string;
    revoked?: string | null;
    role: string;
    serial: string;
  }
  interface VariableAssignment {
    name: string;
    value: Secret;
  }
  interface VariablesChanged {
    changed?: Array<string>;
    isDeployed?: boolean;
  }
  interface VariablesPatch {
    keepExisting?: boolean;
    remove?: Array<string>;
    set?: Array<VariableAssignment>;
  }
  interface VerdictList {
    isJudged?: boolean;
    items?: Array<ServiceVerdict>;
    leftovers?: Array<ObjectVerdict>;
    orphans?: Array<ObjectKey>;
    revision?: number;
    unreachable?: Array<UnreachableReplica>;
  }
  interface VerdictRequest {
    after?: number | null;
    releases?: Array<AppliedRelease>;
    removals?: Array<AwaitedRemoval>;
    replicas?: Array<ReplicaKey>;
    services?: Array<AwaitedService>;
  }
  interface Version {
    commit?: string | null;
    engine?: string;
    node: string;
    version: string;
  }
  interface VolumeForgotten {
    items: Array<VolumeView>;
    revision: number;
    warnings?: Array<Warning>;
  }
  interface VolumeList {
    copies?: Array<CopyView>;
    emptying?: Array<number>;
    items: Array<VolumeView>;
    revision: number;
    stale?: boolean;
  }
  interface VolumePlace {
    mayBeEmpty?: boolean;
    node: string;
    volume: string;
  }
  interface VolumePlaced {
    items: Array<VolumeView>;
    revision: number;
  }
  interface VolumeView {
    backup?: BackupState | null;
    group: string;
    mountPoint: string;
    node: string;
    nodeId: number;
    pins?: boolean;
    problem?: Reason | null;
    replica: string;
    since: string;
    source: string;
    type: string;
  }
  interface Warning {
    message: string;
  }
  interface WatchEvent {
    id?: number | null;
    key?: ObjectKey | null;
    kind: WatchKind;
    node?: NodeView | null;
    object?: Object | null;
    replica?: ReplicaStatus | null;
    revision: number;
    rollout?: Rollout | null;
    what?: Watched | null;
  }
  type WatchKind = "put" | "delete" | "synced";
  type Watched = "objects" | "replicas" | "nodes" | "rollouts";
  interface WebRoot {
    certificate: string;
    notAfter: string;
  }
  type WorkerTrust = "trusted" | "restricted";
}
