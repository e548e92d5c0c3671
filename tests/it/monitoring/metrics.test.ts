// Tests GET /metrics: the text format is valid, values change by exactly the expected amounts, access is restricted,
// and the endpoint responds while the server is busy.
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { connect } from 'node:net';
import { after, before, describe, test } from 'node:test';
import { closeConnections, type Client } from '../lib/http.js';
import { Metrics, scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({
    config: {
      'server.workers': 1,
      'execution.query_threads': 1,
      'logging.slow_statement_ms': 200,
      'performance.max_connections': 50,
    },
  });
  root = server.root();
  await root.message('CREATE NAMESPACE m');
  await root.message("CREATE TABLE m.t (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE='USER')");
  await root.message("CREATE TABLE m.many (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE='USER')");
  await root.message(
    `INSERT INTO m.many VALUES ${Array.from({ length: 1000 }, (_, i) => `(${i}, 'row ${i}')`).join(',')}`,
  );
  await root.message("CREATE TABLE m.st (v TEXT) WITH (TYPE='STREAM', TTL_SECONDS=600)");
});
after(async () => {
  await server.stop();
});

// Occupies a thread of the query pool for 300 ms on any machine, by running a very long query until it times out.
async function busy(): Promise<void> {
  const endless = "SELECT COUNT(*) FROM m.many a, m.many b, m.many c, m.many d WHERE a.v || b.v || c.v || d.v = 'x'";
  await root.fail(`SET statement_timeout = 300; ${endless}`, 'SQL_EXECUTION_ERROR', /timeout/);
}

// Returns the amount by which each named metric increased while `run` executed.
async function increases(names: string[], run: () => Promise<unknown>): Promise<Record<string, number>> {
  const from = await scrape(server.url);
  await run();
  const to = await scrape(server.url);
  return Object.fromEntries(names.map((name) => [name, to.get(name) - from.get(name)]));
}

// These headers make a request appear to come from a remote client through a local proxy.
const remote = { 'x-forwarded-for': '203.0.113.7' };

// Sends raw bytes, and returns everything that the server sent before it closed the connection.
async function raw(bytes: string): Promise<string> {
  return await new Promise((done, fail) => {
    const socket = connect(server.port, '127.0.0.1', () => socket.write(bytes));
    let text = '';
    socket.on('data', (chunk) => (text += chunk.toString()));
    socket.on('close', () => done(text));
    socket.on('error', fail);
  });
}

