// Tests the server process: its command line, configuration, data directory and signals.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { existsSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import { Server, cleanEnv, makeTempDir, serverBinary, toToml, type Config } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

function run(args: string[], env: Record<string, string> = {}, dir = makeTempDir()) {
  const r = spawnSync(serverBinary, args, {
    cwd: dir,
    env: cleanEnv(dir, env),
    encoding: 'utf8',
    timeout: PATIENCE_MS,
  });
  return { status: r.status, out: r.stdout, err: r.stderr };
}
function withConfig(config: Config | string, env: Record<string, string> = {}) {
  const dir = makeTempDir();
  const file = join(dir, 'server.toml');
  writeFileSync(file, typeof config === 'string' ? config : toToml(config));
  return run(['--config', file, '--data', join(dir, 'data'), '--listen', '127.0.0.1:0'], env, dir);
}

describe('command line', () => {
  test('--help and --version', () => {
    const help = run(['--help']);
    assert.equal(help.status, 0);
    for (const word of ['--config', '--data', '--listen', 'KALAMDB_JWT_SECRET', 'server.port', 'auth.jwt_secret']) {
      assert.ok(help.out.includes(word), word);
    }
    const version = run(['--version']);
    assert.equal(version.status, 0);
    assert.match(version.out, /\d+\.\d+\.\d+/);
  });
  test('invalid arguments give a short error message', () => {
    for (const args of [
      ['--wibble'],
      ['--listen'],
      ['--listen', 'nonsense'],
      ['--listen', '127.0.0.1:99999'],
      ['extra'],
      ['--data', ''],
      ['--data', 'a', '--data', 'b'],
    ]) {
      const r = run(args);
      assert.ok(r.status === 1 || r.status === 2, `${args}: ${r.status}`);
      assert.notEqual(r.err.trim(), '', args.join(' '));
      assert.ok(r.err.trim().split('\n').length <= 3, r.err);
    }
  });
});

