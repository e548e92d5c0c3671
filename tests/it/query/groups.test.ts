// Tests GROUP BY, DISTINCT and window functions in the native executor. Results must match PostgreSQL's whether an
// index provides all, part or none of the sort order. With a LIMIT, an index must avoid a full scan.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

const ROWS = 600;
const missing = Postgres.missing();
const schema = [
  'CREATE TABLE t (id INT PRIMARY KEY, a INT NOT NULL, b INT, s TEXT, ok BOOLEAN, price NUMERIC(8, 2))',
  'CREATE INDEX t_a_b ON t (a, b)',
  'CREATE INDEX t_s ON t (s)',
  `INSERT INTO t SELECT i, i * 37 % 60, nullif(i * 11 % 7, 3), nullif(repeat('x', i % 5) || i % 23, '0'),
    nullif(i % 3, 2) = 0, nullif(i * 13 % 50, 7) * 0.25 FROM generate_series(1, ${ROWS}) AS i`,
];

let server: Server;
let kalam: Wire;
before(async () => {
  server = await Server.start();
  await server.createUser('postgres', 'dba');
  kalam = await Wire.connect(server, { user: 'postgres' });
  for (const sql of schema) {
    await kalam.rows(sql);
  }
});
after(() => server.stop());

// Generates random statements whose results have a deterministic order.
class Statements {
  constructor(private readonly r: Random) {}
  private some(items: string[], most: number): string[] {
    return [...new Set(Array.from({ length: this.r.range(1, most) }, () => this.r.pick(items)))];
  }
  private sorted(keys: string[]): string {
    const usual = this.r.pick(['', ' DESC']);
    return keys.map((k) => k + (this.r.chance(0.8) ? usual : this.r.pick(['', ' DESC', ' NULLS FIRST']))).join(', ');
  }
  private keys(): string[] {
    return this.r.chance(0.4) ? this.r.pick([['a'], ['a', 'b'], ['s']]) : this.some(['a', 'b', 's', 'ok', 'price'], 2);
  }
  private from(): string {
    return 'FROM t' + this.r.pick(['', '', '', ' WHERE a > 50', ' WHERE a = 7', ' WHERE ok', ' WHERE id < 0']);
  }
  private limit(): string {
    return this.r.pick(['', ' LIMIT 0', ' LIMIT 1', ' LIMIT 7', ' LIMIT 33 OFFSET 30', ' LIMIT 130']);
  }
  private aggregate(): string {
    const call = this.r.pick([
      'count(*)',
      'count(b)',
      'count(DISTINCT s)',
      'sum(price)',
      'sum(DISTINCT b)',
      'min(s)',
      'max(s)',
      'bool_and(ok)',
      'bool_or(ok)',
      'string_agg(s, b::text ORDER BY id DESC)',
      'array_agg(DISTINCT s)',
      'array_agg(price ORDER BY b, id)',
      'json_agg(s ORDER BY id)',
      'jsonb_agg(DISTINCT b)',
      'json_object_agg(id, ok ORDER BY id)',
      'json_agg(json_build_array(id, price) ORDER BY s, id)',
    ]);
    const whole = call + this.r.pick(['', '', ' FILTER (WHERE b > 4)']);
    const empty = `ARRAY[]::${call.includes('price') ? 'numeric' : 'text'}[]`;
    const others = call.startsWith('array') ? [`array_to_json(${whole})`, `coalesce(${whole}, ${empty})`] : [];
    return this.r.pick([whole, ...others]);
  }
  groups(): string {
    const keys = this.r.chance(0.2) ? this.some(['a / 7', 'length(s)', 'id'], 2) : this.keys();
    const having = this.r.pick(['', '', ' HAVING count(*) > 2', ` HAVING ${keys[0]} IS NOT NULL AND max(id) % 2 = 0`]);
    const order = [...keys];
    order.splice(this.r.int(3), 0, ...this.r.pick([[], ['count(*)'], ['sum(b)']]));
    const more = keys.includes('id') ? 's' : this.r.pick(['1', 'sum(count(*)) OVER ()']);
    return (
      `SELECT ${keys.join(', ')}, ${this.aggregate()}, ${this.aggregate()}, ${more} ${this.from()}` +
      ` GROUP BY ${keys.map((k, i) => this.r.pick([k, i + 1])).join(', ')}${having} ORDER BY ${this.sorted(order)}` +
      this.limit()
    );
  }
  oneGroup(): string {
    return (
      `SELECT ${this.aggregate()}, count(*) ${this.from()}` +
      this.r.pick(['', ' HAVING count(*) < 20', ' ORDER BY 2']) +
      this.limit()
    );
  }
  distinct(): string {
    const keys = this.keys();
    return `SELECT DISTINCT ${keys.join(', ')} ${this.from()} ORDER BY ${this.sorted(keys)}${this.limit()}`;
  }
  distinctOn(): string {
    const keys = this.keys();
    const order = this.sorted([...keys, ...this.r.pick([[], ['b'], ['s']]), 'id']);
    return `SELECT DISTINCT ON (${keys.join(', ')}) id, s ${this.from()} ORDER BY ${order}${this.limit()}`;
  }
  windows(): string {
    const keys = this.r.chance(0.3) ? [] : this.keys();
    const order = this.sorted([...keys, 'id']);
    const calls = [1, 2].map(() => {
      const parted = keys.length > 0 && this.r.chance(0.5);
      const over = (n: number) =>
        (parted ? `PARTITION BY ${keys[0]} ` : '') + `ORDER BY ${order.split(', ').slice(0, n).join(', ')}`;
      const frame = this.r.pick([
        'UNBOUNDED PRECEDING AND CURRENT ROW',
        '2 PRECEDING AND 1 FOLLOWING',
        '3 PRECEDING AND 2 PRECEDING',
        '1 FOLLOWING AND 40 FOLLOWING',
        'CURRENT ROW AND UNBOUNDED FOLLOWING',
      ]);
      return this.r.pick([
        `${this.r.pick(['rank()', 'dense_rank()', 'sum(b)', 'max(s)'])} OVER (${over(1)})`,
        `${this.r.pick(['row_number()', 'lag(s)', 'lead(id, 35)', 'lag(b, -2, id)', 'sum(price)'])} OVER (${over(3)})`,
        `${this.r.pick(['sum(b)', 'min(s)', 'first_value(s)', 'last_value(id)'])}` +
          ` OVER (${over(3)} ROWS BETWEEN ${frame})`,
        `count(*) OVER (${parted ? `PARTITION BY ${keys[0]}` : ''})`,
      ]);
    });
    return `SELECT id, ${calls.join(', ')} ${this.from()} ORDER BY ${this.r.chance(0.8) ? order : 'id'}${this.limit()}`;
  }
}

