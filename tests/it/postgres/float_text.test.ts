// Compares the text of floating-point numbers with PostgreSQL.
import { Postgres } from '../lib/pg.js';
import { ServerPair, same } from '../lib/pgpair.js';
import { scaled, seeded } from '../lib/random.js';
import { test } from '../lib/test.js';

test('floats have the same digits as in PostgreSQL', { skip: Postgres.missing() }, async (t) => {
  const servers = await ServerPair.start();
  t.after(() => servers.stop());
  const pair = await servers.connect('s');
  const random = seeded('floats');
  for (const [type, bits, least, most] of [
    ['float4', 24, -149, 127],
    ['float8', 53, -1074, 1023],
  ] as const) {
    // Powers of two have unequal neighbors. Large integers can have a short decimal exactly between two floats.
    const numbers = [0, 3e10, 1e23, ...Array.from({ length: most - least + 1 }, (_, i) => 2 ** (least + i))];
    for (let i = 0; i < scaled(4000); i++) {
      const mantissa = 1 + (random.int(2 ** 26) + random.int(2 ** 26) / 2 ** 26) / 2 ** 26;
      numbers.push(mantissa * 2 ** (least + random.int(most - least)), -mantissa * 2 ** (bits - 2 + random.int(12)));
      numbers.push(Number(`${random.int(10_000)}e${random.int(40) - 10}`));
    }
    while (numbers.length > 0) {
      await same(pair, `SELECT unnest('{${numbers.splice(0, 1000)}}'::${type}[])`);
    }
  }
});
