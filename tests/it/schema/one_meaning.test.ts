// Tests that a definition has the same catalog entries and behavior, whichever client created it.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { PATIENCE_MS } from '../lib/random.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server, wire: Wire, uma: Client;
before(async () => {
  server = await Server.start();
  uma = await server.createUser('uma');
  wire = await Wire.connect(server, { user: 'token', password: server.rootToken() });
});
after(() => server.stop());

function kalam(...args: string[]): string {
  const options = { cwd: server.dir, env: cleanEnv(server.dir), encoding: 'utf8', timeout: PATIENCE_MS } as const;
  const result = spawnSync(cliBinary, ['-p', String(server.port), ...args], options);
  assert.equal(result.status, 0, result.stderr);
  return result.stdout;
}

function runScript(sql: string) {
  writeFileSync(join(server.dir, 'script.sql'), sql);
  kalam('-f', 'script.sql');
}

const clients: Record<string, (sql: string) => unknown> = {
  'the PostgreSQL protocol': (sql) => wire.rows(sql),
  HTTP: (sql) => server.root().all(sql),
  'kalam -f': runScript,
  'kalam migrate': (sql) => {
    mkdirSync(join(server.dir, 'migrations'));
    writeFileSync(join(server.dir, 'migrations/1_all.sql'), sql);
    kalam('migrate');
  },
};

// A query over HTTP would evaluate `1 << 32` to 4294967296, and NOON to 10:00.
const NOON = "'2026-07-01 12:00+02'";
const DEFINITIONS = `CREATE SCHEMA app;
  CREATE DOMAIN app.shifted AS BIGINT CHECK (VALUE = 1 << 32);
  CREATE SHARED TABLE app.calls (id INT PRIMARY KEY, sent_at TIMESTAMP WITH TIME ZONE, epoch FLOAT, part REAL,
    price DECIMAL, noon TIMESTAMP DEFAULT ${NOON} CHECK (noon = ${NOON}), n BIGINT DEFAULT 1 << 32, d app.shifted DEFAULT 1,
    g BIGINT GENERATED ALWAYS AS (id * (1 << 32)) STORED, e VECTOR(2), ${'x'.repeat(70)} INT);
  CREATE INDEX at_noon ON app.calls (id) WHERE noon = ${NOON};
  CREATE INDEX nearby ON app.calls USING hnsw (e vector_l2_ops);
  CREATE VIEW app.literals AS SELECT 1 AS one, 1 << 32 AS shifted, ${NOON}::text::timestamp::text AS noon;
  CREATE TABLE app.copied AS SELECT 1 AS one;
  CREATE POLICY own ON app.calls USING (n = 1 << 32 AND noon = ${NOON});
  CREATE FUNCTION app.shift() RETURNS BIGINT RETURN 1 << 32;
  CREATE TOPIC app.events;
  ALTER TOPIC app.events ADD SOURCE app.calls ON INSERT WHERE n = 1 << 32;`;

async function assertBehavior(message: string) {
  const root = server.root();
  await wire.rows(
    `INSERT INTO app.calls (id, sent_at, epoch, price) VALUES (1, ${NOON}, 1782900000.25, 0.000000000012)`,
  );
  await root.ok(`INSERT INTO app.calls (id, sent_at, epoch, price) VALUES (2, ${NOON}, 1782900000.25, 0.000000000012)`);
  assert.deepEqual(
    await wire.rows('SELECT DISTINCT sent_at, epoch, price, noon, n, d, g / id, app.shift() FROM app.calls'),
    [['2026-07-01 10:00:00+00', '1782900000.25', '0.000000000012', '2026-07-01 12:00:00', '1', '1', '1', '1']],
    message,
  );
  assert.deepEqual(
    await root.rows('SELECT l.*, c.one FROM app.literals l, app.copied c'),
    [[1, 1, '2026-07-01 12:00:00', 1]],
    message,
  );
  assert.equal(await root.value("SELECT messages FROM system.topics WHERE topic_id = 'app.events'"), '2', message);

  const count = 'SELECT count(*) FROM app.calls';
  await assert.rejects(uma.ok(count), /permission denied for schema/, message);
  await root.ok('GRANT USAGE ON SCHEMA app TO PUBLIC');
  assert.equal(await uma.value(count), '2', message);
  assert.equal(await wire.value(`EXECUTE AS USER 'uma' (${count})`), '2', message);
}

test('all clients create the same definitions, and a dump keeps them', async () => {
  let first: string | undefined;
  const withDump: typeof clients = { ...clients, 'a dump': () => runScript(first!) };
  for (const [name, run] of Object.entries(withDump)) {
    await run(DEFINITIONS);
    const dump = kalam('dump', 'app');
    assert.equal(dump, (first ??= dump), name);
    await assertBehavior(name);
    await server.root().all('DROP TOPIC app.events; DROP SCHEMA app CASCADE');
  }
});

test('HTTP rejects the same DDL as the PostgreSQL protocol', async () => {
  await wire.rows(`CREATE TABLE "Notes" (id INT PRIMARY KEY, s TEXT, n INT, c TEXT CHECK (c <> '2020-01-01 12:00'));
    CREATE VIEW numbers AS SELECT id, n FROM "Notes"`);
  for (const [sql, state] of [
    ['ALTER TABLE "Notes" ALTER s TYPE INT', '42804'],
    ['ALTER TABLE "Notes" ADD at TIMESTAMP DEFAULT 0', '42804'],
    ['ALTER TABLE "Notes" ALTER n TYPE BIGINT', '2BP01'],
    ['ALTER TABLE "Notes" ALTER c TYPE DATE USING c::date', '2BP01'],
    ['CREATE OR REPLACE VIEW numbers AS SELECT id FROM "Notes"', '42P16'],
    ['ALTER TABLE notes ADD x INT', '0A000'],
  ] as const) {
    const { error } = await server.root().sql(sql);
    assert.equal(error?.sqlstate, state, sql);
    await assert.rejects(wire.rows(sql), (e: Error) => e.message.includes(error.message), sql);
  }
});

test("a check constraint does not start to depend on the writer's time zone", async () => {
  await wire.rows(`CREATE TABLE later (at TIMESTAMP CHECK (at >= '2026-01-01 00:00'));
    ALTER TABLE later ALTER at TYPE TIMESTAMPTZ; SET TIME ZONE 'Asia/Tokyo'`);
  await assert.rejects(wire.rows("INSERT INTO later VALUES ('2025-12-31 20:00Z')"), /check constraint/);
  await wire.rows('RESET TIME ZONE');
});

test('a literal with an offset keeps its value if its column changes between the timestamp types', async () => {
  const early = "at < '2026-07-01 12:00+02'";
  await wire.rows(`CREATE TABLE plain (v INT, at TIMESTAMP CHECK (${early}));
    CREATE UNIQUE INDEX ON plain (v) WHERE ${early}; CREATE TABLE zoned (v INT, at TIMESTAMPTZ CHECK (${early}));
    ALTER TABLE plain ALTER at TYPE TIMESTAMPTZ; ALTER TABLE zoned ALTER at TYPE TIMESTAMP`);
  const insert = (table: string) => wire.rows(`INSERT INTO ${table} VALUES (1, '2026-07-01 11:00')`);
  await insert('plain');
  await assert.rejects(insert('plain'), /duplicate key/);
  await assert.rejects(insert('zoned'), /check constraint/);
});
