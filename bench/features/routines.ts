// Measures a PL/pgSQL loop with 10,000 inserts in KalamDB and PostgreSQL. The target is 1.5 times PostgreSQL's time.
// Then measures loops that search the index to which they add, whose time must be linear in their length.
//
//   make bench NAME=routines
import assert from 'node:assert/strict';
import { startKalamDB, startPostgres, type Target } from '../lib/applications.js';
import { median } from '../lib/compare.js';
import { recordCost } from '../lib/metrics.js';

const ROWS = 10_000;
const ROUNDS = 9;
const LOOP = `FOR i IN 1..${ROWS} LOOP INSERT INTO lines (n, body) VALUES (i, 'line ' || i); END LOOP;`;
const FORMS = {
  'DO block': `DO $$ BEGIN ${LOOP} END $$`,
  'call as a statement': 'SELECT fill()',
  'call in an expression': 'SELECT fill() + 1',
};

const setUp = ({ admin }: Target) =>
  admin.rows(`CREATE TABLE lines (id BIGSERIAL PRIMARY KEY, n INT, body TEXT);
    CREATE FUNCTION fill() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN ${LOOP} RETURN 0; END $$`);
const targets = await Promise.all([startKalamDB({ setUp }), startPostgres({ setUp })]);

for (const [title, sql] of Object.entries(FORMS)) {
  const times = targets.map((): number[] => []);
  for (let round = 0; round < ROUNDS; round++) {
    for (const [i, { admin }] of targets.entries()) {
      const start = performance.now();
      await admin.rows(sql);
      times[i]!.push(performance.now() - start);
    }
  }
  const [ours, theirs] = [median(times[0]!), median(times[1]!)];
  recordCost(`${title}, ms`, ours);
  console.log(
    `${title}: ${ours.toFixed(1)} ms, PostgreSQL ${theirs.toFixed(1)} ms, ratio ${(ours / theirs).toFixed(2)}`,
  );
}

const SEARCHES = {
  'an index': 'PERFORM count(*) FROM posts WHERE room = i / 10',
  'a range of the primary key': 'PERFORM FROM posts WHERE id > i - 5 ORDER BY id LIMIT 1',
  'an index, and updating': 'UPDATE posts SET n = n + 1 WHERE room = i / 10 AND id % 10 = 0',
};
for (const [title, search] of Object.entries(SEARCHES)) {
  for (const rows of [ROWS / 2, 2 * ROWS]) {
    const times: number[] = [];
    for (const { admin } of targets) {
      await admin.rows(`DROP TABLE IF EXISTS posts; CREATE TABLE posts (id INT PRIMARY KEY, room INT, n INT);
        CREATE INDEX ON posts (room)`);
      const start = performance.now();
      await admin.rows(`DO $$ BEGIN FOR i IN 1..${rows} LOOP
        INSERT INTO posts VALUES (i, i / 10, 0); ${search}; END LOOP; END $$`);
      times.push(((performance.now() - start) * 1000) / rows);
    }
    recordCost(`searching ${title}, ${rows} rows: µs each`, times[0]);
    console.log(
      `searching ${title}, ${rows} rows: ${times[0]!.toFixed(0)} us each, PostgreSQL ${times[1]!.toFixed(0)}`,
    );
  }
}

for (const { admin, server } of targets) {
  assert.equal(Number(await admin.value('SELECT count(*) FROM lines')), ROWS * ROUNDS * Object.keys(FORMS).length);
  admin.close();
  await server.stop();
}
