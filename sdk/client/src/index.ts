// The public API of `@kalamdb/client`.
export * from './values/index.js'; // This comes first, because bundles in that order compress better.
export type { AccountCalls } from './account.js';
export type { AllowedSource, AllowedSql, AllowedWatch, PageSchema, TableOf } from './allowed.js';
export {
  Auth,
  type AuthCredentials,
  type AuthProvider,
  type BasicAuthCredentials,
  type JwtAuthCredentials,
} from './auth.js';
export type { LiveCalls } from './callbacks.js';
export { createClient, type Client, type ClientOptions, type Unsubscribe } from './client.js';
export { core, type Core, type LogoutOptions } from './core.js';
export { KalamError } from './errors.js';
export type * from './events.js';
export type { FileCalls, UploadProgress } from './files.js';
export type { RequestOptions } from './http.js';
export type { EventsOptions, Iterators, RowEvent } from './iterate.js';
export type * from './keys.js';
export type * from './live.js';
export { LogLevel, type LogEntry, type LogListener } from './log.js';
export type * from './messages.js';
export {
  sql,
  type QueryCalls,
  type QueryResponse,
  type QueryResult,
  type Results,
  type Statement,
  type Transaction,
} from './queries.js';
export type { AnyTables, QueryArguments, RowOf, Tables } from './schema.js';
export type { SessionCalls } from './session.js';
export type { ConnectionError, DisconnectReason } from './socket.js';
export { quoteTable, tablePath } from './statements.js';
export type * from './storage.js';
export type { TransactionOptions } from './transaction.js';
export type * from './watch.js';
export type { NativeFile } from './uploads.js';
export { rowRequest } from './writes.js'; // for `@kalamdb/e2e`
