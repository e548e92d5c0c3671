// Restarts the three nodes of a cluster one at a time, and checks that no client sees an error. The clients are
// programs with live queries, writers, browser tabs with a write queue, a topic consumer and `kalam import`.
//
// Each node has 12 connections with a live query. KL_IT_SCALE multiplies that number.
//
// Options: { list: 'test-long' }
// Also in test-long: cluster
import assert from 'node:assert/strict';
import { execFile, fork } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Auth } from '@kalamdb/client';
import { createConsumerClient, runConsumer } from '@kalamdb/consumer';
import { build } from 'esbuild';
import type { Browser } from 'playwright-core';
import { findLeader, startCluster, untilHealthy } from '../../tests/it/lib/cluster.js';
import { eventually, scaled, sleep } from '../../tests/it/lib/random.js';
import { cleanEnv, cliBinary, type Server } from '../../tests/it/lib/server.js';
import { connect, runWorkloads, type Workload } from '../../tests/it/lib/workloads.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import type { Report } from './lib/listeners.js';

const CONNECTIONS = scaled(12);
const PROGRAMS = 3; // number of processes that share the connections
// Extra delay between the steps of the write workloads, which grows with the number of connections. In production,
// thousands of clients run on their own machines, but here they need most of this machine's CPU to reconnect.
const PAUSE_MS = CONNECTIONS / 6;
const IMPORTED = 20_000; // number of rows in the imported file

interface Setup {
  nodes: Server[];
  token: string;
}
const urls = ({ nodes }: Setup) => nodes.map(({ url }) => url);
const count = async (setup: Setup, from: string) =>
  Number((await connect(setup, 0).queryOne(`SELECT count(*) AS n FROM ${from}`))!.n);

/** Starts the subscribers. Each must receive every row of app.news exactly once, and must never report a disconnect. */
async function listeners(setup: Setup, signal: AbortSignal): Promise<Workload> {
  // The listener program is bundled into this file, because running it with tsx is too slow.
  const outfile = join(setup.nodes[0]!.dir, 'listeners.mjs');
  const source = fileURLToPath(new URL('./lib/listeners.ts', import.meta.url));
  await build({ entryPoints: [source], bundle: true, platform: 'node', format: 'esm', outfile });
  const programs = Array.from({ length: PROGRAMS }, () =>
    fork(outfile, [setup.token, String((3 * CONNECTIONS) / PROGRAMS), ...urls(setup)], { signal, execArgv: [] }).on(
      'error',
      () => undefined,
    ),
  ); // ignore the AbortError that the signal causes
  const reports = () => Promise.all(programs.map(async (program) => (await once(program, 'message'))[0] as Report));
  await reports();
  const writer = connect(setup, 0);
  let news = 0;
  return {
    steps: [
      async () => {
        await writer.insert('app.news', { n: ++news });
        await sleep(CONNECTIONS);
      },
    ],
    async verify() {
      let errors: unknown[] = [];
      await eventually(async () => {
        programs.forEach((program) => program.send('?'));
        const results = await reports();
        errors = results.flatMap((one) => one.errors);
        assert.ok(errors.length > 0 || results.every(({ minReceived }) => minReceived === news), 'rows are missing');
      });
      assert.deepEqual(errors, []);
      return `${3 * CONNECTIONS} connections received ${news} rows`;
    },
  };
}

/** Starts clients that insert questions without an idempotency key, and a topic consumer that answers each question. */
function conversation(setup: Setup, stopSignal: AbortSignal): Workload {
  const errors: unknown[] = [];
  const worker = createConsumerClient({ url: urls(setup), auth: Auth.jwt(setup.token) });
  const work = runConsumer<{ n: number }>({
    client: worker,
    name: 'answers',
    topic: 'app.asked',
    groupId: 'answers',
    start: 'earliest',
    concurrency: 8,
    stopSignal,
    onChange: (context, { data }) => context.once((tx) => tx.sql`INSERT INTO app.answers (n) VALUES (${data.n})`),
    onError: ({ error }) => errors.push(error),
    onConnectionRetry: () => undefined,
  })
    .catch((error) => errors.push(error))
    .finally(() => worker.disconnect());
  let questions = 0;
  return {
    steps: setup.nodes
      .map((_, first) => connect(setup, first))
      .map((client) => async () => {
        const n = ++questions;
        await (n % 2
          ? client.insert('app.questions', { n })
          : client.transaction((tx) => tx.insert('app.questions', { n })));
        assert.equal((await client.sql`SELECT n FROM app.questions WHERE n = ${n}`).length, 1);
        await sleep(50 + PAUSE_MS); // this pause only limits the load, and is not needed for synchronization
      }),
    async verify() {
      await Promise.race([
        work,
        eventually(async () =>
          assert.equal(await count(setup, '(SELECT DISTINCT n FROM app.answers) AS once'), questions),
        ),
      ]);
      assert.deepEqual([errors, await count(setup, 'app.answers')], [[], questions]);
      return `${questions} questions, each answered once`;
    },
  };
}

