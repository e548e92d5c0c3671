// Measures the CPU time of TPC-H's join-heavy queries in KalamDB and PostgreSQL. The data follows the specification's
// sizes and distributions, but is not that of dbgen, and has only the columns that the queries read, plus comments.
//
//   make bench NAME=tpch [ARGS='5 19']
//
// KL_BENCH_SCALE (0.05) is the scale factor. The servers alternate for KL_BENCH_ROUNDS (3) rounds. KL_BENCH_PLANS=1
// also prints KalamDB's plans.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { flush } from '../../tests/it/lib/cold.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { startKalamDB, startPostgres, type Target } from '../lib/applications.js';
import { median } from '../lib/compare.js';
import { recordCost } from '../lib/metrics.js';

const ROUND_MS = 400;
const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 3);
const scale = Number(process.env.KL_BENCH_SCALE ?? 0.05);
const [SUPPLIERS, CUSTOMERS, PARTS, ORDERS] = [10_000, 150_000, 200_000, 1_500_000].map((n) => Math.round(n * scale));

let seed = 0;
/** Returns an expression for a number below `n` that depends on `key`, and is the same in both servers. */
function random(n: number, key = 'i'): string {
  const x = `((${key})::bigint * 48271 + ${++seed * 7_654_321}) % 2147483647`;
  return `((${x}) * (${x}) % 2147483629 % ${n})::int`;
}
const oneOf = (list: string) => `(string_to_array('${list}', ','))[1 + ${random(list.split(',').length)}]`;
const series = (n: number) => `FROM generate_series(1, ${n}) i`;
const comment = (length: number) => `left(repeat(md5(i::text), 4), ${length})`;
const supplierOf = (part: string, n: string) => `1 + (${part} + ${n} * ${Math.floor(SUPPLIERS / 4)}) % ${SUPPLIERS}`;

const TABLES: Record<string, [columns: string, rows: string]> = {
  region: [
    'r_regionkey INT PRIMARY KEY, r_name CHAR(25)',
    "VALUES (0, 'AFRICA'), (1, 'AMERICA'), (2, 'ASIA'), (3, 'EUROPE'), (4, 'MIDDLE EAST')",
  ],
  nation: [
    'n_nationkey INT PRIMARY KEY, n_name CHAR(25), n_regionkey INT',
    `SELECT i - 1, 'N' || i, i % 5 ${series(25)}`,
  ],
  supplier: [
    's_suppkey INT PRIMARY KEY, s_nationkey INT, s_comment TEXT',
    `SELECT i, ${random(25)}, ${comment(100)} ${series(SUPPLIERS)}`,
  ],
  customer: [
    'c_custkey INT PRIMARY KEY, c_name TEXT, c_nationkey INT, c_mktsegment CHAR(10), c_comment TEXT',
    `SELECT i, 'Customer#' || i, ${random(25)}, ${oneOf('AUTOMOBILE,BUILDING,FURNITURE,MACHINERY,HOUSEHOLD')},
       ${comment(100)} ${series(CUSTOMERS)}`,
  ],
  part: [
    'p_partkey INT PRIMARY KEY, p_brand CHAR(10), p_size INT, p_container CHAR(10), p_comment TEXT',
    `SELECT i, 'Brand#' || 1 + ${random(5)} || 1 + ${random(5)}, 1 + ${random(50)},
       ${oneOf('SM,LG,MED,JUMBO,WRAP')} || ' ' || ${oneOf('CASE,BOX,BAG,JAR,PKG,PACK,CAN,DRUM')}, ${comment(80)}
       ${series(PARTS)}`,
  ],
  orders: [
    'o_orderkey INT PRIMARY KEY, o_custkey INT, o_orderdate DATE, o_orderpriority CHAR(15), o_comment TEXT',
    `SELECT i, 1 + ${random(CUSTOMERS)}, DATE '1992-01-01' + ${random(2406)},
       ${oneOf('1-URGENT,2-HIGH,3-MEDIUM,4-NOT SPECIFIED,5-LOW')}, ${comment(70)} ${series(ORDERS)}`,
  ],
  lineitem: [
    `l_orderkey INT, l_linenumber INT, l_partkey INT, l_suppkey INT, l_quantity NUMERIC(15, 2),
       l_extendedprice NUMERIC(15, 2), l_discount NUMERIC(15, 2), l_returnflag CHAR(1), l_shipdate DATE,
       l_shipinstruct CHAR(25), l_shipmode CHAR(10), l_comment TEXT, PRIMARY KEY (l_orderkey, l_linenumber)`,
    `SELECT o_orderkey, n, p, ${supplierOf('p', random(4))}, 1 + ${random(50)}, 900 + ${random(9_000_000)} * 0.01,
       ${random(11)} * 0.01, ${oneOf('R,A,N,N')}, o_orderdate + 1 + ${random(121)},
       ${oneOf('DELIVER IN PERSON,COLLECT COD,NONE,TAKE BACK RETURN')},
       ${oneOf('REG AIR,AIR,RAIL,SHIP,TRUCK,MAIL,FOB')}, ${comment(27)}
     FROM (SELECT o_orderkey, o_orderdate, n, o_orderkey * 7 + n AS i, 1 + ${random(PARTS, 'o_orderkey * 7 + n')} AS p
           FROM orders, generate_series(1, 1 + o_orderkey % 7) n) lines`,
  ],
};
const INDEXES = [
  'nation (n_regionkey)',
  'supplier (s_nationkey)',
  'customer (c_nationkey)',
  'orders (o_custkey)',
  'lineitem (l_partkey, l_suppkey)',
  'lineitem (l_suppkey)',
];

