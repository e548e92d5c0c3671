// `createClient`: combines all groups of methods into one client, on top of a shared core.
import { createWatches, type WatchCalls } from './watch.js'; // first, for a smaller compressed bundle
import { createAccount, withoutAccount, type Account, type AccountCalls } from './account.js';
import { createLiveCalls, type LiveCalls } from './callbacks.js';
import { createOlderLiveCalls, type OlderLiveCalls } from './compat/subscribe.js';
import { core, createCore, type Core } from './core.js';
import { createFileCalls, type FileCalls } from './files.js';
import { createIterators, type Iterators } from './iterate.js';
import { createQueryCalls, type QueryCalls } from './queries.js';
import type { AnyTables, Tables } from './schema.js';
import { createSessionCalls, type SessionCalls, type SessionOptions } from './session.js';
import type { PlainOptions } from './values/plain.js';

export interface ClientOptions extends SessionOptions, PlainOptions {}

/** Ends a subscription. */
export type Unsubscribe = () => Promise<void>;

/** A KalamDB client. `S` is the `Schema` type that `kalam types` generates. */
export interface Client<S extends Tables<S> = AnyTables>
  extends QueryCalls<S>,
    FileCalls<S>,
    LiveCalls<S>,
    Iterators<S>,
    OlderLiveCalls<S>,
    SessionCalls,
    AccountCalls,
    WatchCalls<S> {
  readonly [core]: Core;
}

/** Creates a client, which sends nothing until its first call. Throws a `TypeError` if `url` is missing or invalid. */
export function createClient<S extends Tables<S> = AnyTables>(initial: ClientOptions): Client<S> {
  const options = { ...initial }; // a copy, because setters such as `setLogLevel` modify it
  const server = createCore(options, (...call) => account!.credentials(...call));
  const account: Account | undefined =
    options.auth || options.authProvider ? undefined : createAccount(server, options);
  const queries = createQueryCalls(server, options);
  const live = createLiveCalls(server.live);
  return {
    ...queries,
    ...createFileCalls(server),
    ...live,
    ...createIterators(server.live, options),
    ...createOlderLiveCalls(live),
    ...createSessionCalls(server, options),
    ...(account?.calls ?? withoutAccount(server)),
    ...createWatches({ ...server, options }, account?.calls.onUser),
    [core]: server,
  } satisfies Client as never; // `S` restricts only the types
}
