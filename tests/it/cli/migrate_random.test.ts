// Applies random migrations to the templates, and then sends every older request as a user.
// Runs alone in the long suite, which checks the time for binding a long list.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { TestContext } from 'node:test';
import type { Client, Reply } from '../lib/http.js';
import { createProject } from '../lib/project.js';
import { assertTiming, quick, type Random, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

async function setup(t: TestContext, files: Record<string, string>) {
  const server = await Server.start({ config: { 'security.user_statements': 'listed' } });
  t.after(() => server.stop());
  const p = createProject(t, files, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  await p.run('kalam migrate');
  return { ...p, server, root: server.root() };
}

function readTemplate(name: string): Record<string, string> {
  const dir = resolve(import.meta.dirname, '../../../examples', name, 'migrations');
  return Object.fromEntries(readdirSync(dir).map((f) => [`migrations/${f}`, readFileSync(join(dir, f), 'utf8')]));
}

/** Returns the listed statements, and a request in the SDK's form for each ALLOW. */
async function listRequests(root: Client): Promise<string[]> {
  const requests = (await root.rows('SELECT sql FROM system.allowed_statements WHERE NOT transaction')).flat();
  for (const row of await root.objects('SELECT * FROM system.allowed_operations')) {
    const object = `${row.namespace_id}.${row.object_name}`;
    const names = (row.columns as string[]).map((name) => `"${name}"`);
    const pairs = (operator: string) => names.map((name, i) => `${name} ${operator} $${i + 1}`).join(', ');
    const forms: Record<string, string> = {
      SELECT: `SELECT * FROM ${object}`,
      INSERT: `INSERT INTO ${object} (${names}) VALUES (${names.map((_, i) => `$${i + 1}`)})`,
      UPDATE: `UPDATE ${object} SET ${pairs('=')} WHERE id = $${names.length + 1}`,
      DELETE: `DELETE FROM ${object} WHERE id = $1`,
      CALL: `SELECT ${object}(${pairs('=>')}) r`,
    };
    requests.push(forms[row.operation as string] + (row.returns_rows ? ' RETURNING *' : ''));
  }
  return requests as string[];
}

/** Runs a request, and returns its columns or the error of binding it. Its NULL parameters may fail it later. */
async function send(user: Client, sql: string): Promise<string[] | string> {
  const n = Math.max(0, ...[...sql.matchAll(/\$(\d+)/g)].map((match) => Number(match[1])));
  let reply = await user.sql(sql, Array(n).fill(null));
  if (reply.error) {
    reply = (await (await user.post('/v1/api/sql', { describe: sql })).json()) as Reply;
  }
  return reply.error?.message ?? reply.results.flatMap((result) => (result.schema ?? []).map((column) => column.name));
}

interface Change {
  sql: string;
  isHarmless?: boolean;
}

/** Returns a random change of the current schema. The server may reject it. */
async function randomChange(random: Random, root: Client, fresh: string): Promise<Change> {
  const columns = await root.objects(`SELECT namespace_id || '.' || table_name AS object, column_name, table_type
    FROM system.columns JOIN system.tables USING (namespace_id, table_name)
    WHERE namespace_id IN ('app', 'team') AND table_type IN ('user', 'shared') AND column_name !~ '^_' ORDER BY 1, 2`);
  const functions = await root.objects(`SELECT namespace_id || '.' || name AS object, definition
    FROM system.routines WHERE result_type <> 'trigger' AND definition ~ 'GRANT' ORDER BY 1`);
  const { object: table, column_name: name } = random.pick(columns);
  const [column, other] = [`"${name}"`, `"${random.pick(columns).column_name}"`];
  const routine = random.pick(functions);
  const redefine = (argument: string) =>
    `DROP FUNCTION ${routine.object}; ${(routine.definition as string).replace(')', `, ${argument})`)}`;

  return random.pick<Change>([
    { sql: `CREATE TABLE ${table}_${fresh} (id INT PRIMARY KEY, ${fresh} TEXT NOT NULL)`, isHarmless: true },
    { sql: `ALTER TABLE ${table} ADD ${fresh} INT; CREATE INDEX ON ${table} (${fresh})`, isHarmless: true },
    { sql: `ALTER TABLE ${table} ADD ${fresh} TEXT NOT NULL DEFAULT ''`, isHarmless: true },
    { sql: `CREATE INDEX ON ${table} (${column})` },
    { sql: `ALTER TABLE ${table} ADD ${other} TEXT` },
    { sql: `ALTER TABLE ${table} ADD ${fresh} TEXT NOT NULL` },
    { sql: `ALTER TABLE ${table} DROP ${column} CASCADE` },
    { sql: `ALTER TABLE ${table} RENAME ${column} TO ${fresh}` },
    { sql: `ALTER TABLE ${table} ALTER ${column} TYPE ${random.pick(['TEXT', 'BOOLEAN', 'BIGINT'])} USING NULL` },
    { sql: `ALTER TABLE ${table} RENAME TO ${fresh}` },
    { sql: `DROP TABLE ${table} CASCADE` },
    { sql: `REVOKE ${random.pick(['SELECT', 'INSERT', 'UPDATE', 'DELETE'])} ON ${table} FROM authenticated` },
    { sql: `DISALLOW ${random.pick(['INSERT', 'UPDATE', 'DELETE'])} ON ${table}` },
    { sql: `REVOKE EXECUTE ON FUNCTION ${routine.object} FROM authenticated` },
    { sql: `ALTER FUNCTION ${routine.object} RENAME TO ${fresh}` },
    { sql: redefine(`${fresh} INT`) },
    { sql: redefine(`${fresh} INT DEFAULT 0`) },
  ]);
}

for (const [index, template] of ['team-chat', 'common/assistant'].entries()) {
  test(`no random migration of ${template} breaks an older request`, async (t) => {
    const random = seeded(template, index + 1);
    const p = await setup(t, readTemplate(template));
    const user = await p.server.createUser('00000000-0000-4000-8000-000000000001');
    const definitions = () => p.root.rows('SELECT definition FROM kalam_definitions() ORDER BY step');
    const expected = new Map<string, string[]>();
    for (const sql of await listRequests(p.root)) {
      const columns = await send(user, sql);
      assert.ok(Array.isArray(columns), `${columns}: ${sql}`);
      expected.set(sql, columns);
    }

    const counts = { applied: 0, breaking: 0, invalid: 0 };
    for (let i = 1; i <= scaled(quick ? 10 : 25); i++) {
      const change = await randomChange(random, p.root, `fresh${i}`);
      const path = `migrations/${9e15 + i}_random.sql`;
      const before = await definitions();
      p.write(path, change.sql);
      const run = p.start('kalam migrate');
      if ((await run.exited) !== 0) {
        const context = `${change.sql}\n${run.output}`;
        const isBreaking = /^breaking /m.test(run.output);
        assert.ok(!change.isHarmless && !(isBreaking && change.sql.startsWith('CREATE INDEX')), context);
        assert.deepEqual(await definitions(), before, context);
        counts[isBreaking ? 'breaking' : 'invalid']++;
        rmSync(join(p.dir, path));
        continue;
      }

      counts.applied++;
      for (const [sql, old] of expected) {
        const columns = await send(user, sql);
        const works = Array.isArray(columns) && old.every((name) => columns.includes(name));
        assert.ok(works, `${change.sql}\nbroke ${sql}\n${columns}`);
      }
    }
    t.diagnostic(`${expected.size} requests, ${JSON.stringify(counts)}`);
    assert.ok(counts.applied > 0 && counts.breaking > 0);
  });
}

test('binding 1,000 entries adds less than a second to a file', { list: 'test-long' }, async (t) => {
  const p = await setup(t, readTemplate('team-chat'));
  const queries = await p.root.rows(
    "SELECT sql FROM system.allowed_statements WHERE sql ~ '^SELECT' AND NOT transaction",
  );
  const entries = Array.from({ length: 1000 }, (_, i) => {
    const sql = String(queries[i % queries.length]).replace('SELECT', `SELECT ${i} AS n,`);
    return `ALLOW STATEMENT team.s${i} AS $q$${sql}$q$`;
  });
  await p.root.all(`BEGIN; ${entries.join(';')}; COMMIT`);
  const bound = "SELECT count(*) FROM kalam_allowed_requests() WHERE name ~ '^s\\d' AND description !~ '^..error'";
  assert.equal(Number(await p.root.value(bound)), 1000);

  p.write(`migrations/${9e15}_column.sql`, 'ALTER TABLE team.messages ADD fresh INT');
  const [startedMs, cpuMs] = [performance.now(), p.server.cpuMs()];
  await p.run('kalam migrate');
  const tookMs = Math.round(performance.now() - startedMs);
  t.diagnostic(`the command took ${tookMs} ms, and the server used ${Math.round(p.server.cpuMs() - cpuMs)} ms of CPU`);
  assertTiming(tookMs < 1000, `the command took ${tookMs} ms`);
});
