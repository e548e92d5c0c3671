// Measures whether one user's expensive requests delay the short statements of another user.
//
// The second user sends INSERTs and SELECTs by key at a fixed rate, without waiting for earlier responses. Latency is
// measured from the time when a statement was due, so a stall of one second affects all statements of that second
// instead of only one. The same statements are sent concurrently to an otherwise idle server. Machine load affects both
// servers, so the difference between them is caused by the hostile user.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import type { Client } from './http.js';
import { sleep } from './random.js';
import { Server, underTsan, type Config } from './server.js';

const EVERY_MS = 10;
// The p99 latency limit for the well-behaved user, or three times the idle server's latency if that is higher. A
// statement that is blocked by the hostile user would take seconds.
const LIMIT_MS = 100;
const MAX_MEMORY = 1 << 30;

export interface Latencies {
  insert: number; // 99th percentile of the INSERT latency, in milliseconds
  select: number;
  longest: number;
}

function p99(ms: number[]): number {
  const sorted = [...ms].sort((a, b) => a - b);
  return Number(sorted[Math.floor((sorted.length - 1) * 0.99)].toFixed(1));
}

// A well-behaved user that sends short statements and measures their latency.
class Probe {
  failed: string | undefined; // error of the first statement that failed
  // Separate connection pools, so that SELECTs are not queued in the client behind slow INSERTs.
  private readonly agents = {
    INSERT: new http.Agent({ keepAlive: true, maxSockets: 64 }),
    SELECT: new http.Agent({ keepAlive: true, maxSockets: 64 }),
  };
  private inserts: Promise<number>[] = [];
  private selects: Promise<number>[] = [];
  constructor(private readonly client: Client) {}

  static async on(server: Server): Promise<Probe> {
    const root = server.root();
    await root.message('CREATE NAMESPACE n');
    await root.message("CREATE TABLE n.short (id BIGINT PRIMARY KEY, text TEXT) WITH (TYPE = 'USER')");
    return new Probe(await server.createUser('good'));
  }

  close(): void {
    Object.values(this.agents).forEach((agent) => agent.destroy());
  }

  // Sends a statement and returns the milliseconds from `due` to its response. Records an error in `failed`.
  private async timed(sql: string, due: number): Promise<number> {
    const agent = this.agents[sql.slice(0, 6) as 'INSERT' | 'SELECT'];
    const body = JSON.stringify({ sql });
    const headers = {
      'content-type': 'application/json',
      authorization: `Bearer ${this.client.token}`,
      'content-length': Buffer.byteLength(body),
    };
    return await new Promise((done) => {
      const end = (error?: string) => {
        this.failed ??= error && `${error}: ${sql}`;
        done(performance.now() - due);
      };
      const request = http.request(`${this.client.url}/v1/api/sql`, { method: 'POST', headers, agent }, (reply) => {
        let text = '';
        reply.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
        reply.on('end', () => end(reply.statusCode === 200 ? undefined : `${reply.statusCode} ${text}`));
      });
      request.on('error', (e) => end(String(e))).end(body);
    });
  }

  send(id: number, due: number): void {
    this.inserts.push(this.timed(`INSERT INTO n.short VALUES (${id}, 'short')`, due));
    this.selects.push(this.timed(`SELECT text FROM n.short WHERE id = ${Math.floor(id / 2)}`, due));
  }

  // Waits for all statements sent since the previous call, and returns their latencies.
  async latencies(): Promise<Latencies> {
    const [a, b] = [await Promise.all(this.inserts), await Promise.all(this.selects)];
    this.inserts = [];
    this.selects = [];
    return { insert: p99(a), select: p99(b), longest: Math.round([...a, ...b].reduce((x, y) => Math.max(x, y), 0)) };
  }
}

export class Neighbors {
  private next = 0;
  private constructor(
    readonly server: Server,
    readonly bad: Client, // user that sends the expensive requests
    private readonly good: Probe,
    private readonly quiet: Server,
    private readonly idle: Probe, // a well-behaved user on the server without load, as the baseline for latencies
  ) {}

  /** Starts both servers with a statement timeout of 5 s and the additional settings in `more`. */
  static async open(more: Config = {}): Promise<Neighbors> {
    const config = { 'execution.statement_timeout_ms': 5000, ...more };
    const [server, quiet] = [await Server.start({ config }), await Server.start({ config })];
    const [good, idle] = [await Probe.on(server), await Probe.on(quiet)];
    const all = new Neighbors(server, await server.createUser('bad'), good, quiet, idle);
    await all.pace(() => true, 300); // Warm up both servers.
    return all;
  }

  async close(): Promise<void> {
    this.good.close();
    this.idle.close();
    await this.server.stop();
    await this.quiet.stop();
  }

  // Sends the well-behaved user's statements for at least `ms` milliseconds and until `over` returns true. Returns the
  // latencies of the loaded server and of the idle server.
  private async pace(over: () => boolean, ms: number): Promise<[Latencies, Latencies]> {
    const start = performance.now();
    for (let due = start; due < start + ms || !over(); due += EVERY_MS) {
      await sleep(Math.max(0, due - performance.now()));
      const id = this.next++;
      // Do not count delays of the test process against the server.
      const from = Math.max(due, performance.now() - EVERY_MS);
      const both = [this.good, this.idle];
      (id % 2 ? both : both.reverse()).forEach((probe) => probe.send(id, from));
    }
    return await Promise.all([this.good.latencies(), this.idle.latencies()]);
  }

  /**
   * Runs `attack` and measures the other user's latency until it returns, but for at least `ms` milliseconds. `attack`
   * can call `late()` to find out whether that time has elapsed. `commit` is the fraction of the attack's duration for
   * which INSERTs may wait, because the store commits one batch at a time.
   */
  async during(
    what: string,
    attack: (late: () => boolean) => Promise<void>,
    ms = 2000,
    commit = 0,
  ): Promise<Latencies> {
    this.good.failed = undefined;
    let over = false;
    let memory = 0;
    const sampler = setInterval(() => {
      memory = Math.max(
        memory,
        Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${this.server.pid}/status`, 'utf8'))![1]) * 1024,
      );
    }, 50);
    const start = performance.now();
    let took = 0;
    const doing = attack(() => performance.now() > start + ms).finally(() => {
      over = true;
      took = performance.now() - start;
    });
    doing.catch(() => undefined); // Prevents an unhandled rejection until the promise is awaited below.
    const [loaded, idle] = await this.pace(() => over, ms);
    clearInterval(sampler);
    await doing;
    const shown =
      `${what}: ${JSON.stringify(loaded)} ms, alone ${JSON.stringify(idle)} ms, ` +
      `${(memory / (1 << 20)).toFixed(0)} MiB; it took ${took.toFixed(0)} ms`;
    console.log(shown);
    assert.equal(this.good.failed, undefined, shown);
    if (!underTsan) {
      assert.ok(loaded.insert <= Math.max(LIMIT_MS, 3 * idle.insert, commit * took), `slow INSERTs: ${shown}`);
      assert.ok(loaded.select <= Math.max(LIMIT_MS, 3 * idle.select), `slow SELECTs by key: ${shown}`);
      assert.ok(memory < MAX_MEMORY, `memory: ${shown}`);
    }
    return loaded;
  }
}
