// Compares random regular expressions that have back references with PostgreSQL.
import { Postgres } from '../lib/pg.js';
import { ServerPair, same } from '../lib/pgpair.js';
import { type Random, scaled, seeded } from '../lib/random.js';
import { test } from '../lib/test.js';

const QUANTIFIERS = ['', '', '', '', '', '?', '*', '+', '*?', '{2}', '{0,2}'];
const SAMPLES = ['(a)|b\\1*', '(a)|b(?:\\1)*', '(a*)\\1{2}', '(b)|a(\\1?)?', '((a)?b\\2?){2}'];

/** Returns a pattern over the letters a and b, whose back references name only closed groups. */
function pattern(random: Random): string {
  const closed: number[] = [];
  let opened = 0;
  const atom = (depth: number): string => {
    if (closed.length > 0 && random.chance(0.35)) {
      return `\\${random.pick(closed)}`;
    }
    if (depth === 0 || opened === 9 || random.chance(0.5)) {
      return random.pick(['a', 'b', '.']);
    }
    if (random.chance(0.25)) {
      return `(?:${alternatives(depth - 1)})`;
    }
    const group = ++opened;
    const body = alternatives(depth - 1);
    closed.push(group);
    return `(${body})`;
  };
  const branch = (depth: number) =>
    Array.from({ length: 1 + random.int(3) }, () => atom(depth) + random.pick(QUANTIFIERS)).join('');
  const alternatives = (depth: number) => Array.from({ length: 1 + random.int(2) }, () => branch(depth)).join('|');
  return alternatives(2);
}

test('back references match the same strings as in PostgreSQL', { skip: Postgres.missing() }, async (t) => {
  const servers = await ServerPair.start();
  t.after(() => servers.stop());
  const pair = await servers.connect('s');
  const random = seeded('back references');
  // The binary digits of 1 to 63 after their leading one are all strings of up to five letters.
  const digits = Array.from({ length: 63 }, (_, i) => `"${(i + 1).toString(2).slice(1)}"`);
  const texts = digits.join().replaceAll('0', 'a').replaceAll('1', 'b');
  for (const regex of [...SAMPLES, ...Array.from({ length: scaled(200) }, () => pattern(random))]) {
    await same(pair, `SELECT s FROM unnest('{${texts}}'::TEXT[]) s WHERE s ~ '^(?:${regex})$' ORDER BY s`);
  }
});
