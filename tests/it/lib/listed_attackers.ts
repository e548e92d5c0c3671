// The hostile accounts of tests/long/listed_attacks.test.ts. They run in their own process, so that their work does
// not delay the honest members.
//
// An attack has one *wave* for each entry of the lists. During a wave, all accounts flood the server with that entry
// and one other, so that their effects combine, and so that a long wait can be attributed to them. Subscriptions
// outlast their wave, up to the limit of each account.
import WebSocket from 'ws';
import { open } from './attackers.js';
import { postText } from './http.js';
import { abbreviate, bodyOf, type Entry, Generator, type SampleRow } from './listed_requests.js';
import { Random, sleep } from './random.js';

export interface Plan {
  url: string;
  seed: number;
  seconds: number;
  entries: Entry[];
  bounds: number[];
  /** The lowest USER_WRITES per minute of any table. */
  quota: number;
  /** An account that `keepsQuotas` sends few writes, so that they continue to be valid. */
  accounts: { token: string; rows: SampleRow[]; keepsQuotas: boolean }[];
}
export interface Report {
  /** For each entry, the number of each outcome, such as `keyed ok` or `request 53400`. */
  outcomes: Record<string, Record<string, number>>;
  /** For each entry, the parameters of the request on which the server spent the longest time. */
  slowest: Record<string, { ms: number; params: string }>;
  /** The requests that failed with status 500. */
  internalErrors: string[];
}
export type Message = { wave: string[] } | { report: Report };

const SUBSCRIPTIONS = 1000; // the default limit of an account
const MESSAGE_BYTES = 900_000; // a message of 1 MiB would close the socket

const report: Report = { outcomes: {}, slowest: {}, internalErrors: [] };
let wave: Entry[] = [];

function count({ name }: Entry, outcome: string): void {
  report.outcomes[name] ??= {};
  report.outcomes[name][outcome] = (report.outcomes[name][outcome] ?? 0) + 1;
}

class Attacker {
  private readonly random: Random;
  private readonly generator: Generator;
  private readonly writes = new Map<Entry, number>();
  private keys = 0;

  constructor(
    private readonly plan: Plan,
    private readonly number: number,
  ) {
    this.random = new Random(plan.seed + 1 + number);
    this.generator = new Generator(this.random, this.account.rows, plan.bounds);
  }

  private get account() {
    return this.plan.accounts[this.number];
  }

  /** Each account has five addresses, so that it can reach its own rate limit. */
  private pickAddress(): string {
    return `198.18.${this.number}.${this.random.range(1, 5)}`;
  }

  /** Sends one request, with or without an idempotency key. */
  async request(entry: Entry): Promise<void> {
    const values = this.generator.generate(entry);
    const kind = this.random.pick(['request', 'keyed']);
    const headers = {
      'content-type': 'application/json',
      'x-forwarded-for': this.pickAddress(),
      authorization: `Bearer ${this.account.token}`,
      ...(kind === 'keyed' && { 'idempotency-key': `key-${this.keys++}` }),
    };
    const body = JSON.stringify({ ...bodyOf(entry, values), key_optional: true });
    const response = await postText(`${this.plan.url}/v1/api/sql`, headers, body).catch(() => undefined);
    if (response === undefined) {
      count(entry, `${kind} disconnected`);
      return sleep(50); // Avoid a busy loop while the server rejects connections.
    }
    // Parsing large results would saturate this process.
    const text = await response.text();
    const ms = Number(/"took":([\d.]+)/.exec(text)?.[1] ?? 0);
    if (ms > (report.slowest[entry.name]?.ms ?? 0)) {
      report.slowest[entry.name] = { ms, params: abbreviate(values) };
    }
    if (response.status === 500) {
      report.internalErrors.push(`${entry.name} with ${abbreviate(values)}: ${text.slice(0, 300)}`);
    }
    if (!response.ok) {
      count(entry, `${kind} ${/"sqlstate":"(\w+)"/.exec(text)?.[1] ?? response.status}`);
    } else if (/"row_count":[1-9]/.test(text)) {
      count(entry, `${kind} ok`);
      this.generator.recordSuccess(entry, values, text.length);
    } else {
      count(entry, `${kind} empty`);
    }
  }