function imports(setup: Setup): Workload {
  const { dir } = setup.nodes[0]!;
  const file = join(dir, 'rows.csv');
  writeFileSync(file, 'n\n' + Array.from({ length: IMPORTED }, (_, n) => `${n}\n`).join(''));
  let done = 0;
  return {
    steps: [
      async () => {
        await promisify(execFile)(cliBinary, ['--url', urls(setup).join(), 'import', file, 'app.imported'], {
          cwd: dir,
          env: cleanEnv(dir, { KALAMDB_TOKEN: setup.token }),
        });
        done++;
        await sleep(4 * PAUSE_MS);
      },
    ],
    async verify() {
      assert.equal(await count(setup, 'app.imported'), done * IMPORTED);
      return `${done} imports`;
    },
  };
}

/** Opens two tabs that share one connection. Each writes through the offline queue and watches the rows of both. */
async function tabs(setup: Setup, browser: Browser, site: Site): Promise<Workload> {
  const hash = `#${[setup.token, ...urls(setup)].join()}`;
  const first = await site.open(browser, hash);
  const pages = [first, await first.context().newPage()];
  await pages[1]!.goto(first.url());
  await Promise.all(pages.map((page) => page.waitForFunction(() => document.title === '0')));
  let written = 0;
  return {
    steps: pages.map((page) => async () => {
      await page.evaluate(`write(${++written})`);
      await sleep(100 + PAUSE_MS); // simulates the time that a user takes to type
    }),
    async verify() {
      for (const page of pages) {
        await page.waitForFunction((n) => document.title === String(n), written);
        assert.deepEqual(await page.evaluate('errors'), []);
      }
      assert.equal(await count(setup, 'app.notes'), written);
      return `${written} notes from two tabs`;
    },
  };
}

const PAGE = `
  import { Auth, createClient } from '@kalamdb/client';
  import { createQueue } from '@kalamdb/client/offline';
  import { tabs } from '@kalamdb/client/tabs';
  const [token, ...url] = location.hash.slice(1).split(',') as string[];
  const client = createClient({ url, auth: Auth.jwt(token), queue: createQueue(), share: tabs, logLevel: 5 });
  const notes = client.watch('app.notes');
  const errors: string[] = [];
  notes.subscribe(({ rows, status }) => {
    if (status === 'live') {
      document.title = String(rows.length);
    } else if (document.title) {
      errors.push(status);
    }
  });
  Object.assign(window, { errors, write: (n: number) => notes.insert({ n }).then(() => undefined) });`;

test('no error reaches an application while all servers are restarted', { timeout: 900_000 }, async () => {
  const nodes = await startCluster({ config: { 'rate_limit.max_subscriptions_per_user': 0 } });
  const leader = await findLeader(nodes);
  await leader
    .root()
    .all(
      [
        'CREATE NAMESPACE app',
        ...['news', 'questions', 'answers', 'notes', 'imported'].map(
          (name) =>
            `CREATE TABLE app.${name} (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT) WITH (TYPE = 'SHARED')`,
        ),
        'CREATE TOPIC app.asked',
        'ALTER TOPIC app.asked ADD SOURCE app.questions ON INSERT',
      ].join(';'),
    );
  const setup = { nodes, token: (await leader.createUser('app', 'dba')).token };
  const stop = new AbortController();
  const browser = await openBrowser();
  const site = await Site.start(
    {
      'index.html': '<!doctype html><title></title><script type="module" src="page.js"></script>',
      'page.js': await bundle(PAGE),
    },
    `${urls(setup).join(' ')} ws://127.0.0.1:*`,
  );
  try {
    const workloads = [
      await listeners(setup, stop.signal),
      await tabs(setup, browser, site),
      conversation(setup, stop.signal),
      imports(setup),
    ];
    await runWorkloads(workloads, async () => {
      for (const node of [leader, ...nodes.filter((n) => n !== leader)]) {
        await node.stop();
        await node.start();
        await untilHealthy(nodes);
      }
    });
  } finally {
    stop.abort();
    site.stop();
    await browser.close();
  }
  // Kill the nodes, because a graceful stop would find no remaining node to move the clients to.
  await Promise.all(nodes.map((node) => node.kill()));
});
