// Compares durable streams with the protocol's reference server, which is configured to store its data on disk.
// Measures appends per second, the latency from an append to its reader, and the time to catch up. A single Node.js
// process generates the load, so the best results may be limited by the client.
//
//   bench/features/streams.ts [SECONDS]      duration of each measurement (default 5)
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { Agent, request, type IncomingMessage } from 'node:http';
import { installed, missing } from '../../tests/clients/example.js';
import { makeTempDir, Server } from '../../tests/it/lib/server.js';
import { recordCost, recordRate } from '../lib/metrics.js';

const SECONDS = Number(process.argv[2] ?? 5);
const WORD = ' a word or two,';
const agent = new Agent({ keepAlive: true });

interface Peer {
  name: string;
  base: string;
  token: string;
  stop(): unknown;
}

function open(peer: Peer, method: string, path: string, body = ''): Promise<IncomingMessage> {
  const headers = { authorization: `Bearer ${peer.token}`, 'content-type': 'text/plain' };
  return new Promise((resolve, reject) =>
    request(`${peer.base}/${path}`, { method, headers, agent }, (reply) =>
      reply.statusCode! < 300 ? resolve(reply) : reject(new Error(`${peer.name}: ${method} ${reply.statusCode}`)),
    )
      .on('error', reject)
      .end(body),
  );
}

async function send(...args: Parameters<typeof open>): Promise<IncomingMessage> {
  const reply = await open(...args);
  await once(reply.resume(), 'end');
  return reply;
}

/**
 * Returns the total append rate. Each writing client has its own stream, and waits for each append before sending the
 * next.
 */
async function appendsPerSecond(peer: Peer, writers: number): Promise<number> {
  const paths = Array.from({ length: writers }, (_, i) => `appends-${writers}-${i}`);
  await Promise.all(paths.map((path) => send(peer, 'PUT', path)));
  const began = performance.now();
  let n = 0;
  await Promise.all(
    paths.map(async (path) => {
      for (; performance.now() < began + SECONDS * 1000; n++) {
        await send(peer, 'POST', path, WORD);
      }
    }),
  );
  return n / ((performance.now() - began) / 1000);
}

/** Returns the sorted latencies from sending an append until its event arrives, in milliseconds. */
async function delays(peer: Peer): Promise<number[]> {
  await send(peer, 'PUT', 'followed');
  const events = await open(peer, 'GET', 'followed?offset=-1&live=sse');
  let arrived = (_at: number) => {};
  events.on('data', (bytes: Buffer) => bytes.includes(WORD.trim()) && arrived(performance.now()));
  const all: number[] = [];
  for (const end = performance.now() + SECONDS * 1000; performance.now() < end;) {
    const sent = performance.now();
    const [at] = await Promise.all([new Promise<number>((r) => (arrived = r)), send(peer, 'POST', 'followed', WORD)]);
    all.push(at - sent);
  }
  events.destroy();
  return all.sort((a, b) => a - b);
}

/** Returns the median time of 21 reads of a whole stream with 2,000 appends, in milliseconds. */
async function catchUp(peer: Peer): Promise<number> {
  await send(peer, 'PUT', 'late');
  for (let i = 0; i < 100; i++) {
    await Promise.all(Array.from({ length: 20 }, () => send(peer, 'POST', 'late', WORD)));
  }
  const all: number[] = [];
  while (all.length < 21) {
    const began = performance.now();
    if (!(await send(peer, 'GET', 'late?offset=-1')).headers['stream-up-to-date']) {
      throw new Error(`${peer.name} did not return the whole stream`);
    }
    all.push(performance.now() - began);
  }
  return all.sort((a, b) => a - b)[10];
}

async function startKalam(): Promise<Peer> {
  const server = await Server.start();
  const { token } = await server.createUser('ann');
  return { name: 'KalamDB', base: `${server.url}/v1/streams`, token, stop: () => server.stop() };
}

async function startReference(): Promise<Peer> {
  const program = `import { DurableStreamTestServer } from '@durable-streams/server';
    console.log('at', await new DurableStreamTestServer({ port: 0, dataDir: process.argv[1] }).start());`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', program, makeTempDir()], {
    cwd: installed('durable-streams'),
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  process.on('exit', () => child.kill());
  const base = await new Promise<string>((resolve, reject) => {
    child.on('exit', () => reject(new Error('the reference server exited')));
    child.stdout.on('data', (text) => /^at (\S+)/m.exec(String(text))?.slice(1).forEach(resolve));
  });
  return { name: 'reference', base, token: '', stop: () => child.kill() };
}

const lacking = missing('durable-streams');
console.log('| server | appends/s, 1 writer | 64 writers | to the reader, median ms | p99 | catch up, ms |');
console.log('|---|--:|--:|--:|--:|--:|');
for (const start of lacking ? [startKalam] : [startKalam, startReference]) {
  const peer = await start();
  const rates = [await appendsPerSecond(peer, 1), await appendsPerSecond(peer, 64)];
  const all = await delays(peer);
  const times = [all[all.length >> 1], all[Math.floor(all.length * 0.99)], await catchUp(peer)];
  recordRate(`${peer.name}: appends per second, 1 writer`, rates[0]);
  recordRate(`${peer.name}: appends per second, 64 writers`, rates[1]);
  ['median delay', 'p99 delay', 'catching up'].forEach((name, i) => recordCost(`${peer.name}: ${name}, ms`, times[i]));
  console.log(`| ${[peer.name, ...rates.map(Math.round), ...times.map((ms) => ms.toFixed(2))].join(' | ')} |`);
  await peer.stop();
}
console.log(lacking ?? '');
agent.destroy();
