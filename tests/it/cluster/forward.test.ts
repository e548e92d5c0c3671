// Tests request forwarding: every node of a cluster accepts every request, so clients need not know the leader. The
// nodes connect to each other over HTTPS, each behind a TLS proxy. The nodes in cluster/basics.test.ts connect
// directly.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { connect, createServer as createTcpServer, type Server as Proxy, type Socket as TcpSocket } from 'node:net';
import { after, before } from 'node:test';
import { createServer } from 'node:tls';
import { gzipSync } from 'node:zlib';
import type { ClusterHealth } from '../../../sdk/client/src/messages.js';
import { createCertificate, type Certificate } from '../lib/certificate.js';
import { findLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { startS3 } from '../lib/objectstores.js';
import { listen } from '../lib/ports.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { PASSWORD, Wire, type WireError } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const proxies: Proxy[] = [];
let proxiedBytes = 0;
let unanswered: TcpSocket[] | undefined; // While this is set, it collects new connections, which get no handshake.
let nodes: Server[];

/** Starts a TLS proxy for the server on `port` and returns the proxy's URL. */
async function startProxy(port: number, { key, cert }: Certificate): Promise<string> {
  const tls = createServer({ key: readFileSync(key), cert: readFileSync(cert) }, (downstream) => {
    const upstream = connect(port, '127.0.0.1');
    downstream
      .on('data', (bytes) => (proxiedBytes += bytes.length))
      .pipe(upstream)
      .pipe(downstream);
    downstream.on('error', () => upstream.destroy()).on('close', () => upstream.destroy());
    upstream.on('error', () => downstream.destroy()).on('close', () => downstream.destroy());
  });
  const proxy = createTcpServer((socket) => (unanswered ? unanswered.push(socket) : tls.emit('connection', socket)));
  proxies.push(proxy);
  return `https://localhost:${await listen(proxy)}`;
}

describe('a follower', { concurrency: false }, () => {
  let first: Server, follower: Server;
  let root: Client;
  before(async () => {
    const files = createCertificate();
    const config = {
      'storage.credentials_secret': '0123456789abcdef'.repeat(4),
      'cluster.replication_timeout_ms': 20_000, // A follower retries for this long if a busy proxy misses a handshake.
    };
    nodes = await startCluster({ env: { SSL_CERT_FILE: files.cert }, config }, (port) => startProxy(port, files));
    first = await findLeader(nodes);
    follower = nodes.find((n) => n !== first)!;
    root = follower.root();
    await root.all('CREATE NAMESPACE f; CREATE TABLE f.t (id BIGINT PRIMARY KEY, v TEXT); CREATE TOPIC f.news');
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
    proxies.forEach((proxy) => proxy.close());
  });

  test('returns the fields of an error', async (t) => {
    const sql = 'INSERT INTO f.t VALUES (-1), (-1)';
    const expected = ['f', 't', 't_pkey', 'Key (id)=(-1) already exists.'];
    const error = (await root.sql(sql)).error!;
    assert.deepEqual([error.schema, error.table, error.constraint, error.detail], expected);

    await follower.createUser('fiona', 'dba');
    const wire = await Wire.connect(follower, { user: 'fiona' });
    t.after(() => wire.close());
    await assert.rejects(wire.rows(sql), ({ fields }: WireError) => {
      assert.deepEqual([fields.s, fields.t, fields.n, fields.D], expected);
      return true;
    });
  });

  test('accepts small and large writes, sequentially and concurrently', async () => {
    const long = 'x'.repeat(300_000);
    await root.ok("INSERT INTO f.t VALUES (1, 'a')");
    await root.ok('INSERT INTO f.t VALUES (2, $1)', [long]);
    assert.deepEqual(await root.rows('SELECT id, length(v) FROM f.t ORDER BY id'), [
      ['1', 1],
      ['2', 300_000],
    ]);
    const packed = await fetch(`${follower.url}/v1/api/sql`, {
      method: 'POST',
      headers: {
        'content-type': 'application/json',
        'content-encoding': 'gzip',
        authorization: `Bearer ${root.token}`,
      },
      body: gzipSync(JSON.stringify({ sql: '/* not at once */ UPDATE f.t SET v = $1 WHERE id = 1', params: [long] })),
    });
    assert.equal(packed.status, 200, await packed.text());
    await Promise.all(Array.from({ length: 200 }, (_, i) => root.ok(`INSERT INTO f.t VALUES (${100 + i}, 'm')`)));
    assert.deepEqual(await root.rows('SELECT count(*), max(length(v)) FROM f.t'), [['202', 300_000]]);
    assert.equal((await root.fail('INSERT INTO f.t VALUES (1, NULL)')).sqlstate, '23505');
  });

  test('uses its open connections while the proxy completes no handshake', async (t) => {
    await root.ok('CREATE TABLE f.burst (id INT PRIMARY KEY)');
    const insert = (id: number) => root.ok(`INSERT INTO f.burst VALUES (${id})`);
    await Promise.all(Array.from({ length: 20 }, (_, i) => insert(-1 - i))); // opens a connection on each event loop
    const sockets: TcpSocket[] = [];
    unanswered = sockets;
    t.after(() => {
      unanswered = undefined;
      for (const socket of sockets) socket.destroy();
    });

    let rows = 0;
    while (sockets.length === 0) {
      await Promise.all(Array.from({ length: 200 }, () => insert(rows++)));
    }
    assert.equal(await first.root().value('SELECT count(*)::int FROM f.burst WHERE id >= 0'), rows);
  });

  test('accepts logins, and the token is valid on every node', async () => {
    const ann = await follower.createUser('ann');
    for (const node of nodes) {
      const nodeClient = new Client(
        () => node.url,
        () => ann.token,
        'ann',
      );
      assert.equal(await eventually(() => nodeClient.value('SELECT CURRENT_USER()')), 'ann');
    }
    await assert.rejects(follower.login('ann', 'Wrong-Password-1'), /401/);
  });

  test('accepts Basic authentication from a loopback address', async () => {
    await first.createUser('bea');
    const authorization = `Basic ${btoa('bea:Long-Enough-7!')}`;
    assert.equal((await root.post('/v1/api/sql', { sql: 'SELECT 1' }, { authorization })).status, 200);
  });

  test('forwards a streamed COPY and topic requests', { list: 'test-long' }, async () => {
    const rows = Array.from({ length: 100_000 }, (_, i) => `${1000 + i}\tcopied\n`).join('');
    const copy = await root.post('/v1/api/copy?sql=COPY%20f.t%20FROM%20STDIN', rows, { 'content-type': 'text/plain' });
    assert.equal(copy.status, 200, await copy.text());
    assert.equal(await root.value("SELECT count(*) FROM f.t WHERE v = 'copied'"), '100000');
    const publish = await root.post('/v1/api/topics/publish', { topic_id: 'f.news', value: 'one' });
    assert.equal(publish.status, 200, await publish.text());
    const polled = await root.post('/v1/api/topics/consume', {
      topic_id: 'f.news',
      group_id: 'g',
      start: 'Earliest',
      timeout_seconds: 5,
    });
    assert.equal(((await polled.json()) as { messages: unknown[] }).messages.length, 1);
  });

  test('forwards an import of history', async () => {
    await root.all(`CREATE USER 'hal'; CREATE USER TABLE f.old (id INT) WITH (USER_WRITES = '1 per day');
      CREATE TOPIC f.mirror; ALTER TOPIC f.mirror ADD SOURCE f.old ON INSERT WITH (causes = 'restore')`);
    const sql = encodeURIComponent("EXECUTE AS USER 'hal' (COPY f.old FROM STDIN (HISTORY))");
    const copy = await root.post(`/v1/api/copy?sql=${sql}`, '1\n2\n', { 'content-type': 'text/plain' });
    assert.equal(copy.status, 200, await copy.text());
    assert.equal((await root.rows('CONSUME FROM f.mirror FROM EARLIEST')).length, 2);
  });

  test('forwards a slow body as it arrives', async () => {
    const socket = connect(follower.port, '127.0.0.1'),
      half = ' '.repeat(100_000);
    const before = proxiedBytes;
    socket.write(
      `POST /v1/api/topics/publish HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${root.token}\r\n` +
        `Content-Type: application/json\r\nContent-Length: ${2 * half.length}\r\n\r\n${half}`,
    );
    await eventually(() => assert.ok(proxiedBytes - before > half.length));
    socket.destroy();
  });

  test('forwards a streamed file upload', { list: 'test-long' }, async () => {
    const store = await startS3();
    await root.ok(
      `CREATE STORAGE away TYPE s3 BUCKET '${store.bucket}' ` +
        `CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}'`,
    );
    await root.ok("CREATE TABLE f.files (id INT PRIMARY KEY, file FILE) WITH (STORAGE_ID = 'away')");
    const form = new FormData();
    form.set('sql', "INSERT INTO f.files VALUES (1, FILE('a'))");
    form.set('file:a', new File([Buffer.alloc(5 << 20, 'a')], 'a.bin'));
    const reply = await fetch(`${follower.url}/v1/api/sql`, {
      method: 'POST',
      headers: { authorization: `Bearer ${root.token}` },
      body: form,
    });
    assert.equal(reply.status, 200, await reply.text());
    assert.match(String(await root.value('SELECT file FROM f.files')), /"size":5242880/);
    await store.stop();
  });

  test('runs a transaction over several requests', async () => {
    const begun = await root.post('/v1/api/sql', { sql: 'BEGIN', keep_transaction: true });
    const { transaction_id } = (await begun.json()) as { transaction_id: string };
    const write = { sql: "INSERT INTO f.t VALUES (-1, 'kept')", keep_transaction: true, transaction_id };
    assert.equal((await root.post('/v1/api/sql', write)).status, 200);
    const ended = await root.post('/v1/api/sql', { sql: 'COMMIT', transaction_id });
    assert.equal(ended.status, 200, await ended.text());
    assert.equal(await root.value('SELECT v FROM f.t WHERE id = -1'), 'kept');
  });

  test('records EXECUTE AS USER in the audit log', async () => {
    await root.ok("CREATE TABLE f.own (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    await first.createUser('mia');
    await root.ok("EXECUTE AS USER 'mia' (INSERT INTO f.own VALUES (1))");
    assert.equal(await root.value("EXECUTE AS USER 'mia' (SELECT id FROM f.own)"), 1);
    await root.ok('DESCRIBE TABLE f.own');
    await eventually(async () =>
      assert.deepEqual(
        await root.rows(
          'SELECT details FROM system.audit_log ' +
            "WHERE action = 'EXECUTE_AS_USER' AND subject_user_id = 'mia' ORDER BY details",
        ),
        [['insert'], ['select']],
      ),
    );
    const socket = await Socket.open(root);
    socket.subscribe('s', "EXECUTE AS USER 'mia' (SELECT id FROM f.own)");
    await socket.find((m) => m.type === 'subscription_ack');
    await eventually(async () =>
      assert.equal(
        await root.value(
          "SELECT count(*) FROM system.audit_log WHERE action = 'EXECUTE_AS_USER' AND subject_user_id = 'mia'",
        ),
        '3',
      ),
    );
    await socket.close();
    assert.doesNotMatch(follower.log(), /not record|recorded only in|could not be written to the audit log/);
  });

  test('reports its role at the health endpoints', async () => {
    const health = async (node: Server, check: string) => {
      const reply = await fetch(`${node.url}/health/${check}`);
      return [reply.status, ((await reply.json()) as { status: string }).status];
    };
    assert.deepEqual(await health(follower, 'ready'), [200, 'ready']);
    assert.deepEqual(await health(follower, 'leader'), [503, 'follower']);
    assert.deepEqual(await health(first, 'leader'), [200, 'leader']);
    for (const [node, isLeader] of [
      [first, true],
      [follower, false],
    ] as const) {
      const reply = await fetch(`${node.url}/v1/api/cluster/health`);
      const { status, is_cluster_mode, is_leader, node_id, nodes: all } = (await reply.json()) as ClusterHealth;
      assert.deepEqual([status, is_cluster_mode, is_leader], ['healthy', true, isLeader]);
      assert.deepEqual(
        all.map((n) => n.status),
        ['active', 'active', 'active'],
      );
      assert.deepEqual(
        all.filter((n) => n.is_self).map((n) => [n.node_id, n.is_leader]),
        [[node_id, isLeader]],
      );
      assert.equal(all.filter((n) => n.is_leader).length, 1);
    }
  });

  test('forwards HEAD to the node that the request names', async () => {
    const node = String(await first.root().value('SELECT node_id FROM system.cluster WHERE is_self'));
    const reply = await fetch(`${follower.url}/metrics`, { method: 'HEAD', headers: { 'x-kalam-node': node } });
    assert.equal(reply.status, 200);
    assert.ok(Number(reply.headers.get('content-length')) > 1000);
  });

  test('rejects a forged forwarding header', async () => {
    const claim = `${Math.floor(Date.now() / 1000)} -lr 127.0.0.1 ${'0'.repeat(64)}`;
    const reply = await fetch(`${first.url}/v1/api/sql`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', authorization: 'Bearer x', 'x-kalam-forwarded': claim },
      body: '{"sql":"SELECT 1"}',
    });
    assert.equal(reply.status, 403);
  });

  test('finds the new leader and applies each idempotent write once', async () => {
    let done = 0;
    const write = async (id: number) => {
      const reply = await root.post(
        '/v1/api/sql',
        { sql: `INSERT INTO f.t VALUES (${id}, 'keyed')` },
        { 'idempotency-key': `row ${id}` },
      );
      assert.equal(reply.status, 200, await reply.text());
      done++;
    };
    const writing = Array.from({ length: 8 }, async (_, writer) => {
      for (let i = 0; i < 50; i++) {
        await write(1_000_000 + writer * 100 + i);
      }
    });
    await eventually(() => assert.ok(done > 50));
    const open = await Promise.all(
      [1, 2].map(
        async () =>
          (
            (await (await root.post('/v1/api/sql', { sql: 'BEGIN', keep_transaction: true })).json()) as {
              transaction_id: string;
            }
          ).transaction_id,
      ),
    );
    await first.kill();
    for (const transaction_id of open) {
      // The error for the first lost transaction may come from this node, and later ones from the new leader.
      const lost = await root.post('/v1/api/sql', {
        sql: "INSERT INTO f.t VALUES (-7, 'lost')",
        keep_transaction: true,
        transaction_id,
      });
      const { error } = (await lost.json()) as { error: { sqlstate: string; retryable: boolean; message: string } };
      assert.deepEqual([error.sqlstate, error.retryable], ['40001', true], error.message);
    }
    await Promise.all(writing);
    assert.equal(await root.value("SELECT count(*) FROM f.t WHERE v = 'keyed'"), '400');
    await first.start();
  });

  test('reports its status when the quorum is lost', { list: 'test-long', timeout: 60_000 }, async () => {
    await Promise.all(nodes.filter((n) => n !== follower).map((n) => n.kill()));
    for (const path of ['/health', '/v1/api/cluster/health']) {
      await eventually(async () => assert.equal((await fetch(follower.url + path)).status, 503));
    }
    assert.deepEqual(await root.rows('SELECT status, is_leader FROM system.cluster ORDER BY status'), [
      ['active', false],
      ['offline', false],
      ['offline', false],
    ]);
    await eventually(async () =>
      assert.deepEqual(
        await root.rows("SELECT subject FROM system.problems WHERE problem = 'server_away' ORDER BY subject"),
        await root.rows('SELECT CAST(node_id AS TEXT) FROM system.cluster WHERE NOT is_self ORDER BY node_id'),
      ),
    );
  });
});

test('the traffic between nodes contains no password, token or statement', async (t) => {
  const recorded = { api: [] as Buffer[], rpc: [] as Buffer[] };
  async function record(port: number, into: Buffer[]): Promise<string> {
    const tap = createTcpServer((downstream) => {
      const upstream = connect(port, '127.0.0.1');
      for (const [from, to] of [
        [downstream, upstream],
        [upstream, downstream],
      ]) {
        from
          .on('data', (bytes: Buffer) => into.push(bytes))
          .on('error', () => to.destroy())
          .pipe(to);
      }
    });
    t.after(() => tap.close());
    return `127.0.0.1:${await listen(tap)}`;
  }
  const servers = await startCluster({}, async (port) => `http://${await record(port, recorded.api)}`, {
    address: (_from, _to, port) => record(port, recorded.rpc),
  });
  t.after(() => Promise.all(servers.map((n) => n.stop())));
  const leader = await findLeader(servers),
    follower = servers.find((n) => n !== leader)!;

  const ann = await follower.createUser('ann', 'dba'),
    basic = btoa(`ann:${PASSWORD}`);
  await ann.ok('CREATE NAMESPACE confidential');
  assert.equal((await ann.post('/v1/api/sql', { sql: 'SELECT 1' }, { authorization: `Basic ${basic}` })).status, 200);
  const wire = await Wire.connect(follower, { user: 'ann' });
  await wire.rows(`CREATE USER 'bob' WITH PASSWORD '${PASSWORD}' ROLE user`);
  wire.close();
  await follower.login('bob');

  for (const traffic of [Buffer.concat(recorded.api), Buffer.concat(recorded.rpc)]) {
    assert.ok(traffic.length > 2000);
    assert.deepEqual(
      [PASSWORD, basic, ann.token, 'confidential'].filter((secret) => traffic.includes(secret)),
      [],
    );
  }
});

test("a request is not forwarded to a peer without the cluster's secret or a valid certificate", {
  list: 'test-long',
}, async (t) => {
  const trusted = createCertificate();
  const impostors = [
    { files: createCertificate(), url: 'https://localhost', reason: /self-signed certificate/ },
    { files: trusted, url: 'https://127.0.0.1', reason: /IP address mismatch/ },
    { files: trusted, url: 'http://localhost', reason: /not a node with the same auth\.jwt_secret/ },
  ];
  const unused = [...impostors];
  const servers = await startCluster({ env: { SSL_CERT_FILE: trusted.cert } }, async (port) => {
    const { files, url } = unused.shift()!;
    return (await startProxy(port, files)).replace('https://localhost', url);
  });
  t.after(() => Promise.all([...servers.map((n) => n.stop()), ...proxies.map((proxy) => proxy.close())]));
  await findLeader(servers);
  for (const [i, { reason }] of impostors.entries()) {
    await eventually(async () => {
      const sender = servers[(i + 1) % 3].root();
      const reply = await sender.post('/v1/api/sql', { sql: 'SELECT 1' }, { 'x-kalam-node': String(i + 1) });
      assert.match(await reply.text(), reason);
    });
  }
});
