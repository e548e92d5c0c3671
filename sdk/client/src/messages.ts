// Bodies of HTTP requests and answers, and WebSocket messages.
// Made from api/messages.def by scripts/messages.ts: do not edit.

/** The value of a column; sql.md says how each type is written. */
export type Cell = unknown;

/** A row of a live query, by column. */
export type Row = Record<string, Cell>;

/** Part of the primary key, not null, unique. */
export type ColumnFlag = "pk" | "nn" | "uq";

/** The type of a column. */
export type DataType =
  | "Boolean"
  | "SmallInt"
  | "Int"
  | "BigInt"
  | "Float"
  | "Double"
  | "Text"
  | "Timestamp"
  | "Date"
  | "DateTime"
  | "Time"
  | "Json"
  | "Bytes"
  | "Uuid"
  | "Inet"
  | "File"
  | { Decimal: { precision: number; scale: number } }
  | { Embedding: number };

/** A column of a result. */
export interface Column {
  /** Its name. */
  name: string;
  /** Its type. */
  data_type: DataType;
  /** Its place, from 0 on. */
  index: number;
  /** What is known about its values. */
  flags?: ColumnFlag[];
  /** Of a live query: it is sent for the order alone, and not to be shown. */
  hidden?: boolean;
}

/** Either `sql`, with `params`, or `statements`. */
export interface SqlRequest {
  /** One or more statements, separated by semicolons. */
  sql?: string;
  /** Values for $1, $2 and so on, counted through all statements of `sql`. */
  params?: unknown[];
  /** Namespace of names without one; `default` when absent. */
  namespace_id?: string;
  /** Statements with parameters of their own, in place of `sql` and `params`. */
  statements?: SqlStatement[];
  /** All statements are one transaction. */
  transaction?: boolean;
  /** A transaction that is open at the end stays so: see `transaction_id` of the answer. Else it is rolled back. */
  keep_transaction?: boolean;
  /** The open transaction in which the statements run. */
  transaction_id?: string;
  /** A string among `params` that is stored in a JSON column becomes a JSON string. Else it must be JSON text. */
  json_strings?: boolean;
  /** In a cluster: the answer may lack what was written in so many milliseconds before; -1: it may be of any age. */
  max_staleness_ms?: number;
  /** Why it writes, in at most 500 bytes: `system.changes` shows it. */
  reason?: string;
}

/** One statement of `statements`. */
export interface SqlStatement {
  /** Its text. */
  sql: string;
  /** Values for its $1, $2 and so on. */
  params?: unknown[];
}

/** What the statements returned. */
export interface SqlResponse {
  status: "success";
  /** One result a statement, in order. */
  results: SqlResult[];
  /** Milliseconds from the request's arrival to its answer. */
  took: number;
  /** The transaction that is open now, for the next request; absent: there is none. */
  transaction_id?: string;
  /** The number by which UNDO takes its last commit back; absent: it kept no history. */
  change_id?: string;
}

/** Of a statement that has rows, or of one that has none. */
export type SqlResult = RowsResult | MessageResult;

/** Rows, as arrays in the order of `schema`. */
export interface RowsResult {
  /** The columns. */
  schema: Column[];
  /** The rows. */
  rows: Cell[][];
  /** Their number. */
  row_count: number;
  /** The user whose rows were read. */
  as_user: string;
}

/** What a statement without rows did. */
export interface MessageResult {
  /** Number of rows that it inserted, updated or deleted. */
  row_count: number;
  /** The same in words. */
  message: string;
  /** The user as whom it ran. */
  as_user: string;
}

/** The answer to a request that failed. */
export interface SqlFailure {
  status: "error";
  /** Always empty. */
  results: SqlResult[];
  /** Milliseconds from the request's arrival to its answer. */
  took: number;
  /** What went wrong. */
  error: SqlError;
  /** The transaction that has failed, and takes ROLLBACK or ROLLBACK TO only; absent: there is none any more. */
  transaction_id?: string;
}

