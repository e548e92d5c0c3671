// The team chat of an earlier release: its schema, and members who remember what the servers have acknowledged.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { flushAll } from '../../it/lib/cold.js';
import { canonical, Copy } from '../../it/lib/copy.js';
import { download, type Reference, storedName, upload } from '../../it/lib/files.js';
import { through } from '../../it/lib/groups.js';
import { Client, isNetworkError, type Reply } from '../../it/lib/http.js';
import { eventually, sleep } from '../../it/lib/random.js';
import type { Server } from '../../it/lib/server.js';

/** Builds an earlier release if necessary, and returns its directory, its server and the schema of its team chat. */
export function buildRelease(name: 'previous' | 'baseline') {
  const dir = execFileSync(join(import.meta.dirname, '../../../scripts/build-previous.sh'), [name], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
  }).trim();
  const migrations = join(dir, 'examples/team-chat/migrations');
  return {
    dir,
    binary: join(dir, 'build/release/kalamdb-server'),
    migrations: readdirSync(migrations)
      .sort()
      .map((file) => readFileSync(join(migrations, file), 'utf8')),
  };
}

const MEMBERS = ['ada', 'ben', 'cem', 'dan'];
const PATIENCE_MS = 60_000;
const QUESTION = '@assistant';

interface Tokens {
  access_token: string;
  refresh_token: string;
}

async function logIn(node: Server, user: string): Promise<Tokens> {
  const response = await node.root().post('/v1/api/auth/login', { user, password: 'Long-Enough-7!' });
  assert.equal(response.status, 200);
  return (await response.json()) as Tokens;
}

const withToken = (node: Server, token: string, user: string) =>
  new Client(
    () => node.url,
    () => token,
    user,
  );

export class Chat {
  readonly members: Client[] = [];
  /** The bodies of the acknowledged messages. An attachment has the body of its message as its content. */
  readonly sent: string[] = [];
  private readonly refreshTokens: string[] = [];
  private readonly failures: unknown[] = [];
  private readonly copies: Copy[] = [];
  private writers: Promise<unknown>[] = [];
  private watchers: Promise<unknown>[] = [];
  private loggedOut!: Client;
  private outsider!: Client;
  private room!: unknown;
  private stage: 'writing' | 'watching' | 'stopped' = 'stopped';
  private count = 0;
  private turn = 0;

  /** True while servers of version 0.1.0 stop, which can mistake that for the client's disconnection, and cancel. */
  expectsCancels = false;

  /** The clients use `nodes` in turn. */
  constructor(public nodes: Server[]) {}

  /** Creates the schema, the accounts and a room, whose older messages are archived. */
  async create(migrations: string[]): Promise<void> {
    const [node] = this.nodes;
    const root = node.root();
    for (const sql of migrations) {
      await root.all(sql);
    }
    await root.ok("ALTER TABLE team.messages SET (USER_WRITES = '100000 per minute')");
    this.outsider = await node.createUser('eve');
    this.loggedOut = await node.login('eve');
    assert.equal((await this.loggedOut.post('/v1/api/auth/logout', {})).status, 200);

    for (const name of MEMBERS) {
      await root.ok(`CREATE USER '${name}' WITH PASSWORD 'Long-Enough-7!'`);
      const tokens = await logIn(node, name);
      this.refreshTokens.push(tokens.refresh_token);
      this.members.push(withToken(node, tokens.access_token, name));
      await root.ok(`EXECUTE AS USER '${name}' (INSERT INTO team.people (name) VALUES ('${name}'))`);
    }
    this.room = await root.value("EXECUTE AS USER 'ada' (SELECT team.create_room('Lisbon'))");
    const code = await root.value('SELECT invitation FROM team.rooms');
    for (const name of MEMBERS) {
      await root.ok(`EXECUTE AS USER '${name}' (SELECT team.join_room('${code}'))`);
      await root.ok(`EXECUTE AS USER '${name}' (INSERT INTO team.marks VALUES (${this.room}, 7))`);
    }

    await this.send(20);
    await this.archive(node);
    await this.send(10);
  }

  async archive(node: Server): Promise<void> {
    await flushAll(node.root(), ['team.messages', 'team.marks'], PATIENCE_MS);
  }

