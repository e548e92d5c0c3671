// Checks for performance cliffs: typical application statements (lib/app/) may read at most 4 times as many rows as
// PostgreSQL does, plus 1,000. Unlike timings, row counts do not depend on the machine's load. The seeds are fixed;
// `make bench NAME=queries` uses new ones and also measures time.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Draw, withLiterals } from '../lib/app/draw.js';
import { sqlKinds } from '../lib/app/grammar.js';
import { drizzleKinds, kyselyKinds, type Kinds } from '../lib/app/orms.js';
import { drawSchema } from '../lib/app/schema.js';
import { runStatement, isCliff, load, measureWork } from '../lib/app/sides.js';
import { flushAll } from '../lib/cold.js';
import { Postgres } from '../lib/pg.js';
import { ServerPair } from '../lib/pgpair.js';
import { Random, eventually } from '../lib/random.js';

const skip = Postgres.missing();
const ROWS = 6000;
const OF_EACH_KIND = 2;

// Derives a separate seed for each kind of statement, so that adding a kind does not change the other statements.
const hashOf = (kind: string, seed: number) => [...kind].reduce((sum, c) => (sum * 31 + c.charCodeAt(0)) | 0, seed);

let servers: ServerPair;
before(async () => (servers = skip ? servers : await ServerPair.start()));
after(() => servers?.stop());

for (const [seed, state] of [
  [1, 'hot'],
  [2, 'archived'],
] as const) {
  test(`queries on ${state} rows read about as few rows as in PostgreSQL`, { skip }, async () => {
    const [schema, pair] = [drawSchema(seed, ROWS), await servers.connect(state)];
    await load(pair, schema, (t) => (t === schema.people ? 'SHARED' : 'USER'));
    if (state === 'archived') {
      await flushAll(
        servers.server.root(),
        schema.tables.map((t) => `${state}.${t.name}`),
      );
    }
    const kinds: Kinds = { ...sqlKinds, ...drizzleKinds(schema), ...kyselyKinds() };
    const cliffs: string[] = [];
    for (const kind of Object.keys(kinds)) {
      const draw = new Draw(new Random(hashOf(kind, seed)), schema);
      for (let i = 0; i < OF_EACH_KIND; i++) {
        const s = await kinds[kind](draw);
        await eventually(async () => {
          // Retry, because indexes are loaded into memory in the background.
          await runStatement(pair.here, s, i === 0);
          const [ours, theirs] = await measureWork(pair, s, i === 0);
          assert.ok(
            !isCliff(ours, theirs),
            `${kind}: ${ours.rows} rows, PostgreSQL ${theirs.rows}\n${[withLiterals(s), ...ours.plan].join('\n')}`,
          );
        }).catch((e) => cliffs.push(e.message));
      }
    }
    assert.equal(cliffs.length, 0, cliffs.join('\n\n'));
  });
}