/** Why a statement failed. */
export interface SqlError {
  /** One of the codes of api/errors.def. */
  code: string;
  /** PostgreSQL's five characters. */
  sqlstate: string;
  /** A sentence for people. */
  message: string;
  /** The statement that failed; for dba and system. */
  details?: string;
  /** Where in the request's text, in bytes from 1 on. */
  position?: number;
  /** What may help. */
  hint?: string;
  /** The same request may succeed later. */
  retryable?: boolean;
}

/** The answer of any other endpoint to a request that failed. */
export interface ErrorResponse {
  /** A code, such as `unauthorized`. */
  error: string;
  /** A sentence for people. */
  message?: string;
  /** `EXPORT_NOT_FOUND`, where `error` is the sentence. */
  code?: string;
  /** When to come again. */
  retry_after_seconds?: number;
  /** Size of a body that is too large. */
  size_bytes?: number;
  /** The largest body that is accepted. */
  max_bytes?: number;
}

/** Who logs in: `user` or `email`, and `password`; or a `code` alone. */
export interface LoginRequest {
  /** The user's id. */
  user?: string;
  /** The user's e-mail address, in any case. */
  email?: string;
  /** The password. */
  password?: string;
  /** From `/v1/api/auth/code`: logs root in, once, on the server's own machine. */
  code?: string;
}

/** A code for one login. */
export interface LoginCode {
  /** For `/v1/api/auth/login`. */
  code: string;
  /** How long it is good. */
  expires_in_seconds: number;
}

/** A login at an identity provider, by code with PKCE. */
export interface AuthorizeRequest {
  /** One of `providers` of `/v1/api/auth/status`. */
  provider: string;
  /** Where the browser comes back to. The provider must know it. */
  redirect_uri: string;
  /** A random text, which comes back with the browser: the client compares it. */
  state: string;
  /** SHA-256 of a random `code_verifier`, in base64url. */
  code_challenge: string;
}

/** Where a person logs in. */
export interface AuthorizeResponse {
  /** The provider's page. */
  url: string;
}

/** The second half of a login at an identity provider. */
export interface ExchangeRequest {
  /** As in the first half. */
  provider: string;
  /** As in the first half. */
  redirect_uri: string;
  /** The parameter `code` with which the browser has come back. */
  code: string;
  /** The parameter `iss`, when there is one. */
  iss?: string;
  /** What `code_challenge` was made of; at least 43 characters. */
  code_verifier: string;
}

/** Tokens, which are set as cookies too. */
export interface LoginResponse {
  /** Who has logged in. */
  user: User;
  /** Whether the user is an administrator: dba or system. */
  admin_ui_access: boolean;
  /** When `access_token` ends. */
  expires_at: string;
  /** Goes with each request: `Authorization: Bearer ...`. */
  access_token: string;
  /** Gets new tokens, once. */
  refresh_token: string;
  /** When `refresh_token` ends. */
  refresh_expires_at: string;
}

/** A user. */
export interface User {
  /** The user's id. */
  id: string;
  /** What the user may do. */
  role: "user" | "service" | "dba" | "system";
  /** The user's e-mail address. */
  email: string | null;
  /** The user has yet to sign up. */
  is_anonymous?: boolean;
  /** When the user was created. */
  created_at: string;
  /** When the user was changed last. */
  updated_at: string;
}

/** A new account. */
export interface SignupRequest {
  /** The address to log in with. */
  email: string;
  /** Required if addresses are not confirmed. Otherwise it only lets an anonymous user confirm on another device. */
  password?: string;
}

/** What became of a sign-up. */
export interface SignupResponse {
  /** Null when the address has to be confirmed first. */
  session: LoginResponse | null;
  /** A sentence for people. */
  message: string;
}

/** The answer to a mail of the type `confirm`. */
export interface ConfirmRequest {
  /** From the mail. */
  token: string;
  /** The password that the account gets. */
  password: string;
}

