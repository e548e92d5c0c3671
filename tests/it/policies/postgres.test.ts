// Compares access rules with PostgreSQL 15, which has Supabase's roles and default privileges. Both servers get the
// same random DDL (lib/pgpolicies.ts). Statements of several users must then produce the same rows, counts and
// SQLSTATEs, and leave the same table contents. KalamDB may reject more for lack of a privilege, because it checks
// those of functions that PostgreSQL happens not to call. After each change, the users' live queries must equal a new
// SELECT. nested.test.ts covers the documented differences.
//
// KL_IT_SEED reproduces a run, and KL_IT_SCALE sets its length. KL_IT_NODES=3 connects each user to a different node of
// a cluster. The test is skipped if PostgreSQL is not installed.
// Also in test-long: models
import assert from 'node:assert/strict';
import { request } from 'node:http';
import { test } from 'node:test';
import { startOneOrThree } from '../lib/cluster.js';
import { canonical, Copy } from '../lib/copy.js';
import type { Client, Reply } from '../lib/http.js';
import type { TransactionReply } from '../lib/transaction.js';
import { Postgres, type PgClient, type PgReply } from '../lib/pg.js';
import { PolicyGenerator, users, type Statement } from '../lib/pgpolicies.js';
import { eventually, Random, scaled, seeded } from '../lib/random.js';
import { PASSWORD, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const total = scaled(300);
const perRound = 50;
const lanes = 4;

const seeds: number[] = []; // seeds of the remaining rounds
// The lanes take turns with DDL, because concurrent changes to functions and policies can conflict.
let lastDefinition: Promise<unknown> = Promise.resolve();
const seen = {
  schemas: 0,
  statements: 0,
  refusedOnlyHere: 0,
  liveComparisons: 0,
  found: 0,
  written: 0,
  refused: 0,
  duplicates: 0,
  transactions: 0,
  archived: 0,
};

// Sends an SQL request with node:http. Client uses fetch() and validates every response, which would take more time
// than both databases together.
function post(client: Client, body: object): Promise<TransactionReply> {
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${client.token}` };
  return new Promise((resolve, reject) => {
    request(`${client.url}/v1/api/sql`, { method: 'POST', headers }, (reply) => {
      let text = '';
      reply.on('data', (chunk) => (text += chunk)).on('end', () => resolve(JSON.parse(text)));
    })
      .on('error', reject)
      .end(JSON.stringify(body));
  });
}

function lines(rows: unknown[][], ordered = false): string[] {
  const all = rows.map((row) => row.map(String).join(' '));
  return ordered ? all : all.sort();
}

// One round of the test: creates tables and policies in a new namespace, and runs random statements on them.
class Round {
  private readonly generator: PolicyGenerator;
  private readonly log: string[] = []; // all executed statements, for reproducing a failure by hand
  private readonly schemas: [string, string];
  private readonly copies: Copy[] = [];
  private hasRevoked = false;
  private transaction?: string;

  constructor(
    private readonly name: string,
    private readonly random: Random,
    private readonly pg: PgClient,
    private readonly admin: Wire,
    private readonly clients: Record<string, Client>,
  ) {
    this.schemas = [name, `${name}_private`];
    this.generator = new PolicyGenerator(random, this.schemas);
  }

  private async define(statements: string[]): Promise<void> {
    for (const sql of statements.map((sql) => this.generator.qualify(sql, !sql.startsWith('CREATE POLICY')))) {
      this.log.push(sql);
      this.hasRevoked ||= sql.startsWith('REVOKE');
      lastDefinition = lastDefinition.then(() => this.admin.rows(sql));
      await Promise.all([lastDefinition, this.pg.ok(`RESET ROLE; ${sql}`)]);
    }
  }

  private async send(user: string, text: string, keep = false): Promise<Reply> {
    const sql = this.generator.qualify(text, false);
    this.log.push(`/* ${user} */ ${sql}`);
    const response = await post(this.clients[user], {
      sql,
      namespace_id: this.name,
      keep_transaction: keep,
      transaction_id: this.transaction,
    });
    this.transaction = response.transaction_id;
    return response;
  }
  private queryPg(user: string, sql: string): Promise<PgReply> {
    return this.pg.query(`SET ROLE ${user}; SET app.uid = ${user}; ${this.generator.qualify(sql, false)}`);
  }

  // Returns true if PostgreSQL cannot plan the statement because the body of a function names a closed schema. It parses
  // the bodies of SQL functions to inline them, whereas KalamDB reports that error only if a row needs the function.
  private async failsToInline(user: string, sql: string): Promise<boolean> {
    if (!this.hasRevoked || this.generator.qualify(sql, false).includes(this.schemas[1])) return false;
    const [begin, end] = this.transaction ? ['SAVEPOINT plan', 'ROLLBACK TO plan'] : ['BEGIN', 'ROLLBACK'];
    await this.pg.ok(begin);
    const { error } = await this.queryPg(user, `EXPLAIN ${sql}`);
    await this.pg.ok(end);
    return /permission denied for schema/.test(error?.message ?? '');
  }

  // Runs the statement on both servers as `user`, and asserts that the results match. In KalamDB, the request is sent
  // by the account named in `by`. Returns false if the statement failed.
  private async compare(by: string, user: string, s: Statement): Promise<boolean> {
    const sql = by === user ? s.sql : `EXECUTE AS USER '${user}' (${s.sql})`;
    const ours = await this.send(by, sql, this.transaction !== undefined);
    seen.statements++;
    if (this.hasRevoked && /permission denied for/.test(ours.error?.message ?? '')) {
      const { error } = await this.queryPg(user, `BEGIN; ${s.sql}`);
      await this.pg.ok('ROLLBACK');
      seen[error ? 'refused' : 'refusedOnlyHere']++;
      return false;
    }

    const oldRowRefused = /USING expression/.test(ours.error?.message ?? '');
    const needsUsage = !ours.error && (await this.failsToInline(user, s.sql));
    const usage = `USAGE ON SCHEMA ${this.schemas[1]}`;
    if (needsUsage) await this.pg.ok(`RESET ROLE; GRANT ${usage} TO ${user}`);
    const theirs = await this.queryPg(user, oldRowRefused ? (s.withoutWhere ?? s.sql) : s.sql);
    if (needsUsage && !theirs.error) await this.pg.ok(`RESET ROLE; REVOKE ${usage} FROM ${user}`);
    assert.equal(
      ours.error?.sqlstate,
      theirs.error?.code,
      `here: ${ours.error?.message}; PostgreSQL: ${theirs.error?.message}`,
    );
    if (theirs.error) {
      assert.match(theirs.error.code, /^(42501|23505)$/, theirs.error.message);
      seen[theirs.error.code === '42501' ? 'refused' : 'duplicates']++;
      return false;
    }
    const [{ rows = [], row_count: count }] = ours.results;
    assert.deepEqual(lines(rows, s.ordered), lines(theirs.rows, s.ordered));
    assert.ok(count === Number(theirs.tag.split(' ').at(-1)), `${count} rows, ${theirs.tag}`);
    seen[s.writes ? 'written' : 'found'] += Number(count > 0);
    return true;
  }

  private async compareTables(names: string[]): Promise<void> {
    const sql = (name: string) => this.generator.qualify(`SELECT id, room, who, n, stamp FROM ${name}`);
    for (const name of names) {
      const [ours, theirs] = await Promise.all([
        post(this.clients.root, { sql: sql(name), namespace_id: this.name }),
        this.queryPg('root', sql(name)),
      ]);
      assert.deepEqual(lines(ours.results[0].rows!), lines(theirs.rows));
    }
    await this.compareLiveQueries();
  }

  // A subscription may end only because its query has lost a privilege, or a policy has begun to need an interpreter.
  private async compareLiveQueries(): Promise<void> {
    for (const copy of [...this.copies]) {
      await copy.socket!.sync();
      if (/how the query is maintained/.test(String(copy.error?.message))) {
        copy.cursor = undefined;
        copy.attach(copy.socket!);
        await copy.socket!.sync();
      }
      const { results, error } = await post(copy.client, { sql: copy.sql });
      const label = `live query of ${copy.client.user}: ${copy.sql}: ${copy.error?.message}; SELECT: ${error?.message}`;
      assert.equal(error?.sqlstate, copy.error && '42501', label);
      if (error) {
        this.copies.splice(this.copies.indexOf(copy), 1)[0].disconnect();
        continue;
      }
      const [{ rows, schema }] = results;
      const objects = rows!.map((row) => Object.fromEntries(schema!.map((c, i) => [c.name, row[i]])));
      const copied = copy.snapshot().map((row) => ({ ...JSON.parse(row), _seq: undefined }));
      assert.deepEqual([label, ...canonical(copied)], [label, ...canonical(objects)]);
      seen.liveComparisons++;
    }
  }

  private async subscribe(): Promise<void> {
    for (const user of users) {
      const copy = new Copy(this.clients[user], 'q', this.generator.qualify(this.generator.liveQuery()), 'auto');
      this.log.push(`/* ${user} */ SUBSCRIBE TO ${copy.sql}`);
      copy.attach(await Socket.open(copy.client));
      this.copies.push(copy);
    }
    await this.compareLiveQueries();
  }

  private async archive(): Promise<void> {
    const flushes = this.generator.tables.map((t) => this.generator.qualify(`STORAGE FLUSH TABLE ${t.name}`));
    const { results, error } = await this.send('root', flushes.join(';'));
    assert.equal(error?.message, undefined);
    const ids = results.flatMap(({ message }) => /FL-\w+/.exec(message!) ?? []);
    for (const id of ids) {
      const sql = `SELECT status FROM system.jobs WHERE job_id = '${id}'`;
      await eventually(async () =>
        assert.match(String((await post(this.clients.root, { sql })).results[0].rows), /completed|skipped/),
      );
    }
    seen.archived += ids.length;
  }

  // Runs a random transaction, and returns its number of statements. The caller is either one user, or root, which
  // bypasses the policies and also executes statements as other users. Table privileges do not apply to those.
  private async runTransaction(): Promise<number> {
    const by = this.random.pick(this.hasRevoked ? users : [...users, 'root', 'root']);
    let [done, ok] = [0, true];
    await Promise.all([this.send(by, 'BEGIN', true), this.pg.ok('BEGIN')]);
    for (const n = this.random.range(2, 6); ok && done < n; done++) {
      ok = await this.compare(by, by === 'root' ? this.random.pick([...users, by]) : by, this.generator.statement());
    }
    const end = ok && this.random.chance(0.8) ? 'COMMIT' : 'ROLLBACK';
    await this.pg.ok(end);
    assert.equal(this.transaction && (await this.send(by, end, true)).error, undefined);
    await this.compareTables(this.generator.tables.map((t) => t.name));
    seen.transactions++;
    return done;
  }

  // Runs random statements, between which `lateRules` are defined.
  private async runStatements(lateRules: string[]): Promise<void> {
    const { generator, random } = this;
    const archives = random.chance(0.3);
    for (let done = 0; done < perRound;) {
      if (archives && (done === 0 || random.chance(0.03))) {
        await this.archive();
      }
      if (random.chance(0.12)) {
        await this.define([(random.chance(0.6) && lateRules.pop()) || generator.fill(random.pick(generator.tables))]);
        await this.compareLiveQueries();
      }
      if (random.chance(0.06)) {
        done += await this.runTransaction();
        continue;
      }
      const [user, s] = [random.pick(users), generator.statement()];
      await this.compare(random.chance(0.1) && !this.hasRevoked ? 'root' : user, user, s);
      if (s.writes) {
        await this.compareTables([s.writes]);
      }
      done++;
    }
  }

  async run(): Promise<void> {
    const { generator, name, schemas } = this;
    try {
      await this.define([
        ...schemas.map((schema) => `CREATE SCHEMA ${schema}; GRANT USAGE ON SCHEMA ${schema} TO anon, authenticated`),
        `SET search_path = ${name}`,
        ...generator.tables.flatMap((t) => [...generator.create(t), generator.fill(t)]),
      ]);
      const { setup, rules } = generator.rules();
      const lateRules = rules.filter((sql) => !sql.includes('ENABLE')).slice(-3);
      await this.define([...setup, ...rules.filter((sql) => !lateRules.includes(sql))]);
      await this.subscribe();
      await this.runStatements(lateRules);
      seen.schemas++;
    } catch (e) {
      seeds.length = 0;
      console.log(this.log.join(';\n'));
      throw e;
    } finally {
      this.copies.forEach((copy) => copy.disconnect());
    }
    const policies = this.log.flatMap((sql) => /^CREATE (POLICY \w+ ON \S+)/.exec(sql)?.[1] ?? []);
    await this.define([...policies.map((p) => `DROP ${p}`), ...schemas.map((s) => `DROP SCHEMA ${s} CASCADE`)]);
  }
}

test('statements under random policies behave as in PostgreSQL', { skip: Postgres.missing() }, async (t) => {
  const random = seeded('policies', 1);
  const [postgres, servers] = await Promise.all([
    Postgres.start(),
    startOneOrThree({ config: { 'storage.durability': 'async' } }),
  ]);
  t.after(() => Promise.all([postgres, ...servers].map((s) => s.stop())));
  const clients: Record<string, Client> = { root: servers[0].root() };
  for (const [i, user] of users.entries()) {
    clients[user] = await servers[i % servers.length].createUser(user);
  }
  await (await postgres.connect()).ok(`CREATE ROLE root SUPERUSER; CREATE ROLE anon; CREATE ROLE authenticated;
    ${users.map((user) => `CREATE ROLE ${user} IN ROLE authenticated;`).join('')}
    CREATE FUNCTION pg_catalog.current_user_id() RETURNS text LANGUAGE sql STABLE
      AS $$SELECT current_setting('app.uid')$$;
    ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, authenticated`);
  await servers[0].createUser('migrator', 'dba');

  seeds.push(...Array.from({ length: Math.ceil(total / perRound) }, () => random.int(2 ** 31)));
  await Promise.all(
    Array.from({ length: lanes }, async () => {
      const pg = await postgres.connect();
      const admin = await Wire.connect(servers[0], { user: 'migrator', password: PASSWORD });
      t.after(() => admin.close());
      for (let seed = seeds.pop(); seed !== undefined; seed = seeds.pop()) {
        await new Round(`r${seed}`, new Random(seed), pg, admin, clients).run();
      }
    }),
  );
  console.log(seen);
  assert.ok(seen.archived > 0 || total < 1500, 'no rows were archived');
  for (const outcome of ['found', 'written', 'refused'] as const) {
    assert.ok(seen[outcome] > total / 20, `too few statements with the outcome "${outcome}"`);
  }
});