test('random GROUP BY, DISTINCT and window queries match PostgreSQL', { skip: missing }, async (t) => {
  const postgres = await Postgres.start();
  t.after(() => postgres.stop());
  const pg = await Wire.connect(postgres.socket, { user: 'postgres' });
  for (const sql of schema) {
    await pg.rows(sql);
  }
  const r = seeded('groups');
  const s = new Statements(r);
  // KalamDB and PostgreSQL format JSON values with different spacing.
  const withoutBlanks = (rows: unknown) => JSON.stringify(rows).replaceAll(' ', '');
  for (let i = 0; i < scaled(200); i++) {
    const sql = s[r.pick(['groups', 'groups', 'oneGroup', 'distinct', 'distinctOn', 'windows', 'windows'] as const)]();
    const [ours, theirs] = await Promise.all([kalam.rows(sql), pg.rows(sql)]);
    assert.equal(withoutBlanks(ours), withoutBlanks(theirs), sql);
    assert.match(String(await kalam.value(`EXPLAIN ${sql}`)), /^Native/, sql);
  }
});

test('a LIMIT stops the scan early if an index provides the order', async () => {
  for (const sql of [
    'SELECT a, count(*) FROM t GROUP BY a ORDER BY a DESC LIMIT 2',
    'SELECT a, b, max(s) FROM t GROUP BY a, b LIMIT 5',
    'SELECT DISTINCT a FROM t ORDER BY a LIMIT 3',
    'SELECT DISTINCT b FROM t LIMIT 3',
    'SELECT DISTINCT ON (a) a, s FROM t ORDER BY a, b LIMIT 3',
    'SELECT id, sum(price) OVER (ORDER BY id), lead(s) OVER (ORDER BY id) FROM t LIMIT 20',
  ]) {
    const plan = (await kalam.rows(`EXPLAIN ANALYZE ${sql}`)).join('\n');
    assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) <= ROWS / 10, plan);
  }
});