describe('configuration', () => {
  test('an error names the invalid setting', () => {
    const cases: [Config | string, RegExp, Record<string, string>?][] = [
      [{ 'server.wibble': 1 }, /server\.wibble/],
      [{ 'wibble.x': 1 }, /wibble/],
      [{ 'auth.bcrypt_cost': 99 }, /auth\.bcrypt_cost/],
      [{ 'auth.bcrypt_cost': 'x' }, /auth\.bcrypt_cost/],
      [{ 'storage.durability': 'maybe' }, /storage\.durability/],
      [{ 'execution.executor': 'x' }, /execution\.executor/],
      ['[server\nport = 1', /server\.toml|line/],
      ['[server]\nport = 1\nport = 2', /port/],
      [{ 'cluster.peers': ['a'] }, /cluster\.peers/],
      [
        {
          'cluster.peers': ['2@127.0.0.1:1@http://127.0.0.1:2'],
          'auth.jwt_secret': '0123456789abcdef'.repeat(4),
          'cluster.heartbeat_interval_ms': 500,
        },
        /election_timeout_ms must be greater/,
      ],
      [{}, /KALAMDB_SERVER_WORKERS|server\.workers/, { KALAMDB_SERVER_WORKERS: 'many' }],
      [
        { 'websocket.heartbeat_interval_secs': 20, 'websocket.client_timeout_secs': 10 },
        /heartbeat_interval_secs|client_timeout_secs/,
      ],
      [{ 'security.cors.allow_credentials': true }, /allow_credentials|allowed_origins/],
    ];
    for (const [config, pattern, env] of cases) {
      const r = withConfig(config, env);
      assert.ok(r.status === 1 || r.status === 2, `${JSON.stringify(config)}: ended with ${r.status}: ${r.err}`);
      assert.match(r.err, pattern);
      assert.equal(r.out.includes('listening on'), false);
    }
    const missing = run(['--config', '/nonexistent/server.toml']);
    assert.equal(missing.status, 1);
    assert.match(missing.err, /nonexistent/);
  });
  test('a non-loopback address cannot be used with a short or well-known secret', () => {
    for (const secret of [
      'short',
      'CHANGE_ME_IN_PRODUCTION',
      'your-secret-key-at-least-32-chars-change-me-in-production',
      'kalamdb-dev-secret-key-change-in-production',
    ]) {
      const r = run(['--listen', '0.0.0.0:0'], { KALAMDB_JWT_SECRET: secret });
      assert.equal(r.status, 1, `${secret}: ${r.status}`);
      assert.match(r.err, /jwt_secret/);
      assert.ok(!r.err.includes(secret) || secret === 'short', 'the secret is hidden');
    }
  });
  test('the sample file starts a server', async () => {
    const dir = makeTempDir();
    const sample = join(import.meta.dirname, '../../../docs/server.toml.example');
    const child = spawn(serverBinary, ['--config', sample, '--data', join(dir, 'data'), '--listen', '127.0.0.1:0'], {
      cwd: dir,
      env: cleanEnv(dir),
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    await eventually(() => assert.match(out, /^listening on http:\/\/127\.0\.0\.1:\d+$/m));
    child.kill('SIGTERM');
    assert.equal(await new Promise((done) => child.once('exit', done)), 0);
  });
  test('environment variables override the file', async () => {
    const s = await Server.start({ config: { 'logging.level': 'error' }, env: { KALAMDB_LOG_LEVEL: 'info' } });
    assert.deepEqual(await s.root().rows("SELECT value FROM system.settings WHERE name = 'logging.level'"), [['info']]);
    await s.stop();
  });
});

describe('lifecycle', () => {
  test('two servers never share a data directory or an address', async () => {
    const s = await Server.start();
    const r = run(['--data', s.dataDir, '--listen', '127.0.0.1:0']);
    assert.equal(r.status, 1);
    assert.match(r.err, new RegExp(s.dataDir));
    const busy = run(['--listen', `127.0.0.1:${s.port}`]);
    assert.equal(busy.status, 1);
    assert.match(busy.err, new RegExp(String(s.port)));
    await s.root().ok('SELECT 1');
    assert.ok(existsSync(s.tokenFile), 'the server that failed to start did not remove the token file');
    await s.stop();
  });
  test('the token file is private, is regenerated at startup, and is removed at shutdown', async () => {
    const s = await Server.start();
    assert.equal(statSync(s.tokenFile).mode & 0o777, 0o600);
    const token = readFileSync(s.tokenFile, 'utf8');
    const file = s.tokenFile;
    await s.stop();
    assert.equal(existsSync(file), false);
    await s.start();
    assert.notEqual(readFileSync(s.tokenFile, 'utf8'), token);
    await s.stop();
  });
  test('SIGTERM and SIGINT under load lose no acknowledged writes', async () => {
    for (const signal of ['SIGTERM', 'SIGINT'] as const) {
      const s = await Server.start();
      const root = s.root();
      await root.all("CREATE NAMESPACE d; CREATE TABLE d.t (id BIGINT PRIMARY KEY) WITH (TYPE='USER')");
      const acked: number[] = [];
      const rejected: string[] = [];
      let id = 0;
      const writers = Array.from({ length: 8 }, async () => {
        for (;;) {
          const mine = id++;
          try {
            const r = await root.sql(`INSERT INTO d.t VALUES (${mine})`);
            if (r.status !== 'success') {
              rejected.push(r.error!.code);
              return;
            }
            acked.push(mine);
          } catch {
            return;
          }
        }
      });
      const socket = await Socket.open(root);
      await eventually(() => assert.ok(acked.length > 20));
      process.kill(s.pid, signal);
      await Promise.all(writers);
      const end = await s.wait();
      assert.deepEqual(end, { code: 0, signal: null }, s.log());
      assert.equal((await socket.waitClosed()).code, 1001);
      assert.ok(
        rejected.every((c) => c === 'OVERLOADED'),
        rejected.join(),
      );
      await s.start();
      const stored = new Set((await s.root().rows('SELECT id FROM d.t')).map((r) => Number(r[0])));
      assert.ok(acked.length > 10);
      assert.deepEqual(
        acked.filter((a) => !stored.has(a)),
        [],
      );
      await s.stop();
    }
  });
  test('SIGHUP reopens the log and reloads the configuration, SIGQUIT stops, and SIGUSR1/2 are ignored', async () => {
    const dir = makeTempDir();
    const log = join(dir, 'logs', 'server.log');
    const config = join(dir, 'server.toml');
    const s = await Server.start({ dir, config: { 'logging.level': 'info', 'logging.logs_path': join(dir, 'logs') } });
    const level = () => s.root().value("SELECT value FROM system.settings WHERE name = 'logging.level'");
    const reload = async (text: string, expected: RegExp) => {
      writeFileSync(config, text);
      renameSync(log, `${log}.1`);
      process.kill(s.pid, 'SIGHUP');
      await eventually(() => assert.match(existsSync(log) ? readFileSync(log, 'utf8') : '', expected));
    };
    const before = readFileSync(config, 'utf8');
    await reload(
      before.replace('"info"', '"debug"') + '[server]\nworkers = 3\n',
      /^(?=[^]*logging.level is now "debug")[^]*server.workers has changed; .* takes effect at the next start/,
    );
    assert.equal(await level(), 'debug');
    await reload('nonsense', /reload failed, keeping the previous configuration: .*server\.toml/);
    assert.equal(await level(), 'debug');
    process.kill(s.pid, 'SIGUSR1');
    process.kill(s.pid, 'SIGUSR2');
    await s.root().ok('SELECT 1');
    process.kill(s.pid, 'SIGQUIT');
    assert.deepEqual(await s.wait(), { code: 0, signal: null });
  });
  test('a corrupt data directory is rejected with a message', async () => {
    const s = await Server.start();
    await s
      .root()
      .all(
        "CREATE NAMESPACE d; CREATE TABLE d.t (id BIGINT PRIMARY KEY) WITH (TYPE='USER'); " +
          'INSERT INTO d.t VALUES (1)',
      );
    await s.stop();
    writeFileSync(join(s.dataDir, 'rocksdb', 'CURRENT'), 'MANIFEST-999999\n');
    const r = run(['--data', s.dataDir, '--listen', '127.0.0.1:0']);
    assert.equal(r.status, 1);
    assert.match(r.err, new RegExp(s.dataDir));
  });
  test('a data directory that cannot be created is rejected', () => {
    const r = run(['--data', '/proc/nope', '--listen', '127.0.0.1:0']);
    assert.equal(r.status, 1);
  });
  test('--check does not create a missing data directory', () => {
    const dir = join(makeTempDir(), 'none');
    const r = run(['--check', '--data', dir]);
    assert.equal(r.status, 1);
    assert.match(r.err, /no database in .*none/);
    assert.ok(!existsSync(dir));
  });
  test('a data directory that is a file is rejected', () => {
    const dir = makeTempDir();
    writeFileSync(join(dir, 'file'), 'x');
    const r = run(['--data', join(dir, 'file'), '--listen', '127.0.0.1:0'], {}, dir);
    assert.equal(r.status, 1);
    assert.match(r.err, /file/);
  });
});