const REVENUE = 'sum(l_extendedprice * (1 - l_discount)) AS revenue';
const branchOf19 = (brand: number, containers: string, quantity: number, size: number) =>
  `(p_partkey = l_partkey AND p_brand = 'Brand#${brand}' AND p_container IN (${containers})
    AND l_quantity >= ${quantity} AND l_quantity <= ${quantity} + 10 AND p_size BETWEEN 1 AND ${size}
    AND l_shipmode IN ('AIR', 'AIR REG') AND l_shipinstruct = 'DELIVER IN PERSON')`;

const QUERIES: Record<string, string> = {
  3: `SELECT l_orderkey, ${REVENUE}, o_orderdate FROM customer, orders, lineitem
      WHERE c_mktsegment = 'BUILDING' AND c_custkey = o_custkey AND l_orderkey = o_orderkey
        AND o_orderdate < DATE '1995-03-15' AND l_shipdate > DATE '1995-03-15'
      GROUP BY l_orderkey, o_orderdate ORDER BY revenue DESC, o_orderdate LIMIT 10`,
  5: `SELECT n_name, ${REVENUE} FROM customer, orders, lineitem, supplier, nation, region
      WHERE c_custkey = o_custkey AND l_orderkey = o_orderkey AND l_suppkey = s_suppkey AND c_nationkey = s_nationkey
        AND s_nationkey = n_nationkey AND n_regionkey = r_regionkey AND r_name = 'ASIA'
        AND o_orderdate >= DATE '1994-01-01' AND o_orderdate < DATE '1994-01-01' + INTERVAL '1' YEAR
      GROUP BY n_name ORDER BY revenue DESC`,
  7: `SELECT n1.n_name, n2.n_name, extract(year FROM l_shipdate) AS l_year, ${REVENUE}
      FROM supplier, lineitem, orders, customer, nation n1, nation n2
      WHERE s_suppkey = l_suppkey AND o_orderkey = l_orderkey AND c_custkey = o_custkey
        AND s_nationkey = n1.n_nationkey AND c_nationkey = n2.n_nationkey
        AND ((n1.n_name = 'N7' AND n2.n_name = 'N8') OR (n1.n_name = 'N8' AND n2.n_name = 'N7'))
        AND l_shipdate BETWEEN DATE '1995-01-01' AND DATE '1996-12-31'
      GROUP BY 1, 2, 3 ORDER BY 1, 2, 3`,
  10: `SELECT c_custkey, c_name, ${REVENUE}, n_name, c_comment FROM customer, orders, lineitem, nation
       WHERE c_custkey = o_custkey AND l_orderkey = o_orderkey AND o_orderdate >= DATE '1993-10-01'
         AND o_orderdate < DATE '1993-10-01' + INTERVAL '3' MONTH AND l_returnflag = 'R' AND c_nationkey = n_nationkey
       GROUP BY c_custkey, c_name, n_name, c_comment ORDER BY revenue DESC LIMIT 20`,
  19: `SELECT ${REVENUE} FROM lineitem, part
       WHERE ${branchOf19(12, "'SM CASE', 'SM BOX', 'SM PACK', 'SM PKG'", 1, 5)}
          OR ${branchOf19(23, "'MED BAG', 'MED BOX', 'MED PKG', 'MED PACK'", 10, 10)}
          OR ${branchOf19(34, "'LG CASE', 'LG BOX', 'LG PACK', 'LG PKG'", 20, 15)}`,
};