/** A forgotten password. */
export interface RecoverRequest {
  /** The address of the account. */
  email: string;
}

/** The answer to a mail of the type `reset` or `exists`. */
export interface ResetRequest {
  /** From the mail. */
  token: string;
  /** The password from now on. */
  password: string;
}

/** Asks for messages. */
export interface ConsumeRequest {
  /** The topic: `namespace.topic`. */
  topic_id: string;
  /** The consumer group. Without one, messages of `partition_id` are shown, and nobody holds them. */
  group_id?: string;
  /** Tells consumers of one account apart: each acknowledges what it got itself. */
  consumer_id?: string;
  /** Where a group begins that is new: `Latest` when it is not given. */
  start?: "Latest" | "Earliest" | { Offset: number } | { offset: number };
  /** One partition. Without it messages come from all of them. */
  partition_id?: number;
  /** The most messages of one answer: 1 to 1000, else 100. */
  limit?: number;
  /** How long to wait for a message: up to 20, and 2 when it is not given; 0 answers at once. */
  timeout_seconds?: number;
}

/** Messages, in the order of their offsets within a partition. */
export interface ConsumeResponse {
  /** What this consumer holds now, until it is acknowledged. */
  messages: TopicMessage[];
  /** Behind the last message; without one: where the group stands. */
  next_offset: number;
  /** The partition that `next_offset` is about. */
  partition_id: number;
  /** Whether there were as many messages as were asked for. */
  has_more: boolean;
}

/** A message of a topic. */
export interface TopicMessage {
  /** The topic. */
  topic_id: string;
  /** Its partition. */
  partition_id: number;
  /** Its place there: 0, 1, 2 ... */
  offset: number;
  /** Base64 of the row's JSON, or of what was published. */
  payload: string;
  /** Types of the row's columns whose JSON is not the value itself, such as times. Not of keys alone. */
  types?: Record<string, DataType>;
  /** The row's primary key as text; the key that it was published with. */
  key: string | null;
  /** When it was written, in milliseconds since 1970. */
  timestamp_ms: number;
  /** Whose row it is. */
  user?: string;
  /** `Insert`, `Update`, `Delete`, or `Publish`. */
  op: string;
  /** How often it was handed out to the group: 1 for the first time. */
  delivery_count: number;
}

/** Acknowledges messages. */
export interface TopicAckRequest {
  /** The topic. */
  topic_id: string;
  /** The consumer group. */
  group_id: string;
  /** As in the request that got them. */
  consumer_id?: string;
  /** The partition. Without it: 0, or with `upto_offset` all of them. */
  partition_id?: number;
  /** Everything up to and with this offset that the consumer has got. */
  upto_offset?: number;
  /** This message alone. */
  offset?: number;
}

/** What is acknowledged, on disk. */
export interface TopicAckResponse {
  /** Always true. */
  success: boolean;
  /** Everything up to it is acknowledged; -1: nothing is. */
  acknowledged_offset: number;
}

/** Gives a message back. */
export interface TopicNackRequest {
  /** The topic. */
  topic_id: string;
  /** The consumer group. */
  group_id: string;
  /** As in the request that got it. */
  consumer_id?: string;
  /** The partition: 0 when it is not given. */
  partition_id?: number;
  /** The message. */
  offset?: number;
  /** How long it rests before it is handed out again. */
  delay_seconds?: number;
  /** Why: `system.topic_groups` tells it to who looks after the group. */
  reason?: string;
}

/** It will be delivered again. */
export interface TopicNackResponse {
  /** Always true. */
  success: boolean;
}

/** Tells what a consumer still works on, or has taken ahead. */
export interface TopicRenewRequest {
  /** The topic. */
  topic_id: string;
  /** The consumer group. */
  group_id: string;
  /** As in the request that got them. */
  consumer_id?: string;
  /** The messages, at most 1000. */
  messages: HeldMessage[];
}

/** A message by its place. */
export interface HeldMessage {
  /** Its partition. */
  partition_id?: number;
  /** Its offset. */
  offset?: number;
}