  async send(count: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      await this.sendOne(this.members[i % this.members.length]);
    }
  }

  private atNextNode(client: Client): Client {
    return through(this.nodes[this.turn++ % this.nodes.length], client);
  }

  /** Repeats a message during an outage, as the offline queue does. Any other error is a failure. */
  private async sendOne(member: Client): Promise<void> {
    const n = this.count++;
    const hasFile = n % 5 === 0;
    const body = `${hasFile ? 'file' : 'text'} ${n}${n % 3 === 0 ? ` ${QUESTION}` : ''}`;
    const headers = { 'idempotency-key': `message-${n}` };
    const params = [this.room, body];
    const attempt = async (client: Client): Promise<Reply> => {
      if (hasFile) {
        const sql = 'INSERT INTO team.messages (room, body, attachment) VALUES ($1, $2, FILE("a"))';
        return await upload(client, sql, { a: body }, params, headers);
      }
      const sql = 'INSERT INTO team.messages (room, body) VALUES ($1, $2)';
      const response = await client.post('/v1/api/sql', { sql, params }, headers);
      return { ...((await response.json()) as Reply), http: response.status };
    };

    const end = Date.now() + PATIENCE_MS;
    for (;;) {
      const reply = await attempt(this.atNextNode(member)).catch((error) => {
        assert.ok(isNetworkError(error) || error.message === 'fetch failed', error);
      });
      if (reply?.status === 'success') {
        this.sent.push(body);
        return;
      }
      const isRetryable = !reply || reply.http > 500 || (this.expectsCancels && reply.error?.sqlstate === '57014');
      assert.ok(isRetryable && Date.now() < end, `${body}: ${JSON.stringify(reply?.error)}`);
      await sleep(50); // waits for an election or a restart
    }
  }

  /** Starts a writer for each member, and the live queries of each member's page. */
  start(): void {
    this.stage = 'writing';
    const record = (error: unknown) => this.failures.push(error);
    const queries = [
      `SELECT id, sender, body, attachment, _seq FROM team.messages WHERE room = ${this.room}`,
      `SELECT id, body FROM team.messages WHERE room = ${this.room} ORDER BY id DESC LIMIT 20`,
      'SELECT room, number, message, sender, preview, _seq FROM team.latest',
    ];
    this.writers = this.members.map((member) => this.keepSending(member).catch(record));
    this.watchers = this.members.flatMap((member) => queries.map((sql) => this.watch(member, sql).catch(record)));
  }

  private async keepSending(member: Client): Promise<void> {
    while (this.stage === 'writing') {
      await this.sendOne(member);
      await sleep(200); // keeps the load light, so that restarts get enough CPU time
    }
  }

  /** Maintains a query's rows, and resumes it at the next node whenever its connection or subscription ends. */
  private async watch(member: Client, sql: string): Promise<void> {
    let node = this.nodes[0];
    const client = new Client(
      () => node.url,
      () => member.token,
      member.user,
    );
    const copy = new Copy(client, 'page', sql, 'auto', {}, { keep: false });
    copy.hasPolicy = true;
    this.copies.push(copy);
    while (this.stage !== 'stopped') {
      if (!copy.socket || copy.socket.closed || copy.error) {
        assert.ok(
          !copy.error || copy.error.retryable || copy.error.code === 'CLUSTER_UNAVAILABLE',
          JSON.stringify(copy.error),
        );
        copy.disconnect();
        node = this.nodes[this.turn++ % this.nodes.length];
        await copy.connect().catch(() => copy.disconnect()); // the node may be restarting
      }
      await sleep(50); // lets the query miss some writes before it resumes
    }
    copy.disconnect();
  }

  /** Waits until further messages are acknowledged. */
  async progress(): Promise<void> {
    const goal = this.sent.length + 2 * MEMBERS.length;
    await eventually(() => assert.ok(this.failures.length > 0 || this.sent.length >= goal), PATIENCE_MS);
    assert.deepEqual(this.failures, []);
  }

  /** Stops the writers, and asserts that each live query then equals a new SELECT. */
  async finish(): Promise<void> {
    this.stage = 'watching';
    await Promise.all(this.writers);
    for (const copy of this.copies) {
      await eventually(
        async () => assert.deepEqual(copy.snapshot(), canonical(await copy.client.objects(copy.sql))),
        PATIENCE_MS,
      );
      assert.deepEqual(copy.anomalies, []);
    }
    await this.stop();
    assert.deepEqual(this.failures, []);
  }

  async stop(): Promise<void> {
    this.stage = 'stopped';
    await Promise.all([...this.writers, ...this.watchers]);
  }

  /** Asserts that a node has each acknowledged message, attachment and question once, and applies the policies. */
  async assertData(node: Server): Promise<void> {
    const ada = await node.login('ada');
    const rows = await ada.objects('SELECT body, number, attachment FROM team.messages ORDER BY number LIMIT 100000');
    assert.deepEqual(rows.map(({ body }) => body).sort(), [...this.sent].sort());
    assert.deepEqual(
      rows.map(({ number }) => Number(number)),
      this.sent.map((_, i) => i + 1),
    );
    assert.equal(Number(await ada.value('SELECT number FROM team.latest')), this.sent.length);
    for (const { body, attachment } of rows.filter((row) => String(row.body).startsWith('file'))) {
      const file = JSON.parse(attachment as string) as Reference;
      const response = await download(ada, node.url, 'team.messages', { sub: file.sub, at: storedName(file) });
      assert.equal(await response.text(), body);
    }
    for (const name of MEMBERS) {
      assert.equal(Number(await node.root().value(`EXECUTE AS USER '${name}' (SELECT seen FROM team.marks)`)), 7);
    }
    assert.deepEqual(await (await node.login('eve')).rows('SELECT id FROM team.messages'), []);

    const questions = await node.root().objects('CONSUME FROM team.questions FROM EARLIEST LIMIT 1000');
    assert.deepEqual(
      questions.map(({ payload }) => JSON.parse(payload as string).body).sort(),
      this.sent.filter((body) => body.includes(QUESTION)).sort(),
    );
  }

  /** Asserts that the sessions which the previous release has opened or ended are still open or ended. */
  async assertSessions(node: Server): Promise<void> {
    for (const [i, member] of this.members.entries()) {
      assert.equal(await through(node, member).value('SELECT name FROM team.people'), member.user);
      const response = await withToken(node, this.refreshTokens[i], member.user).post('/v1/api/auth/refresh', {});
      assert.equal(response.status, 200);
      this.refreshTokens[i] = ((await response.json()) as Tokens).refresh_token;
    }
    assert.deepEqual(await through(node, this.outsider).rows('SELECT id FROM team.rooms'), []);
    assert.equal((await through(node, this.loggedOut).sql('SELECT 1')).http, 401);
  }
}
