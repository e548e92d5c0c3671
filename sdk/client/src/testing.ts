// Temporary servers for an application's tests. This module needs Node, and `kalam` in PATH.
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { Auth, createClient } from './index.js';

type Client = ReturnType<typeof createClient>;

/** A server that has the project's settings, service accounts and migrations. */
export interface TestServer {
  url: string;
  /** The password of the service accounts, and of the accounts that `user` creates. */
  password: string;
  /** A client for `root`, which bypasses policies. */
  root: Client;
  /** Returns the client of an account. Unless `[dev] services` lists the id, it is created with the role `user`. */
  user(id: string): Promise<Client>;
  /** Disconnects the clients, stops the server and deletes its data. */
  stop(): Promise<void>;
}

/**
 * Starts a server for the project that contains `directory`. The caller stops it. Rejects with the output of `kalam` if
 * the server cannot start or a migration fails. Users can send any SQL, so that tests reach the policies. With `listed`,
 * they can send only the allowed statements, as in production.
 */
export async function startServer(directory = '.', { listed = false } = {}): Promise<TestServer> {
  const child = spawn('kalam', ['dev', '--test', ...(listed ? ['--listed'] : [])], { cwd: directory });
  const closed = new Promise((resolve) => child.once('close', resolve));
  let errors = '';
  child.stderr.on('data', (text) => {
    errors = (errors + text).slice(-10_000);
  });
  const line = await new Promise<string>((resolve, reject) => {
    createInterface(child.stdout).once('line', resolve);
    child.once('error', reject);
    child.once('close', () => reject(new Error(`kalam dev --test failed:\n${errors}`)));
  });

  const { url, token, password, services } = JSON.parse(line);
  const root = createClient({ url, auth: Auth.jwt(token) });
  const users = new Map<string, Promise<Client>>();
  async function create(id: string) {
    if (!services.includes(id)) {
      await root.query(`CREATE USER '${id.replace(/'/g, "''")}' WITH PASSWORD '${password}'`);
    }
    return createClient({ url, auth: Auth.basic(id, password) });
  }
  return {
    url,
    password,
    root,
    user(id) {
      const client = users.get(id) ?? create(id);
      users.set(id, client);
      return client;
    },
    async stop() {
      await Promise.allSettled([root, ...users.values()].map(async (client) => (await client).disconnect()));
      child.stdin.end();
      await closed;
    },
  };
}

type Use = (server: TestServer) => Promise<void>;

async function provide(use: Use, listed: boolean): Promise<void> {
  const server = await startServer('.', { listed });
  try {
    await use(server);
  } finally {
    await server.stop();
  }
}

/** A fixture that gives each test a new server. Pass it to Vitest as `test.extend({ kalam })`. */
// biome-ignore lint/correctness/noEmptyPattern: Vitest reads a fixture's dependencies from this pattern.
export const kalam = ({}: object, use: Use): Promise<void> => provide(use, false);

/** Works like `kalam`, but the server accepts only the allowed statements from users. */
// biome-ignore lint/correctness/noEmptyPattern: Vitest reads a fixture's dependencies from this pattern.
export const kalamListed = ({}: object, use: Use): Promise<void> => provide(use, true);