/** The messages are held longer, but for those that are lost. */
export interface TopicRenewResponse {
  /** So long from now on, as the topic's option says. */
  visibility_timeout_seconds: number;
  /** Those that the consumer holds no longer: they are done, or somebody else's. */
  lost: HeldMessage[];
}

/** A message. */
export interface PublishRequest {
  /** The topic. */
  topic_id: string;
  /** Messages of one key stay in order. */
  key?: string;
  /** The message: any text. */
  value: string;
}

/** Where the message lies, on disk. */
export interface PublishResponse {
  /** Its partition. */
  partition_id: number;
  /** Its offset. */
  offset: number;
}

/** A change of one's own password. */
export interface PasswordRequest {
  /** The password until now. */
  old_password: string;
  /** The password from now on. */
  new_password: string;
}

/** It is done. */
export interface MessageResponse {
  /** A sentence for people. */
  message: string;
}

/** The caller. */
export interface MeResponse {
  /** Who the token belongs to. */
  user: User;
  /** Whether the user is an administrator: dba or system. */
  admin_ui_access: boolean;
}

/** The first administrator of a new server. */
export interface SetupRequest {
  /** Id of a user that is created with the role dba. */
  user: string;
  /** The password of that user. */
  password: string;
  /** The password of root. */
  root_password: string;
  /** The e-mail address of that user. */
  email?: string;
}

/** The first administrator was created. */
export interface SetupResponse {
  /** The new user. */
  user: User;
  /** A sentence for people. */
  message: string;
}

/** Whether the server is set up. */
export interface SetupStatus {
  /** No administrator has a password yet. */
  needs_setup: boolean;
  /** The same in words. */
  message: string;
  /** Identity providers at which the console and `kalam` can log in. */
  providers?: Provider[];
}

/** An identity provider. */
export interface Provider {
  /** As in the server's configuration. */
  name: string;
}

/** Whether the server is well. */
export interface Health {
  /** Whether it can run statements. */
  status: "healthy" | "unhealthy";
  /** Version of the server. */
  version: string;
  /** Version of these messages, the first part of each path. */
  api_version: string;
  /** When the server was built. */
  build_date: string;
}

/** The answer to a supervisor or a load balancer. */
export interface Probe {
  /** The first three with 200, the others with 503: why not. */
  status: "live" | "ready" | "leader" | "starting" | "stopping" | "no_leader" | "filling" | "disk_full" | "follower";
  /** While it is filled: how much it has of what the others have. */
  percent?: number;
}

/** Whether the server is well, with its nodes. */
export interface ClusterHealth {
  /** Whether it can run statements. */
  status: "healthy" | "unhealthy";
  /** Version of the server. */
  version: string;
  /** When the server was built. */
  build_date: string;
  /** Whether it is one of several servers. */
  is_cluster_mode: boolean;
  /** Name of the cluster. */
  cluster_id: string;
  /** The node that answers. */
  node_id: number;
  /** Whether that node leads. */
  is_leader: boolean;
  /** Number of shards. */
  total_groups: number;
  /** Shards that the node leads. */
  groups_leading: number;
  /** Term of the leader. */
  current_term: number;
  /** Commits since the start; in a cluster, the last entry of its log that this node has applied. */
  last_applied: number;
  /** Milliseconds since most nodes answered. */
  millis_since_quorum_ack: number;
  /** The nodes; only callers on the same machine see them. */
  nodes: Node[];
}

/** A node of the cluster. */
export interface Node {
  /** Its number. */
  node_id: number;
  /** Its part in the cluster. */
  role: "leader" | "follower" | "learner" | "candidate";
  /** Whether it works. */
  status: "active" | "offline";
  /** Where it serves HTTP. */
  api_addr: string;
  /** It is the node that answers. */
  is_self: boolean;
  /** It leads. */
  is_leader: boolean;
  /** Commits that it has yet to apply. */
  replication_lag: number | null;
  /** How far it has caught up. */
  catchup_progress_pct: number | null;
  /** Name of its machine. This and what follows: of the node that answers alone. */
  hostname?: string;
  /** Memory that it uses, in MiB. */
  memory_usage_mb?: number;
  /** Share of one core that it has used since its start. */
  cpu_usage_percent?: number;
  /** Seconds since its start. */
  uptime_seconds?: number;
  /** The same in words. */
  uptime_human?: string;
}

