// Connects encryption to a client by wrapping its requests, its socket and its offline queue. The layers above these
// wrappers see plaintext. The network, IndexedDB and messages between tabs are below them, and see ciphertext.
import {
  KalamError,
  rowRequest,
  type KeyHooks,
  type KeysHost,
  type Row,
  type RowWrite,
  type SqlRequest,
  type SqlResponse,
} from '@kalamdb/client';
import { decrypt, encrypt } from './cell.js';
import { isEncrypted, type Columns, type Plaintext } from './columns.js';
import { replacedKeyOf, type Vault } from './vault.js';

interface Subscription {
  sql: string;
  read?: ReturnType<Columns['reader']>;
  /** True if a cell was delivered without its key, so that the rows must be loaded again after unlocking. */
  isLocked?: boolean;
}

/** Returns a function that runs tasks one at a time. An exception is reported as uncaught, and later tasks run. */
function createSequence(): (task: () => unknown) => void {
  let last: Promise<unknown> = Promise.resolve();
  return (task) => {
    last = last.then(task).catch((error) =>
      setTimeout(() => {
        throw error;
      }),
    );
  };
}

const errorsOf = (row: Row) => Object.values(row).filter((cell) => cell instanceof KalamError);

/**
 * Decrypts the messages of a socket in order. Messages that are still waiting when the connection ends are dropped, as
 * if the network had lost them: each subscription resumes after the last message that it has received.
 */
const wrapSocket =
  (host: KeysHost, vault: Vault, columns: Columns): KeyHooks['socket'] =>
  (create) =>
  (servers, options, tokens, events) => {
    const subscriptions = new Map<string, Subscription>();
    const inOrder = createSequence();
    let connection = 0;
    const dropping =
      <A extends unknown[]>(callback: (...args: A) => void) =>
      (...args: A) => {
        connection++;
        callback(...args);
      };

    async function open(message: Parameters<typeof events.message>[0]): Promise<typeof message> {
      const subscription = 'subscription_id' in message && subscriptions.get(message.subscription_id);
      if (!subscription) {
        return message;
      }
      if (message.type === 'subscription_ack') {
        subscription.read = columns.reader(subscription.sql, message.schema);
      }
      const opened = { ...message } as typeof message & { rows?: Row[]; old_values?: Row[] };
      for (const part of ['rows', 'old_values'] as const) {
        if (opened[part] && subscription.read) {
          const rows = (opened[part] = await subscription.read(opened[part]));
          subscription.isLocked ||= rows.flatMap(errorsOf).some(({ code }) => code === 'LOCKED');
        }
      }
      return opened;
    }

    const socket = create(servers, options, tokens, {
      opened: dropping((user) => {
        // Forget the subscriptions that have ended. The client subscribes again to the others during this call.
        const ended = new Map(subscriptions);
        events.opened(user);
        ended.forEach((before, id) => subscriptions.get(id) === before && subscriptions.delete(id));
      }),
      silent: () => events.silent(),
      lost: dropping(events.lost),
      failed: dropping(events.failed),
      message(message) {
        const mine = connection;
        inOrder(async () => {
          const opened = mine === connection && (await open(message));
          if (opened && mine === connection) {
            events.message(opened);
          }
        });
      },
    });

    vault.onUnlock.add(() =>
      inOrder(() =>
        subscriptions.forEach((subscription, id) => {
          if (subscription.isLocked) {
            subscription.isLocked = false;
            host.reload(id);
          }
        }),
      ),
    );

    const send: typeof socket.send = (message) => {
      if (message.type === 'subscribe') {
        const { id, sql, options } = message.subscription!;
        delete options?.deltas; // decryption needs complete rows
        subscriptions.set(id!, { ...subscriptions.get(id!), sql });
      } else if (message.type === 'unsubscribe') {
        subscriptions.delete(message.subscription_id);
      }
      socket.send(message);
    };
    return Object.assign(Object.create(socket) as typeof socket, { send, close: dropping(socket.close) });
  };