describe('metric values', { concurrency: false }, () => {
  test('build and process metrics describe the running server', async () => {
    const m = await scrape(server.url);
    const health = (await (await fetch(`${server.url}/health`)).json()) as { version: string };
    const build = m.families.find((f) => f.name === 'kalamdb_build_info')!.samples[0]!;
    assert.equal(build.labels.version, health.version);
    assert.equal(build.value, 1);
    assert.equal(m.get('writable'), 1);
    assert.equal(m.get('http_requests_in_progress'), 1);
    assert.ok(m.get('process_cpu_seconds_total') > 0);
    assert.ok(
      m.get('process_resident_memory_bytes') > 1e6 &&
        m.get('process_virtual_memory_bytes') > m.get('process_resident_memory_bytes'),
    );
    assert.ok(m.get('process_max_fds') > m.get('process_open_fds'));
    assert.ok(m.get('store_disk_bytes') > 0);
    await eventually(async () => {
      const open = readdirSync(`/proc/${server.pid}/fd`).length;
      assert.equal((await scrape(server.url)).get('process_open_fds'), open);
    });
  });

  test('HTTP requests and responses are counted', async () => {
    const names = [
      'http_requests_total',
      'http_responses_total{class="2xx"}',
      'http_responses_total{class="4xx"}',
      'http_request_duration_seconds_count',
    ];
    const rose = await increases(names, async () => {
      for (let i = 0; i < 5; i++) {
        await root.rows('SELECT 1');
      }
      assert.equal((await fetch(`${server.url}/nowhere`)).status, 404);
      assert.equal((await fetch(`${server.url}/v1/api/sql`)).status, 405);
      assert.match(
        await raw('POST /v1/api/auth/login HTTP/1.1\r\nhost: x\r\ncontent-length: 99999999\r\n\r\n'),
        /^HTTP\/1.1 413 /,
      ); // This request is rejected before it is routed.
    });
    // The two requests to /metrics count too: the first adds to the response count, and the second to the request
    // count.
    assert.deepEqual(Object.values(rose), [9, 6, 3, 9]);
  });

  test('a long poll on a topic is excluded from the request durations', async () => {
    await root.message('CREATE TOPIC m.quiet');
    const names = ['http_responses_total{class="2xx"}', 'http_request_duration_seconds_count'];
    const poll = { topic_id: 'm.quiet', group_id: 'g', timeout_seconds: 1 };
    const rose = await increases(names, () => root.post('/v1/api/topics/consume', poll));
    assert.deepEqual(Object.values(rose), [2, 1], 'the first scrape and the poll');
  });

  test('a slow statement is recorded in the duration histogram', async () => {
    const of = (suffix: string): string => `http_request_duration_seconds_${suffix}`;
    const names = [
      of('sum'),
      of('bucket{le="0.16384"}'),
      of('count'),
      'slow_statements_total',
      'errors_total{code="SQL_EXECUTION_ERROR",reason="TIMEOUT"}',
    ];
    const [sum, quick, ...counts] = Object.values(await increases(names, busy)) as [number, number, ...number[]];
    assert.ok(sum >= 0.3 && sum < 30, `${sum} s`);
    assert.ok(quick <= 1, 'only the first scrape can be fast');
    assert.deepEqual(counts, [2, 1, 1]);
  });

  test('errors are counted by code and reason', async () => {
    const names = ['CONSTRAINT', 'NOT_FOUND'].map(
      (reason) => `errors_total{code="SQL_EXECUTION_ERROR",reason="${reason}"}`,
    );
    names.push(
      'errors_total{code="INVALID_SQL",reason="INVALID_SQL"}',
      'errors_total{code="INVALID_CREDENTIALS",reason="INVALID_CREDENTIALS"}',
    );
    await root.message("INSERT INTO m.t VALUES (1000, 'once')");
    const rose = await increases(names, async () => {
      await root.fail("INSERT INTO m.t VALUES (1000, 'twice')");
      await root.fail('SELECT * FROM m.nothing');
      await root.fail('SELECT * FROM m.nothing');
      await root.fail('SELEC 1');
      await assert.rejects(server.login('nobody', 'Wrong-Password-1'), /401/);
    });
    assert.deepEqual(Object.values(rose), [1, 2, 1, 1]);
  });

  test('statements and commits are counted', async () => {
    const names = [
      'statements_total',
      'writes_total',
      'commit_duration_seconds_count',
      'commit_commands_count',
      'commit_commands_sum',
      'commit_commands_bucket{le="1"}',
    ];
    const rose = await increases(names, async () => {
      for (let i = 0; i < 4; i++) {
        await root.message(`INSERT INTO m.t VALUES (${i}, 'x')`);
      }
      await root.all("BEGIN; UPDATE m.t SET v = 'y' WHERE id = 1; DELETE FROM m.t WHERE id = 2; COMMIT");
      await root.rows('SELECT 1');
    });
    assert.equal(rose.writes_total, 6);
    assert.equal(rose.commit_duration_seconds_count, 5);
    assert.deepEqual(
      [rose.commit_commands_count, rose.commit_commands_sum, rose['commit_commands_bucket{le="1"}']],
      [5, 5, 5],
    );
    assert.ok(rose.statements_total! >= 6);
  });

  test('commands that share a commit are all counted', async () => {
    const rose = await increases(['commit_commands_count', 'commit_commands_sum'], async () => {
      await Promise.all(
        Array.from({ length: 40 }, (_, i) => root.message(`INSERT INTO m.t VALUES (${2000 + i}, 'x')`)),
      );
    });
    assert.equal(rose.commit_commands_sum, 40);
    assert.ok(rose.commit_commands_count! >= 1 && rose.commit_commands_count! <= 40);
  });

  test('cache hits and misses are counted', async () => {
    await root.message("INSERT INTO m.t VALUES (3000, 'x')");
    assert.equal(await root.value('SELECT v FROM m.t WHERE id = 3000'), 'x');
    const names = [
      'plan_cache_hits_total',
      'plan_cache_misses_total',
      'row_cache_hits_total',
      'row_cache_misses_total',
    ];
    const rose = await increases(names, async () => {
      for (let i = 0; i < 10; i++) {
        await root.rows('SELECT v FROM m.t WHERE id = 3000');
      }
    });
    assert.deepEqual(Object.values(rose), [10, 0, 10, 0]);
    const m = await scrape(server.url);
    assert.ok(m.get('plan_cache_entries') > 0 && m.get('row_cache_bytes') > 0);
  });

  test('STREAM rows and their bytes are counted', async () => {
    const rose = await increases(['stream_rows', 'stream_bytes'], () =>
      root.message(`INSERT INTO m.st VALUES ('${'x'.repeat(5000)}'), ('b')`),
    );
    assert.equal(rose.stream_rows, 2);
    assert.ok(rose.stream_bytes! > 5000 && rose.stream_bytes! < 6000);
  });

  test('live clients, subscriptions and deliveries are counted', async () => {
    const names = [
      'connections{protocol="websocket"}',
      'http_responses_total{class="1xx"}',
      'live_clients',
      'live_subscriptions',
      'live_deliveries_total',
    ];
    const socket = await Socket.open(root);
    const opened = await scrape(server.url);
    assert.deepEqual(
      names.slice(0, 4).map((n) => opened.get(n)),
      [1, 1, 1, 0],
    );
    const rose = await increases(names, async () => {
      socket.subscribe('a', 'SELECT * FROM m.t WHERE id > 5000');
      socket.subscribe('b', 'SELECT * FROM m.t WHERE id > 5000');
      await socket.take(2);
      await root.message("INSERT INTO m.t VALUES (5001, 'seen'), (5002, 'seen'), (4000, 'not')");
      await socket.take(6);
    });
    assert.deepEqual(Object.values(rose), [0, 0, 0, 2, 4]);
    await socket.close();
    await eventually(async () => {
      const closed = await scrape(server.url);
      assert.deepEqual(
        names.slice(0, 4).map((n) => closed.get(n)),
        [0, 1, 0, 0],
      );
    });
  });

  test('accepted and rejected connections are counted', async () => {
    const before = await scrape(server.url);
    const sockets = Array.from({ length: 60 }, () => {
      const socket = connect(server.port, '127.0.0.1', () => socket.write('GET /health HTTP/1.1\r\nhost: x\r\n\r\n'));
      return socket.on('error', () => undefined); // A close event follows the error.
    });
    const responded = await Promise.all(
      sockets.map(
        (s) => new Promise<boolean>((done) => s.once('data', () => done(true)).once('close', () => done(false))),
      ),
    );
    sockets.forEach((s) => s.destroy());
    const accepted = responded.filter(Boolean).length;
    assert.ok(accepted > 0 && accepted <= 50, `${accepted} of 60 were accepted`);
    let rejected = 60 - accepted;
    const after = await eventually(async () => {
      rejected++; // Counts this /metrics request as a rejected connection; the count is undone if it succeeds.
      const m = await scrape(server.url);
      rejected--;
      return m;
    });
    assert.equal(after.get('connections_refused_total') - before.get('connections_refused_total'), rejected);
    assert.ok(after.get('connections_accepted_total') - before.get('connections_accepted_total') >= accepted);
  });
});