/** What answers at the server's address. */
export interface ServerInfo {
  /** `KalamDB`. */
  name: string;
  /** Version of the server. */
  version: string;
  /** Version of these messages, the first part of each path. */
  api_version: string;
  /** Path for SQL. */
  sql: string;
  /** Path for logging in. */
  login: string;
  /** Path for live queries. */
  websocket: string;
  /** Path for probes. */
  health: string;
}

/** What every message has. */
export interface AnyMessage {
  /** Which one it is; absent: `subscribe`. */
  type?: string;
}

/** Shows a token: the first message of a connection whose request had none, later to prolong it. */
export interface Authenticate {
  type: "authenticate";
  /** `jwt`. */
  method?: string;
  /** An access token. */
  token: string;
  /** How messages shall be sent. */
  protocol?: Protocol;
  /** The client knows other servers, and goes there when `moving` asks for it. */
  moves?: boolean;
}

/** How messages are sent. */
export interface Protocol {
  /** `json`. */
  serialization?: string;
  /** `gzip`: messages of 512 bytes or more are binary frames with gzip; `none`, which is the default. */
  compression?: string;
}

/** Starts a live query. */
export interface Subscribe {
  type: "subscribe";
  /** The query. */
  subscription?: Subscription;
  /** Several queries, in place of `subscription`. */
  subscriptions?: Subscription[];
  /** The caller's id, to follow all USER tables in place of a query. */
  userId?: string;
  /** With `userId`: the highest `_seq` that the client has seen. */
  lastMsgId?: string;
}

/** A live query. */
export interface Subscription {
  /** Chosen by the client; a second query with the same id takes the place of the first. */
  id: string;
  /** A SELECT. */
  sql: string;
  /** Values for $1, $2 and so on. */
  params?: unknown[];
  /** Absent or null: changes only, without the rows there are. */
  options?: SubscribeOptions;
}

/** Which rows come first. `{}`: all there are. */
export interface SubscribeOptions {
  /** Only what has changed since this `_seq`. */
  from?: string;
  /** Only the newest rows, so many. */
  last_rows?: number;
  /** Rows in a message, at most. */
  batch_size?: number;
  /** Tell when rows have moved to the table's storage. */
  flush_events?: boolean;
}

/** Ends a live query or a consumer; there is no answer. */
export interface Unsubscribe {
  type: "unsubscribe";
  /** Its id. */
  subscription_id: string;
}

/** Accepted from older clients; batches come without being asked for. */
export interface NextBatch {
  type: "next_batch";
  /** Id of the live query. */
  subscription_id?: string;
  /** That of the last batch. */
  last_seq_id?: string;
}

/** Keeps the connection; there is no answer. */
export interface Ping {
  type: "ping";
}

/** Asks to be told when all live queries have got what is committed now; `synced` answers. */
export interface Sync {
  type: "sync";
  /** Chosen by the client. */
  id?: number;
}

/** Starts a consumer of a topic, which gets messages as they come. */
export interface Consume {
  type: "consume";
  /** What it consumes. */
  consume: Consumer;
}

/** A consumer of a topic. */
export interface Consumer {
  /** Chosen by the client; a second consumer with the same id takes the place of the first. */
  id: string;
  /** The topic: `namespace.topic`. */
  topic_id: string;
  /** The consumer group: each message goes to one of its consumers at a time. */
  group_id: string;
  /** Where a group begins that is new: `Latest` when it is not given. */
  start?: "Latest" | "Earliest" | { Offset: number } | { offset: number };
  /** One partition. Without it messages come from all of them. */
  partition_id?: number;
  /** The most messages that it holds at a time: 1 to 1000, else 100. */
  max_in_flight?: number;
}

