// Tests shutting down the server while writes, flushes, compactions, backups, queries and re-evaluated live queries are
// running.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request, type IncomingMessage } from 'node:http';
import { connect } from 'node:net';
import type { Client } from '../lib/http.js';
import { backOff, eventually, jitter, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

test('the server shuts down cleanly under any load', async () => {
  const random = seeded('stop');
  const server = await Server.start(); // stop() throws unless the server exits with status 0
  const root = server.root();
  await root.all(
    'CREATE NAMESPACE s; CREATE TABLE s.t (id BIGINT PRIMARY KEY, v TEXT, n INT) ' +
      "WITH (TYPE = 'USER', FLUSH_POLICY = 'rows:500'); CREATE INDEX t_n ON s.t (n)",
  );
  let rows = 0;
  const statements = [
    () =>
      `INSERT INTO s.t SELECT i, repeat('v', 50), i % 10 FROM generate_series(${(rows += 200)}, ${rows + 199}` +
      ') AS g(i)',
    () => `UPDATE s.t SET n = n + 1 WHERE id = ${random.int(rows)}`,
    () => `SELECT v FROM s.t WHERE id = ${random.int(rows)}`,
    () => 'SELECT n, count(*), max(v) FROM s.t GROUP BY n',
    () => `DELETE FROM s.t WHERE id < ${rows - 5000}`,
    () => 'STORAGE FLUSH ALL',
    () => 'STORAGE COMPACT TABLE s.t',
    () => `BACKUP DATABASE TO 'backup-${rows}'`,
  ];
  for (let round = 0; round < scaled(3); round++) {
    let on = true;
    const clients = statements.map(async (statement) => {
      while (on) {
        await root.sql(statement()).catch(() => backOff()); // the server is down
      }
    });
    const socket = await Socket.open(root);
    socket.subscribe('rows', 'SELECT * FROM s.t', {});
    socket.subscribe('groups', 'SELECT n, count(*) FROM s.t GROUP BY n', {});
    await jitter(random, 300);
    try {
      await server.stop();
    } finally {
      on = false;
    }
    await Promise.all(clients);
    await socket.close().catch(() => undefined);
    await server.start();
  }
  await server.stop();
});

/** Sends only the beginning of a POST request's body, and returns the status and body of the response. */
async function postHalf(client: Client, path: string, type: string, begin: string): Promise<[number, string]> {
  const sent = request(client.url + path, {
    method: 'POST',
    headers: { authorization: `Bearer ${client.token}`, 'content-type': type, 'content-length': 1_000_000 },
  });
  sent.on('error', () => undefined); // the server closes the connection before the body is complete
  sent.write(begin);
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  const text = Buffer.concat(await response.toArray()).toString();
  return [response.statusCode!, text];
}

test('pending requests get status 503 at shutdown', STOPS_CLOCK, async () => {
  await using clock = await startWithStoppedClock();
  const { server } = clock;
  const root = server.root();
  await root.all(`CREATE NAMESPACE s; CREATE TOPIC s.news; CREATE TABLE s.t (id BIGINT PRIMARY KEY, f FILE);
    INSERT INTO s.t SELECT i, NULL FROM generate_series(1, 5000) AS g(i)`);
  const endless = "FROM s.t a, s.t b, s.t c, s.t d WHERE (a.id + b.id + c.id + d.id)::TEXT = 'x'";
  const poll = () =>
    root
      .post('/v1/api/topics/consume', { topic_id: 's.news', group_id: 'g', timeout_seconds: 20 })
      .then(async (response) => [response.status, await response.text()]);
  const pending = {
    poll: poll(),
    query: root
      .post('/v1/api/sql', { sql: `SELECT count(*) ${endless}` })
      .then(async (response) => [response.status, await response.text()]),
    write: root
      .post('/v1/api/sql', { sql: `INSERT INTO s.t (id) SELECT a.id ${endless}` })
      .then(async (response) => [response.status, await response.text()]),
    copy: postHalf(root, '/v1/api/copy?sql=COPY%20s.t%20(id)%20FROM%20STDIN', 'text/csv', '9001\n'),
    upload: postHalf(
      root,
      '/v1/api/sql',
      'multipart/form-data; boundary=b',
      '--b\r\ncontent-disposition: form-data; name="sql"\r\n\r\nSELECT 1',
    ),
  };
  await eventually(async () =>
    assert.match(await (await fetch(`${server.url}/metrics`)).text(), /http_requests_in_progress 6\n/),
  );
  const stopped = server.stop();
  await eventually(async () => {
    const socket = connect(server.port, '127.0.0.1');
    await assert.rejects(
      once(socket, 'connect').finally(() => socket.destroy()),
      { code: 'ECONNREFUSED' },
    );
  });

  // The server waits ten seconds for the remaining requests, but ends a long poll at its next periodic check.
  clock.jump(2000);
  assert.match(String((await pending.poll)[1]), /shutting down/);
  let isAnswered = false;
  void Promise.allSettled(Object.values(pending)).then(() => (isAnswered = true));
  await eventually(() => {
    clock.jump(2000);
    assert.ok(isAnswered, 'the grace period does not end');
  });
  clock.resume();
  await stopped;
  for (const [kind, response] of Object.entries(pending)) {
    const [status, text] = await response;
    assert.equal(status, 503, `${kind}: ${text}`);
    assert.match(String(text), /shutting down/, kind);
  }
});