describe('when the server is busy', () => {
  test('/metrics responds while the query pool is full, and reports the queue', async () => {
    let m: Metrics | undefined;
    for (let round = 0; round < 3 && m === undefined; round++) {
      // The queries can time out while the test process is paused, so this tries up to three times.
      let ended = 0;
      const queries = Array.from({ length: 6 }, () => busy().finally(() => ended++));
      while (m === undefined && ended < 6) {
        const now: Metrics = await scrape(server.url);
        m = now.get('query_queue_length') > 0 && ended < 6 ? now : undefined;
      }
      await Promise.all(queries);
    }
    assert.ok(m !== undefined, 'no scrape completed while queries were queued');
    assert.ok(m.get('http_requests_in_progress') > 1);
    const idle = await scrape(server.url);
    assert.equal(idle.get('query_queue_length'), 0);
    assert.equal(idle.get('writer_queue_length{writer="0"}'), 0);
  });

  test('concurrent scrapes succeed or are rejected as overloaded', async () => {
    closeConnections();
    await eventually(async () => assert.ok((await scrape(server.url)).get('connections{protocol="http"}') <= 10));
    const replies = await Promise.all(Array.from({ length: 40 }, () => fetch(`${server.url}/metrics`)));
    for (const reply of replies) {
      const text = await reply.text();
      assert.ok(reply.status === 200 || reply.status === 503, text);
      if (reply.status === 200) {
        new Metrics(text);
      } else {
        assert.equal(JSON.parse(text).error, 'overloaded');
      }
    }
    assert.ok(replies.some((r) => r.status === 200));
  });

  test('the server shuts down cleanly while it is being scraped', async () => {
    const other = await Server.start();
    let responded = 0;
    const scrapers = Array.from({ length: 8 }, async () => {
      try {
        for (;;) {
          await scrape(other.url);
          responded++;
        }
      } catch {
        // The request failed because the server is shutting down, which ends the loop.
      }
    });
    await eventually(() => assert.ok(responded > 20, 'too few responses'));
    await other.stop(); // Fails unless the server exits cleanly.
    await Promise.all(scrapers);
  });
});

describe('access to /metrics', () => {
  test('a remote client needs the service, dba or system role', async () => {
    const status = async (headers: Record<string, string>): Promise<number> =>
      (await fetch(`${server.url}/metrics`, { headers: { ...remote, ...headers } })).status;
    const as = async (role: string): Promise<number> =>
      status({ authorization: `Bearer ${(await server.createUser(`m_${role}`, role)).token}` });
    assert.equal(await status({}), 401);
    assert.equal(await status({ authorization: 'Bearer nonsense' }), 401);
    // The root token works only locally.
    assert.equal(await status({ authorization: `Bearer ${server.rootToken()}` }), 401);
    assert.equal(await as('user'), 403);
    assert.equal(await as('service'), 200);
    assert.equal(await as('dba'), 200);
    const rejected = await fetch(`${server.url}/metrics`, { headers: remote });
    assert.deepEqual(Object.keys((await rejected.json()) as object), ['error', 'message']);
  });

  test('metrics.public allows access without authentication', async () => {
    const open = await Server.start({ config: { 'metrics.public': true } });
    try {
      assert.ok((await scrape(open.url, remote)).get('uptime_seconds') >= 0);
    } finally {
      await open.stop();
    }
  });

  test('HEAD returns no body, and POST is rejected', async () => {
    const head = await fetch(`${server.url}/metrics`, { method: 'HEAD' });
    assert.deepEqual([head.status, await head.text()], [200, '']);
    assert.equal((await fetch(`${server.url}/metrics`, { method: 'POST' })).status, 405);
  });
});
