// The writes on this device that wait for the server, or were refused. All tabs know the same ones: a change is stored
// in IndexedDB, then told to this tab and the others.
import type { Tokens } from './auth.js';
import { settled, type Database } from './database.js';
import { KalamError } from './errors.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import type { QueuedWrite } from './offline.js';
import { writtenRow, type Writes } from './writes.js';

export interface Stored extends QueuedWrite {
  /** Its key in the object store, by which they are in order. */
  id?: IDBValidKey;
  error?: KalamError;
  claimedBy?: string;
  claimedUntil?: number;
}

/** A change of a write. Without `write` it is gone. */
export interface News {
  key: string;
  /** Of a write that is gone, when this tab may not know it. */
  id?: IDBValidKey;
  write?: Stored;
  answer?: SqlResponse;
  error?: KalamError;
}

interface Caller {
  done(answer: SqlResponse): void;
  fail(error: unknown): void;
}

export interface Outbox {
  /** The user whose writes are meant: without a network, the last one who was here. */
  user: string | undefined;
  /** The writes of all users, in order. */
  all(): Stored[];
  /** Calls of this tab that have no answer yet, by the key of their write. */
  readonly callers: Map<string, Caller>;
  /** Tables whose writes never wait: they are sent at once, or not at all. */
  streams: readonly string[];
  /** The user's writes that wait for the server. */
  waiting(): Stored[];
  /** The user's writes that it has refused. */
  refused(): Stored[];
  /** Asks for the credentials; rejects when nobody was here before either. */
  who(): Promise<string>;
  /** Reads what earlier pages have left. */
  load(): Promise<void>;
  change(news: readonly News[], durability?: IDBTransactionDurability): Promise<void>;
  /** Tells of changes that are stored already. */
  tell(news: readonly News[]): void;
}

/** Errors lose their class on their way through the database, and to other tabs. */
export const packed = ({ code, message, ...more }: KalamError) => ({ ...more, code, message }) as KalamError;
export const unpacked = (error: KalamError) => new KalamError(error.code, error.message, error);

/** Comments and texts say nothing about the statement; a name in quotes is taken as it is. */
const ASIDE = /("(?:[^"]|"")*")|--.*|\/\*[^]*?\*\/|'(?:[^']|'')*'/g;
/** A write, and its table. */
const WRITES = new RegExp('^\\s*(?:with\\b[^]*?\\b)?(?:insert\\s+into|delete\\s+from|update(?=[^]*\\sset\\b))\\s+' +
  '((?:"(?:[^"]|"")*"|[^\\s("])+)', 'i');

/** The tables that the statements write to; '' for a statement that writes nothing. */
export const tablesOf = ({ sql = '', statements = [{ sql }] }: SqlRequest) =>
  statements.map((one) => WRITES.exec(one.sql.replace(ASIDE, (_, name?: string) => name ?? ' '))?.[1] ?? '');

/** `changed` is called after each change, with the outbox. */
export function createOutbox(
  name: string, tokens: Tokens, database: Database, writes: Writes, changed: (outbox: Outbox) => void): Outbox {
  const known = new Map<string, Stored>();
  const callers = new Map<string, Caller>();
  const channel = typeof BroadcastChannel === 'function' ? new BroadcastChannel(name) : undefined;
  (channel as { unref?(): void } | undefined)?.unref?.();
  const isWaiting = (write?: Stored) => write && !write.error && write.user === outbox.user;

  function hear({ key, write, answer, error = write?.error }: News): void {
    const before = known.get(key);
    if (write) {
      known.set(key, write); // in its place
    } else {
      known.delete(key);
    }
    const { row } = write ?? before ?? {};
    if (row && isWaiting(write) && !isWaiting(before)) {
      writes.began(row);
    } else if (row && isWaiting(before) && !isWaiting(write)) {
      writes.ended(row, answer ? writtenRow(answer) : null);
    }
    changed(outbox);
    const caller = callers.get(key);
    if (caller && (answer || error)) {
      callers.delete(key);
      answer ? caller.done(answer) : caller.fail(unpacked(error!));
    }
  }
  if (channel) {
    channel.onmessage = ({ data }: MessageEvent<News[]>) => data.forEach(hear);
  }

  const outbox: Outbox = {
    user: undefined,
    callers,
    streams: [],
    all: () => [...known.values()],
    waiting: () => outbox.all().filter(isWaiting),
    refused: () => outbox.all().filter((write) => write.error && write.user === outbox.user),

    async who() {
      try {
        const found = await tokens.user();
        if (found !== outbox.user) {
          outbox.user = found;
          database.write('user', found).catch(() => undefined);
          changed(outbox);
        }
      } catch (error) {
        if ((error as KalamError).code === 'NOT_LOGGED_IN') { // not for want of a network
          outbox.user = undefined;
          changed(outbox);
        }
        if (outbox.user === undefined || tokens.session > 0) {
          throw error;
        }
      }
      return outbox.user!;
    },

    async load() {
      const [found, ids] = await database.change('writes', (all) =>
        Promise.all([settled(all.getAll() as IDBRequest<Stored[]>), settled(all.getAllKeys())]));
      found.forEach((write, i) => known.has(write.key) || known.set(write.key, { ...write, id: ids[i] }));
      outbox.user ??= (await database.read('user')) as string | undefined;
      outbox.streams = ((await database.read('streams')) as string[] | undefined) ?? [];
      if (known.size > 0) {
        await outbox.who();
        changed(outbox);
      }
    },

    async change(news, durability) {
      const ids = await database.change('writes', (all) =>
        Promise.all(news.map(({ key, write, id = write?.id ?? known.get(key)?.id }) =>
          write ? settled(id ? all.put(write, id) : all.add(write)) : id && settled(all.delete(id)))), durability);
      outbox.tell(news.map((one, i) => one.write ? { ...one, write: { ...one.write, id: ids[i] } } : one));
    },

    tell(news) {
      channel?.postMessage(news);
      news.forEach(hear);
    },
  };
  return outbox;
}
