// Tests enum types with backups, the PostgreSQL protocol, generated types and clusters. The SQL statements themselves
// are tested in tests/sql/enums.slt.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { assertSameData, startCluster } from '../lib/cluster.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, Server } from '../lib/server.js';
import { Wire, run, sync } from '../lib/wire.js';

let server: Server;
before(async () => {
  server = await Server.start();
});
after(() => server.stop());

const schema = (ns: string) => `CREATE NAMESPACE ${ns}; CREATE TYPE ${ns}.size AS ENUM ('small', 'large');
  CREATE SHARED TABLE ${ns}.t (id INT PRIMARY KEY, s ${ns}.size);
  INSERT INTO ${ns}.t VALUES (1, 'large'), (2, 'small')`;

async function assertEnumWorks(client: Client, ns: string): Promise<void> {
  assert.deepEqual(await client.rows(`SELECT s FROM ${ns}.t ORDER BY s`), [['small'], ['large']]);
  assert.equal((await client.sql(`INSERT INTO ${ns}.t VALUES (3, 'huge')`)).error?.sqlstate, '22P02');
}

test('the subqueries of a policy compare enums in their declared order', async () => {
  await server.root().all(`${schema('po')}; CREATE SHARED TABLE po.limits (id INT PRIMARY KEY, most po.size);
    INSERT INTO po.limits VALUES (1, 'small'); CREATE POLICY everyone ON po.limits FOR SELECT USING (true)`);
  const user = await server.createUser('reader');
  for (const condition of [
    's <= ANY (SELECT most FROM po.limits)',
    "EXISTS (SELECT 1 FROM po.limits WHERE s < 'large')",
    "id = 2 AND (SELECT most FROM po.limits) < 'large'",
  ]) {
    await server.root().all(`CREATE POLICY fits ON po.t FOR SELECT USING (${condition})`);
    assert.deepEqual(await user.rows('SELECT s FROM po.t'), [['small']], condition);
    await server.root().all('DROP POLICY fits ON po.t');
  }
});

test('restoring a backup restores an enum type with its namespace', async () => {
  const root = server.root();
  const job = async (sql: string) => (await awaitJob(root, jobOf(await root.message(sql))!)).status;
  await root.all(schema('bk'));
  assert.equal(await job("BACKUP DATABASE bk TO 'b/enums'"), 'completed');
  await root.all('DROP NAMESPACE bk CASCADE');
  assert.equal(await job("RESTORE DATABASE bk FROM 'b/enums'"), 'completed');
  await assertEnumWorks(root, 'bk');
  await root.all("ALTER TYPE bk.size ADD VALUE 'huge'; INSERT INTO bk.t VALUES (3, 'huge')");
});

test("Prisma's enum casts work over the PostgreSQL protocol", async () => {
  const wire = await Wire.connect(server, { user: 'token', password: server.rootToken() });
  await wire.rows(`CREATE TYPE "Role" AS ENUM ('USER', 'ADMIN');
    CREATE TABLE "User" (id INT PRIMARY KEY, role "Role" NOT NULL DEFAULT 'USER'::"Role")`);
  const insert = 'INSERT INTO "public"."User" VALUES ($1, CAST($2::text AS "public"."Role"))';
  assert.match((await wire.exec(run(insert, '1', 'ADMIN'), sync)).join(), /INSERT 0 1/);
  assert.match((await wire.exec(run(insert, '2', 'GUEST'), sync)).join(), /22P02/);
  await wire.rows('INSERT INTO "User" (id) VALUES (2)');
  assert.deepEqual(await wire.rows('SELECT role FROM "User" ORDER BY role'), [['USER'], ['ADMIN']]);
  wire.close();
});

test('generated TypeScript types contain the enum labels', async () => {
  await server.root().all(schema('gen'));
  const file = join(server.dir, 'types.ts');
  const args = ['-p', String(server.port), 'types', '--token', server.rootToken(), '-o', file];
  execFileSync(cliBinary, args, { cwd: server.dir, env: cleanEnv(server.dir), stdio: 'pipe' });
  assert.match(readFileSync(file, 'utf8'), /['"]small['"] \| ['"]large['"]/);
});

test('an enum type is replicated to every node of a cluster', async () => {
  const nodes = await startCluster();
  await eventually(() => nodes[0].root().all('CREATE NAMESPACE IF NOT EXISTS up'));
  await nodes[1].root().all(schema('all3'));
  for (const node of nodes) await eventually(() => assertEnumWorks(node.root(), 'all3'));
  await assertSameData(nodes);
  await Promise.all(nodes.map((n) => n.stop()));
});
