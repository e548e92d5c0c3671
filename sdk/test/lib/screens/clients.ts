// Gives screens.test.ts one interface to the watches of the TypeScript SDK and of the Python SDK.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { Auth, core, createClient, LogLevel, plainValue, type Watch } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { createItems } from '../native.js';
import { spawnPython } from '../python.js';

/** A row as pairs of a column's name and value. */
export type Cells = [name: string, value: unknown][];

export interface Screens {
  /** The time that a watch may need to show a commit after `sync`. */
  readonly patienceMs: number;
  /** Replaces all watches. */
  open(queries: string[]): Promise<void>;
  /** Waits for all commits, if the SDK can. */
  sync(): Promise<void>;
  /** Returns the rows that a watch shows, and those of a new SELECT through the same SDK. */
  read(sql: string): Promise<{ shown: Cells[]; selected: Cells[] }>;
  close(): Promise<void>;
}

export interface TypeScriptScreens extends Screens {
  watch(sql: string): Watch<Record<string, unknown>>;
}

export async function openTypeScript(url: string, token: string): Promise<TypeScriptScreens> {
  const connect = async () =>
    createClient({
      url,
      auth: Auth.jwt(token),
      queue: createQueue({ rows: false }),
      storage: await openAsyncStorage(createItems(new Map())),
      reconnectDelayMs: 2,
      maxReconnectDelayMs: 20,
      logLevel: LogLevel.None,
    });
  let client = await connect();
  return {
    patienceMs: 0,
    watch: (sql) => client.watch(sql),
    async open(queries) {
      await client.disconnect();
      client = await connect();
      queries.forEach((sql) => client.watch(sql).subscribe(() => undefined));
    },
    sync: () => client[core].live.sync(),
    async read(sql) {
      const { rows, status, error } = client.watch(sql).getSnapshot();
      assert.equal(status, 'live', `${error}`);
      const [{ schema, rows: selected }] = (await client.query(sql)).results;
      const toCells = (row: unknown[]): Cells =>
        schema!.map(({ name, data_type }, i) => [name, plainValue(row[i], data_type)]);
      return { shown: rows.map(Object.entries), selected: selected!.map(toCells) };
    },
    close: () => client.disconnect(),
  };
}

/** Starts tests/screens.py, which responds to each line of JSON with another. */
export function openPython(url: string, token: string): Screens {
  const child = spawnPython(['tests/screens.py', url, token]);
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  async function call(request: object) {
    child.stdin.write(`${JSON.stringify(request)}\n`);
    const { value, done } = await lines.next();
    assert.ok(!done, 'the Python program has ended');
    return JSON.parse(value);
  }
  return {
    patienceMs: 15_000,
    open: (queries) => call({ open: queries }),
    sync: async () => undefined,
    read: (sql) => call({ read: sql }),
    async close() {
      child.stdin.end();
      await (child.exitCode === null && once(child, 'exit'));
    },
  };
}