  /** Returns false if the account must omit this request to stay within its quotas. */
  private reserve(entry: Entry): boolean {
    const sent = this.writes.get(entry) ?? 0;
    this.writes.set(entry, sent + 1);
    // Several entries can write the same table.
    return entry.isQuery || !this.account.keepsQuotas || sent < this.plan.quota / 4;
  }

  async repeatRequests(): Promise<void> {
    for (;;) {
      const entry = this.random.chance(0.7) ? wave[0] : wave[1];
      await (this.reserve(entry) ? this.request(entry) : sleep(20)); // Without quota, avoid a busy loop.
    }
  }

  /** Sends subscriptions until the socket closes. Each batch waits for the results of the previous one. */
  private async subscribe(ws: WebSocket): Promise<void> {
    const queries = this.plan.entries.filter((entry) => entry.isQuery);
    const subscribed: Entry[] = [];
    let resume = () => {};
    ws.on('close', () => resume());
    ws.on('message', (data: Buffer) => {
      const head = data.toString('utf8', 0, 300);
      const type = /"type":"(\w+)"/.exec(head)?.[1];
      const entry = subscribed[Number(/"subscription_id":"(\d+)"/.exec(head)?.[1])];
      if (entry !== undefined && type === 'subscription_ack') {
        count(entry, 'subscription ok');
      } else if (entry !== undefined && type === 'error') {
        count(entry, `subscription ${/"code":"(\w+)"/.exec(head)?.[1]}`);
      } else if (type === 'synced' || type === 'error') {
        resume();
      }
    });
    for (let n = 0; ws.readyState === WebSocket.OPEN;) {
      const subscriptions: string[] = [];
      for (let i = 0, bytes = 0; i < 50; i++) {
        const entry = wave[0].isQuery && this.random.chance(0.3) ? wave[0] : this.generator.pickLarge(queries);
        const id = n % SUBSCRIPTIONS;
        const params = this.generator.generate(entry);
        const text = JSON.stringify({ id: `${id}`, sql: entry.statements[0].sql, params, options: {} });
        if (bytes + Buffer.byteLength(text) < MESSAGE_BYTES) {
          bytes += Buffer.byteLength(text);
          subscriptions.push(text);
          subscribed[id] = entry;
          n++;
        }
      }
      ws.send(`{"type":"subscribe","subscriptions":[${subscriptions}]}`);
      ws.send(JSON.stringify({ type: 'sync', id: n }));
      await new Promise<void>((resolve) => (resume = resolve));
      await sleep(20); // Pace the batches.
    }
  }

  async repeatSubscriptions(): Promise<void> {
    for (; ; await sleep(100) /* Pace the reconnections. */) {
      const caller = { address: this.pickAddress(), token: this.account.token };
      const ws = await open({ url: this.plan.url, isSupabase: false }, caller).catch(() => undefined);
      if (ws !== undefined) {
        await this.subscribe(ws);
      }
    }
  }
}

/** Notifies the parent process of each wave, and then sends the report. The load continues until the process ends. */
export async function attack(plan: Plan): Promise<void> {
  const send = (message: Message) => process.send!(message);
  const random = new Random(plan.seed);
  const attackers = plan.accounts.map((_, i) => new Attacker(plan, i));
  const connections = Math.ceil(64 / Math.sqrt(attackers.length));

  // Deletions come last, because the other entries need the rows.
  const isDeletion = (entry: Entry) => /^\s*DELETE/i.test(entry.statements[0].sql);
  const order = plan.entries
    .map((entry) => ({ entry, position: random.next() + Number(isDeletion(entry)) }))
    .sort((a, b) => a.position - b.position)
    .map(({ entry }) => entry);
  const pending: Promise<void>[] = [];
  for (const [i, entry] of order.entries()) {
    wave = [entry, order[random.int(i + 1)]];
    send({ wave: wave.map(({ name }) => name) });
    for (const attacker of i === 0 ? attackers : []) {
      void attacker.repeatSubscriptions();
      for (let c = 0; c < connections; c++) {
        void attacker.repeatRequests();
      }
    }
    // This covers the entry even if all connections still wait for an earlier wave.
    pending.push(attackers[0].request(entry));
    await sleep((plan.seconds * 1000) / order.length);
  }
  await Promise.all(pending);
  send({ report });
}
