// Measures the messages that a Python worker handles per second of its own CPU time.
//
//   make bench NAME=python [ARGS=messages]
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { python } from '../../sdk/test/lib/python.js';
import { Server } from '../../tests/it/lib/server.js';
import { recordRate } from '../lib/metrics.js';

const count = Number(process.argv[2] ?? 20_000);
const server = await Server.start();
await server.root().all(`CREATE NAMESPACE app;
  CREATE USER TABLE app.questions (id BIGINT PRIMARY KEY, body TEXT, sent_at TIMESTAMP DEFAULT now());
  CREATE USER TABLE app.answers (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT);
  CREATE TOPIC app.work; ALTER TOPIC app.work ADD SOURCE app.questions ON INSERT`);
await server.createUser('backend', 'service');
const ann = await server.createUser('ann');
await ann.ok(`INSERT INTO app.questions (id, body) SELECT i, repeat('x', 200) FROM generate_series(1, ${count}) g(i)`);

const output = await python([join(import.meta.dirname, 'python.py'), String(count)], { KALAMDB_URL: server.url });
console.log(output);
for (const [, name, rate, unit] of output.matchAll(/^(.+?) +([\d,]+) (messages per .*)$/gm)) {
  recordRate(`${name}: ${unit}`, Number(rate.replaceAll(',', '')));
}
assert.equal(Number(await ann.value('SELECT count(*) FROM app.answers')), 2 * count);
assert.equal(Number(await server.root().value('SELECT sum(lag) FROM system.topic_groups')), 0);
await server.stop();
