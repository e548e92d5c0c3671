// The interface between the client and `@kalamdb/e2e`, which encrypts columns. Applications do not use these types.
import type { Core } from './core.js';
import type { encode } from './http.js';
import type { SqlRequest } from './messages.js';
import type { AttachedQueue } from './offline.js';
import type { SocketFactory } from './socket.js';
import type { tableParts } from './statements.js';
import type { Connection } from './subscriptions.js';
import type { RowWrite } from './writes.js';

export type { RowWrite };

/** The parts of a client that encryption needs. `run` bypasses encryption and the offline queue. */
export interface KeysHost extends Pick<Core, 'servers' | 'namespace' | 'tokens' | 'run'>, Pick<Connection, 'reload'> {
  encode: typeof encode;
  tableParts: typeof tableParts;
}

/** Wrappers that encrypt what is sent or stored, and decrypt what is received or loaded. */
export interface KeyHooks {
  run(run: Core['run']): Core['run'];
  socket(create: SocketFactory): SocketFactory;
  device(device: AttachedQueue): AttachedQueue;
  /** Rejects with `LOCKED` if a request that is about to be sent has values whose key was replaced. */
  verify(request: SqlRequest): Promise<void>;
  /** Rejects with `KEY_REPLACED` if a request that has committed has values whose key was replaced. */
  confirm(request: SqlRequest): Promise<void>;
  /** Returns the values to store when the application changes a queued write. */
  revise(write: RowWrite, changes: object): Promise<object>;
  /** Returns true if the application has listed the column as encrypted. */
  isEncrypted(table: string, column: string): boolean;
  /** Deletes a user's key from the device. The default is the current user. */
  clear(user?: string): Promise<void>;
}

export interface KeyProvider {
  /** Connects the keys to a client. Only `createClient` calls this. */
  attach(host: KeysHost): KeyHooks;
}