/** Decrypts queued writes for optimistic display, and encrypts cached rows. */
const wrapDevice =
  (
    { tokens }: KeysHost,
    vault: Vault,
    columns: Columns,
    openWrite: (write: RowWrite) => Promise<RowWrite>,
  ): KeyHooks['device'] =>
  (device) => ({
    ...device,
    writes: {
      ...device.writes,
      follow(name, listener) {
        const table = columns.find(name);
        if (!table) {
          return device.writes.follow(name, listener);
        }
        const inOrder = createSequence();
        let isFollowing = true;
        const unfollow = device.writes.follow(name, {
          began(write, isOld) {
            const { session } = tokens;
            inOrder(async () => {
              const opened = await openWrite(write);
              if (isFollowing && session === tokens.session) {
                listener.began(opened, isOld);
              }
            });
          },
          ended: (write, row) => inOrder(async () => listener.ended(write, row && (await columns.openRow(table, row)))),
        });
        return () => {
          isFollowing = false;
          unfollow();
        };
      },
    },

    async waiting() {
      const opened = await Promise.all((await device.waiting()).map(openWrite));
      // A write that has ended during decryption would be displayed forever.
      const remaining = new Set((await device.waiting()).map(({ id }) => id));
      return opened.filter(({ id }) => remaining.has(id));
    },

    // A cached result with encrypted columns is stored as one cell, the JSON `[rows, errors]`.
    async save(queryKey, cached) {
      if (!cached || !columns.reader((JSON.parse(queryKey) as { sql: string }).sql, cached.ack.schema)) {
        return device.save(queryKey, cached);
      }
      const { session } = tokens;
      const errors = cached.rows.flatMap((row, i) =>
        Object.entries(row).flatMap(([name, cell]) =>
          cell instanceof KalamError ? [[i, name, cell.code, cell.message]] : [],
        ),
      );
      const encrypted = await encrypt(await vault.current(), JSON.stringify([cached.rows, errors]));
      if (session === tokens.session) {
        await device.save(queryKey, { ...cached, rows: [], encrypted });
      }
    },

    async load(queryKey) {
      const cached = await device.load(queryKey);
      if (!cached?.encrypted) {
        return cached;
      }
      const [rows, errors] = await decrypt<[Row[], [number, string, string, string][]]>(
        await vault.current(),
        cached.encrypted,
      );
      errors.forEach(([i, name, code, message]) => (rows[i]![name] = new KalamError(code, message)));
      return { ...cached, rows };
    },
  });

export function createHooks(
  host: KeysHost,
  vault: Vault,
  columns: Columns,
): Omit<KeyHooks, 'clear' | 'verify' | 'confirm'> {
  /** The writes whose values are plaintext. The queue stores a copy, which takes its values from the request. */
  const unsealed = new WeakSet<RowWrite>();

  async function openWrite(write: RowWrite): Promise<RowWrite> {
    const table = columns.find(write.table);
    return table && !unsealed.has(write) ? { ...write, values: await columns.openRow(table, write.values) } : write;
  }

  async function openResponse({ sql = '', statements }: SqlRequest, response: SqlResponse): Promise<SqlResponse> {
    const results = await Promise.all(
      response.results.map(async (result, i) => {
        const read = 'schema' in result && columns.reader(statements?.[i]?.sql ?? sql, result.schema);
        return read ? { ...result, rows: await read(result.rows) } : result;
      }),
    );
    return { ...response, results };
  }

  return {
    socket: wrapSocket(host, vault, columns),
    device: wrapDevice(host, vault, columns, openWrite),
    isEncrypted: (table, column) => isEncrypted(columns.find(table), column),

    // `run` is called synchronously, with promises as parameters, so that requests stay in the order of the calls.
    run: (run) => async (request, options) => {
      const table = options?.row && columns.find(options.row.table);
      if (!table) {
        return openResponse(request, await run(request, options));
      }
      const row = columns.withPrimaryKey(table, options.row!);
      unsealed.add(row);
      const values = columns.sealValues(table, row);
      const sealed = { ...request, ...rowRequest({ ...row, values }, request.sql!.endsWith('RETURNING *')) };
      return openResponse(sealed, await run(sealed, { ...options, row }));
    },

    // All values are encrypted again, because the changes may include the primary key, and after a reset.
    async revise(write, changes) {
      const table = columns.find(write.table);
      if (!table) {
        return changes;
      }
      const values = { ...(await openWrite(write)).values };
      const key = await vault.current();
      for (const [name, cell] of Object.entries(write.values)) {
        const replaced = isEncrypted(table, name) && replacedKeyOf(key, cell);
        if (replaced) {
          values[name] = (await decrypt<Plaintext>(replaced, cell))[2];
        }
      }

      Object.assign(values, changes);
      const [error] = errorsOf(values);
      if (error) {
        throw error;
      }
      return columns.sealValues(table, columns.withPrimaryKey(table, { ...write, values }));
    },
  };
}
