// Tests `kalam dump`, which writes SQL that recreates the database on another server.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';

function kalam(server: Server, ...args: string[]): string {
  const r = spawnSync(cliBinary, ['-p', String(server.port), ...args], {
    cwd: server.dir,
    env: cleanEnv(server.dir),
    encoding: 'utf8',
    timeout: 25_000,
  });
  assert.equal(r.status, 0, `kalam ${args.join(' ')}: ${r.stderr}`);
  return r.stdout;
}

test('a dump loads into an empty server, which then produces the same dump', async () => {
  const [one, two] = [await Server.start(), await Server.start()];
  const root = one.root();
  await root.all(`CREATE NAMESPACE d; CREATE NAMESPACE odd;
    CREATE TABLE d.all_types (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), small SMALLINT, price DECIMAL(38, 10),
      ratio DOUBLE, ok BOOLEAN, body TEXT, day DATE, at TIMESTAMP, seen DATETIME, clock TIME, meta JSON, raw BYTES,
      vec EMBEDDING(3), key UUID, ip INET);
    INSERT INTO d.all_types VALUES (-9223372036854775808, -32768, -1234567890123456789012345678.0123456789, -1e-300,
      FALSE, 'it''s\n; "two" \\ lines -- x', '0001-01-01', '2026-01-31 23:59:59.999999', '2026-01-31T23:59:59+02:00',
      '00:00:00.000001', '{"a": 1.10}', '\\x00ff0a', '[0.1,-2,3.5]', '5f0c2f4e-8d1b-4a53-9d0e-0c6f5c1a2b3c',
      '2001:db8::5/64');
    INSERT INTO d.all_types (id, ratio, body) VALUES (9007199254740993, 'NaN', ''), (3, 'Infinity', NULL);
    CREATE TABLE d.own (n INT CHECK (n > 0), word TEXT UNIQUE) WITH (TYPE = 'USER');
    CREATE TYPE d.size AS ENUM ('s', 'it''s'); CREATE TABLE d.first (id INT PRIMARY KEY, size d.size, next INT);
    CREATE TABLE d.second (id INT PRIMARY KEY); INSERT INTO d.second VALUES (1); INSERT INTO d.first VALUES (1, 's', 1);
    ALTER TABLE d.first ADD FOREIGN KEY (next) REFERENCES d.second ON DELETE CASCADE;
    CREATE FUNCTION d.stop() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
    CREATE TRIGGER stop BEFORE INSERT OR UPDATE OF id ON d.second FOR ROW WHEN (NEW.id > 0) EXECUTE FUNCTION d.stop();
    CREATE TRIGGER idle BEFORE DELETE ON d.first FOR ROW EXECUTE FUNCTION d.stop();
    ALTER TABLE d.first DISABLE TRIGGER ALL, ADD _id INT CONSTRAINT "first:id" UNIQUE;
    CREATE INDEX own_n ON d.own (n); COMMENT ON TABLE d.own IS 'it''s';
    CREATE TABLE odd."order" ("group" INT); INSERT INTO odd."order" VALUES (1);
    CREATE TABLE d.live (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60);
    CREATE VIEW d.z AS SELECT n FROM d.own; CREATE VIEW d.a AS SELECT max(n) AS most FROM d.z;
    CREATE TOPIC d.work PARTITIONS 2 WITH (max_deliveries = 3); CREATE TOPIC d.zz_lost;
    ALTER TOPIC d.work SET (dead_letter = 'd.zz_lost');
    ALTER TOPIC d.work ADD SOURCE d.own ON INSERT WHERE word <> 'it''s' WITH (payload = 'key', causes = 'undo')`);
  const uma = await one.createUser('uma');
  await uma.all('INSERT INTO d.own SELECT n, $1 || n FROM generate_series(1, 1234) n', ["uma's "]);
  await root.all("INSERT INTO d.own VALUES (7, 'mine'); ALTER USER uma SET STORAGE LIMIT '1 kB'");
  await root.ok("ALTER TABLE d.own SET (USER_WRITES = '500 per day, 20 per minute', USER_BYTES = '2048')");

  kalam(one, 'dump', '-o', 'all.sql');
  const text = readFileSync(join(one.dir, 'all.sql'), 'utf8');
  assert.match(text, /causes = 'undo'/);
  assert.match(text, /DISABLE TRIGGER ALL.*DISABLE TRIGGER "?idle/s);
  kalam(two, '-f', join(one.dir, 'all.sql'));
  assert.equal(kalam(two, 'dump').replaceAll(' -- had a password', ''), text.replaceAll(' -- had a password', ''));

  await two.root().all("ALTER USER 'uma' SET PASSWORD 'Long-Enough-7!'");
  const again = await two.login('uma');
  assert.deepEqual(await again.rows('SELECT count(*), sum(n), min(word) FROM d.own'), [['1234', '761995', "uma's 1"]]);
  assert.deepEqual((await again.rows('SELECT coalesce(limit_bytes, limit_writes) FROM system.quotas')).flat(), [
    '1024',
    '2048',
    '20',
    '500',
  ]);
  assert.deepEqual(await two.root().rows('SELECT * FROM d.a'), [[7]]);
  assert.equal(await two.root().value("SELECT messages FROM system.topics WHERE topic_id = 'd.work'"), '0');
  assert.equal((await two.root().sql('INSERT INTO d.second VALUES (2)')).error?.message, 'fired');

  const part = kalam(one, 'dump', 'd', '-o', '-');
  assert.ok(part.includes('d.own') && !part.includes('odd'));
  await Promise.all([one.stop(), two.stop()]);
});

test('dumps and exports never round a NUMERIC column', async () => {
  const server = await Server.start();
  const values = ['0.000000000025', `0.${'9'.repeat(38)}`, '1.50'];
  await server.root().all(`CREATE NAMESPACE d; CREATE TABLE d.t (n NUMERIC PRIMARY KEY);
    INSERT INTO d.t VALUES ${values.map((value) => `('${value}')`).join(', ')}`);
  kalam(server, 'dump', '-o', 'all.sql');
  await server.root().ok('DROP NAMESPACE d CASCADE');
  kalam(server, '-f', 'all.sql');
  kalam(server, 'export', 'd.t', 't.csv');
  assert.deepEqual(readFileSync(join(server.dir, 't.csv'), 'utf8').trim().split(/\s+/).sort(), [...values, 'n']);
  assert.throws(() => kalam(server, 'export', 'd.t', 't.parquet'), /"n" has more than 10 fractional digits/);
  await server.stop();
});