async function setUp({ admin }: Target): Promise<void> {
  await admin.rows('SET statement_timeout = 0');
  for (const [name, [columns, rows]] of Object.entries(TABLES)) {
    await admin.rows(`CREATE TABLE ${name} (${columns})`);
    await admin.rows(`INSERT INTO ${name} ${rows}`);
    await admin.rows(`CREATE POLICY everyone ON ${name} USING (true)`);
  }
  for (const index of INDEXES) await admin.rows(`CREATE INDEX ON ${index}`);
}

const [postgres, kalamdb] = await Promise.all([
  startPostgres({ setUp }),
  startKalamDB({ setUp, config: { 'flush.default_row_limit': 100_000_000 }, staysHot: true }),
]);
await postgres.admin.rows('SET max_parallel_workers_per_gather = 0');
const backend = `/proc/${await postgres.admin.value('SELECT pg_backend_pid()')}/schedstat`;
await kalamdb.server.createUser('reader');
const reader = await Wire.connect(kalamdb.server, { user: 'reader', parameters: { database: 'postgres' } });

async function compare(title: string, db: Wire, sql: string): Promise<void> {
  assert.deepEqual(await db.rows(sql), await postgres.admin.rows(sql));
  const targets = [
    { db, cpuNs: () => kalamdb.server.cpuMs() * 1e6 }, // includes DuckDB's threads, which exit
    { db: postgres.admin, cpuNs: () => Number.parseInt(readFileSync(backend, 'utf8'), 10) },
  ];
  const costs = targets.map((): number[] => []);
  for (let round = 0; round < rounds; round++) {
    for (const [i, { db, cpuNs }] of targets.entries()) {
      const before = cpuNs();
      let runs = 0;
      for (const end = performance.now() + ROUND_MS; performance.now() < end; runs++) await db.rows(sql);
      costs[i]!.push((cpuNs() - before) / 1e6 / runs);
    }
  }
  const [ours, theirs] = costs.map(median) as [number, number];
  recordCost(`${title}: CPU time, ms`, ours);
  console.log(`${title}: ${ours.toFixed(1)} ms, PostgreSQL ${theirs.toFixed(1)}: ${(ours / theirs).toFixed(2)} times`);
  if (process.env.KL_BENCH_PLANS) console.log((await db.rows(`EXPLAIN ANALYZE ${sql}`)).join('\n'));
}

const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(QUERIES);
for (const tier of ['hot', 'archived']) {
  for (const table of tier === 'archived' ? Object.keys(TABLES) : []) {
    await flush(kalamdb.server.root(), `public.${table}`, 300_000);
  }
  for (const name of names) {
    assert.ok(QUERIES[name], `unknown query "${name}": the names are ${Object.keys(QUERIES).join(', ')}`);
    for (let n = 0; n < 10; n++) await reader.rows(QUERIES[name]); // loads the caches
    await compare(`${tier}, query ${name}, administrator`, kalamdb.admin, QUERIES[name]);
    await compare(`${tier}, query ${name}, user`, reader, QUERIES[name]);
  }
}
for (const db of [reader, kalamdb.admin, postgres.admin]) db.close();
await Promise.all([kalamdb.server.stop(), postgres.server.stop()]);