/** Acknowledges messages of a consumer; `ack_done` answers. Either `upto_offset` or `offset`. */
export interface Ack {
  type: "ack";
  /** The consumer. */
  id: string;
  /** The partition. Without it: 0, or with `upto_offset` all of them. */
  partition_id?: number;
  /** Everything up to and with this offset that the consumer has got. */
  upto_offset?: number;
  /** This message alone. */
  offset?: number;
}

/** Gives a message back; `ack_done` answers. */
export interface Nack {
  type: "nack";
  /** The consumer. */
  id: string;
  /** The partition: 0 when it is not given. */
  partition_id?: number;
  /** The message. */
  offset?: number;
  /** How long it rests before it is handed out again. */
  delay_seconds?: number;
  /** Why: `system.topic_groups` tells it to who looks after the group. */
  reason?: string;
}

/** A server of the cluster. */
export interface ClusterNode {
  /** Its number. */
  node_id: number;
  /** Its cluster.api_addr, which may work inside the servers' own network only. */
  url: string;
}

/** The cluster that this server is part of. */
export interface Cluster {
  /** Made when it was founded. */
  id: string;
  /** 1, and one more after each recovery. Leave a server with a lower one than you have seen. */
  incarnation: number;
  /** After a recovery: `?cluster=…&`. Put it behind each path, and servers with a lower one answer 503. */
  query?: string;
  /** Its servers; none when they have one server.public_origin. */
  nodes: ClusterNode[];
}

/** The token was accepted. */
export interface AuthSuccess {
  type: "auth_success";
  /** The user's id. */
  user: string;
  /** What the user may do. */
  role: "user" | "service" | "dba" | "system";
  /** How messages are sent. */
  protocol: Protocol;
  /** Not of a server by itself. */
  cluster?: Cluster;
}

/** The token was refused; the server closes the connection. */
export interface AuthError {
  type: "auth_error";
  /** A sentence for people. */
  message: string;
}

/** A live query has begun, or its columns have changed. */
export interface SubscriptionAck {
  type: "subscription_ack";
  /** Its id. */
  subscription_id: string;
  /** Always 0: nobody has counted the rows. */
  total_rows: number;
  /** That of the first batch. */
  batch_control: BatchControl;
  /** The columns. */
  schema: Column[];
  /** The query's ORDER BY, for clients that keep its rows sorted. */
  order?: OrderKey[];
  /** What a new row of the table has in columns that are not given, for clients that show it before it is written. */
  defaults?: Record<string, Cell | { function: "NOW()" | "CURRENT_USER()" }>;
  /** The rows that the client has are out of date: all of them follow. */
  resync?: boolean;
}

/** A column that rows are ordered by. */
export interface OrderKey {
  /** Its name, one of `schema`. */
  column: string;
  /** The highest value comes first. */
  desc: boolean;
  /** NULL comes first, whatever the direction. */
  nulls_first: boolean;
  /** The query does not select it: it is sent for the order alone. */
  hidden?: boolean;
}

/** How far the rows of a live query have come. */
export interface BatchControl {
  /** Number of the batch, from 0 on. */
  batch_num: number;
  /** More batches follow. */
  has_more: boolean;
  /** `ready`: the client has all rows. */
  status: "loading" | "loading_batch" | "ready";
  /** Where to resume from, with `from`. */
  last_seq_id: string | null;
}

/** Rows that were there when the live query began, or that have changed since `from`. */
export interface InitialDataBatch {
  type: "initial_data_batch";
  /** Id of the live query. */
  subscription_id: string;
  /** The rows. */
  rows: Row[];
  /** Whether there are more. */
  batch_control: BatchControl;
}

/** The result of a live query has changed. */
export type Change = ChangeEvent & {
  type: "change";
  /** Id of the live query. */
  subscription_id: string;
  /** The result is between two states: the next change belongs to the same one. */
  has_more?: boolean;
};

