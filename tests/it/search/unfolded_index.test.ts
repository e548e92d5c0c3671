// Tests the rebuild of a text index of format 28, which lacks the folded words. Searches must be correct at every step.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { FIXTURES } from '../../fixtures/fixture.js';
import { checkData } from '../lib/cold.js';
import { armRunning, hold, replaceableFaults } from '../lib/faults.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const STATE = `SELECT state FROM system.indexes WHERE index_name = 'notes_words'`;

/** Conditions on the rows of unfolded_index.sql. Each matches the ten rows whose id ends in `sample`. */
const searches: [condition: string, sample: number][] = [
  [`body @@ '회의'`, 0],
  [`to_tsvector(body) @@ to_tsquery('회의는')`, 0],
  [`body @@ 'invoice'`, 1],
  [`body @@ 'ข่าว'`, 2],
  [`body @@ 'sett*'`, 4],
];

function startOnFixture(): Promise<Server> {
  const dir = makeStorageDir();
  execFileSync('tar', ['-xzf', join(FIXTURES, 'unfolded_index.tgz'), '-C', dir, '--no-same-owner']);
  return Server.start({ dir, env: replaceableFaults });
}

async function assertSearches(server: Server): Promise<void> {
  for (const [condition, sample] of searches) {
    const ids = await server.root().rows(`SELECT id FROM s.notes WHERE ${condition} ORDER BY id`);
    const expected = Array.from({ length: 10 }, (_, i) => [100 * i + sample]);
    assert.deepEqual(ids, expected, condition);
  }
}

async function rowsRead(server: Server, query: string): Promise<number> {
  const plan = (await server.root().rows(`EXPLAIN ANALYZE SELECT id FROM ${query}`)).join('\n');
  return Number(/Rows read: (\d+)/.exec(plan)![1]);
}

test('an index without the folded words is rebuilt, also after a crash', async () => {
  await using server = await startOnFixture();
  const notesRead = () => rowsRead(server, `s.notes WHERE body @@ 'invoice'`);
  assert.equal(await rowsRead(server, `s.vectors WHERE words @@ to_tsquery('회의는')`), 10, 'a GIN index stays valid');

  assert.equal(await server.root().value(STATE), '1000 rows behind');

  // The first search finds the old entries, and the point is reached after they have been removed.
  const rebuild = await hold([server], 'index.postings');
  await assertSearches(server);
  await rebuild.reached();
  await assertSearches(server);
  assert.equal(await notesRead(), 1000);

  await server.kill();
  await armRunning([server], []);
  await server.start();
  await assertSearches(server);
  await eventually(async () => assert.equal(await notesRead(), 10));
  await assertSearches(server);

  await server.restart();
  assert.equal(await notesRead(), 10);
  assert.equal(await server.root().value(STATE), 'ready');
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems/);
});

test('a rebuild stores the written forms again that it has just removed', async () => {
  await using server = await startOnFixture();
  await eventually(async () => assert.equal(await rowsRead(server, `s.notes WHERE body @@ 'sett*'`), 10));
  await assertSearches(server);
});
