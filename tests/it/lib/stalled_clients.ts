// Requests large responses from a server that the module starts, and reads them slowly or not at all.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import type { Socket as TcpSocket } from 'node:net';
import { after } from 'node:test';
import { type Endpoint, endpoints, Owner } from './large_outputs.js';
import { eventually } from './random.js';
import { makeTempDir, Server } from './server.js';
import { settle } from './settle.js';
import { supabaseConfig } from './supabase.js';
import { Throttle } from './throttle.js';
import { Wire } from './wire.js';

export const BUDGET = 32 << 20;
export const RESULT = endpoints['the result of a re-run query'];

const ui = makeTempDir();
writeFileSync(`${ui}/large.js`, 'let a;'.repeat(500_000));
export const server = await Server.start({
  config: {
    ...supabaseConfig,
    'limits.user_memory_bytes': BUDGET,
    'supabase.user_sql': true,
    'performance.write_timeout': 0,
    'server.ui_path': ui,
    'server.workers': 2,
  },
});
export const owner = await Owner.create(server);
await server.createUser('admin', 'dba');
after(() => server.stop());

/** Opens the sockets, and causes their output. */
export async function request(endpoint: Endpoint, port: number, sockets: number, each: number): Promise<TcpSocket[]> {
  const all: TcpSocket[] = [];
  while (all.length < sockets) all.push(await endpoint.open(port, owner, each));
  if (endpoint.provoke) {
    await settle(server);
    await endpoint.provoke(owner);
  }
  return all;
}

export const subscriptions = async () => Number(await server.root().value('SELECT count(*) FROM system.live'));

export async function closeAll(sockets: TcpSocket[]): Promise<void> {
  sockets.forEach((socket) => socket.destroy());
  await eventually(async () => assert.equal(await subscriptions(), 0));
}

/** Asserts that the endpoint sends much to a client that reads. This also fills the server's caches. */
export async function assertLarge(endpoint: Endpoint): Promise<void> {
  const [socket] = await request(endpoint, server.port, 1, 4);
  let [bytes, start] = [0, ''];
  socket.on('data', (chunk: Buffer) => {
    bytes += chunk.length;
    start ||= chunk.toString('latin1', 0, 600);
  });
  socket.resume();
  await eventually(() => assert.ok(bytes > 200_000, `only ${bytes} bytes: ${start}`));
  await closeAll([socket]);
}

export interface Attack {
  sockets: number;
  reads: boolean; // 50 KB per second, or nothing
  proxied: boolean;
}

export async function attack(endpoint: Endpoint, { sockets, reads, proxied }: Attack): Promise<void> {
  const proxy = await Throttle.start(owner.client, Infinity);
  const port = proxied ? Number(new URL(proxy.client(owner.client).url).port) : server.port;
  const all = await request(endpoint, port, sockets, sockets === 1 ? 60 : 8);
  const timer = setInterval(() => reads && all.forEach((socket) => socket.read(5000)), 100);
  try {
    await settle(server);
    const admin = await Wire.connect({ port }, { user: 'admin' });
    assert.equal(await admin.value('SELECT 1'), '1');
    admin.close();
  } finally {
    clearInterval(timer);
    proxy.stop();
    await closeAll(all);
  }
}