/** What has changed. */
export type ChangeEvent = InsertEvent | UpdateEvent | DeleteEvent | FlushEvent;

/** Rows are new in the result. */
export interface InsertEvent {
  change_type: "insert";
  /** The rows. */
  rows: Row[];
}

/** Rows of the result have other values. */
export interface UpdateEvent {
  change_type: "update";
  /** The rows as they are now. */
  rows: Row[];
  /** What was different, and what a client finds the row by. */
  old_values: Row[];
}

/** Rows are gone from the result. */
export interface DeleteEvent {
  change_type: "delete";
  /** The rows as they were, or at least what a client finds them by. */
  old_values: Row[];
}

/** Rows that the query reads have moved to the table's storage; the result stays as it is. */
export interface FlushEvent {
  change_type: "flush";
  /** The table, with its namespace. */
  table: string;
  /** Number of row versions that have moved. */
  row_count: number;
  /** The highest `_seq` among them. */
  _seq: string;
}

/** A consumer has begun: it misses nothing from now on. */
export interface ConsumeAck {
  type: "consume_ack";
  /** Its id. */
  id: string;
}

/** Messages for a consumer. */
export interface TopicMessages {
  type: "topic_messages";
  /** Its id. */
  id: string;
  /** What it holds now, until it acknowledges or gives back each. */
  messages: TopicMessage[];
}

/** An `ack` or `nack` was carried out, or failed. */
export interface AckDone {
  type: "ack_done";
  /** The consumer. */
  id: string;
  /** The partition. */
  partition_id: number;
  /** Everything up to it is acknowledged, on disk; -1: nothing is. */
  acknowledged_offset: number;
  /** Why nothing was acknowledged or given back. The consumer goes on. */
  error?: string;
}

/** A message could not be carried out, or a live query or consumer has ended. */
export interface LiveError {
  type: "error";
  /** Id of the live query or consumer, or what else it is about: `protocol`, `rate_limit`, `invalid_subscription`. */
  subscription_id: string;
  /** What went wrong. */
  code: string;
  /** PostgreSQL's five characters. */
  sqlstate: string;
  /** A sentence for people. */
  message: string;
}

/** Every change that was committed before the `sync` came has been sent before this message. */
export interface Synced {
  type: "synced";
  /** That of the `sync`. */
  id: number;
}

/** The server stops, is cut off or has too many clients: connect to another one, then close this connection. */
export interface Moving {
  type: "moving";
  /** Do it at any moment of this time, so that not all come at once. */
  within_ms: number;
}

/** What a client sends over a WebSocket. */
export type ClientMessage = Authenticate | Subscribe | Unsubscribe | NextBatch | Ping | Sync | Consume | Ack | Nack;

/** What the server sends over a WebSocket. */
export type ServerMessage =
  | AuthSuccess
  | AuthError
  | SubscriptionAck
  | InitialDataBatch
  | Change
  | LiveError
  | Synced
  | Moving
  | ConsumeAck
  | TopicMessages
  | AckDone;

/** Bodies by method and path. */
export interface Endpoints {
  /** Runs SQL statements. */
  'POST /v1/api/sql': { request: SqlRequest; answer: SqlResponse; error: SqlFailure };
  /** Runs the COPY .. FROM STDIN in ?sql= with the rows that are the body, of any length. */
  'POST /v1/api/copy': { request: undefined; answer: SqlResponse; error: SqlFailure };
  /** Exchanges a password, or a code, for tokens. */
  'POST /v1/api/auth/login': { request: LoginRequest; answer: LoginResponse; error: ErrorResponse };
  /** Makes a code for one login as root. For the local root token alone. */
  'POST /v1/api/auth/code': { request: undefined; answer: LoginCode; error: ErrorResponse };
  /** Begins a login at an identity provider: says where the browser has to go. */
  'POST /v1/api/auth/authorize': { request: AuthorizeRequest; answer: AuthorizeResponse; error: ErrorResponse };
  /** Exchanges the code with which the browser has come back from an identity provider for tokens. */
  'POST /v1/api/auth/exchange': { request: ExchangeRequest; answer: LoginResponse; error: ErrorResponse };
  /** Exchanges a refresh token, sent as Bearer or as a cookie, for new tokens. */
  'POST /v1/api/auth/refresh': { request: undefined; answer: LoginResponse; error: ErrorResponse };
  /** Ends the session of the token that is presented. */
  'POST /v1/api/auth/logout': { request: undefined; answer: MessageResponse; error: ErrorResponse };
  /** Changes one's own password and ends all earlier tokens. */
  'POST /v1/api/auth/password': { request: PasswordRequest; answer: LoginResponse; error: ErrorResponse };
  /** Makes an account. With the token of an anonymous user, that one gets the address and the password. */
  'POST /v1/api/auth/signup': { request: SignupRequest; answer: SignupResponse; error: ErrorResponse };
  /** Makes an anonymous user and logs it in. */
  'POST /v1/api/auth/anonymous': { request: undefined; answer: LoginResponse; error: ErrorResponse };
  /** Completes a sign-up with the token of its mail, sets the password, and logs in. */
  'POST /v1/api/auth/confirm': { request: ConfirmRequest; answer: LoginResponse; error: ErrorResponse };
  /** Asks for the mail with which a forgotten password is reset. */
  'POST /v1/api/auth/recover': { request: RecoverRequest; answer: MessageResponse; error: ErrorResponse };
  /** Sets a password with the token of that mail, ends all earlier tokens, and logs in. */
  'POST /v1/api/auth/reset': { request: ResetRequest; answer: LoginResponse; error: ErrorResponse };
  /** Says who the caller is. */
  'GET /v1/api/auth/me': { request: undefined; answer: MeResponse; error: ErrorResponse };
  /** Sets the first passwords of a new server. */
  'POST /v1/api/auth/setup': { request: SetupRequest; answer: SetupResponse; error: ErrorResponse };
  /** Says whether an administrator has a password yet. */
  'GET /v1/api/auth/status': { request: undefined; answer: SetupStatus; error: ErrorResponse };
  /** Hands out messages of a topic; waits for the first one when asked to. */
  'POST /v1/api/topics/consume': { request: ConsumeRequest; answer: ConsumeResponse; error: ErrorResponse };
  /** Acknowledges messages: a group does not get them again. */
  'POST /v1/api/topics/ack': { request: TopicAckRequest; answer: TopicAckResponse; error: ErrorResponse };
  /** Gives a message back, to be handed out again. */
  'POST /v1/api/topics/nack': { request: TopicNackRequest; answer: TopicNackResponse; error: ErrorResponse };
  /** Goes on holding messages that take longer. */
  'POST /v1/api/topics/renew': { request: TopicRenewRequest; answer: TopicRenewResponse; error: ErrorResponse };
  /** Publishes a message that no row tells of. */
  'POST /v1/api/topics/publish': { request: PublishRequest; answer: PublishResponse; error: ErrorResponse };
  /** Says whether the server is well; 503 when it is not. */
  'GET /health': { request: undefined; answer: Health; error: ErrorResponse };
  /** Answers 200 as long as the process runs. */
  'GET /health/live': { request: undefined; answer: Probe; error: ErrorResponse };
  /** Says whether to send requests; 503 when not. */
  'GET /health/ready': { request: undefined; answer: Probe; error: ErrorResponse };
  /** Says whether this node leads; 503 when it does not. */
  'GET /health/leader': { request: undefined; answer: Probe; error: ErrorResponse };
  /** The same, with the server's nodes. */
  'GET /v1/api/cluster/health': { request: undefined; answer: ClusterHealth; error: ErrorResponse };
  /** Names the server and its main addresses. */
  'GET /': { request: undefined; answer: ServerInfo; error: ErrorResponse };
}
