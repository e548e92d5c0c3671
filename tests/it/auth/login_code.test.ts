// Tests one-time login codes and `kalam ui`, which opens the console with such a code: which callers can create a code,
// which can use it, and that it is hidden from other users of the machine.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import { Server, cleanEnv, cliBinary, makeTempDir } from '../lib/server.js';

let server: Server;
before(async () => void (server = await Server.start()));
after(async () => await server.stop());

const createCode = (headers = {}, client = server.root()) => client.post('/v1/api/auth/code', '{}', headers);
async function code(): Promise<string> {
  return ((await (await createCode()).json()) as { code: string }).code;
}
async function logIn(body: object, headers: Record<string, string> = {}): Promise<[number, any]> {
  const reply = await fetch(`${server.url}/v1/api/auth/login`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify(body),
  });
  return [reply.status, await reply.json()];
}

describe('a login code', () => {
  test('logs in as root once, and is recorded in the audit log', async () => {
    const created = await createCode();
    assert.equal(created.headers.get('cache-control'), 'no-store');
    const { code: text, expires_in_seconds: seconds } = (await created.json()) as Record<string, unknown>;
    assert.match(String(text), /^[0-9a-f]{32}$/);
    assert.equal(seconds, 60);
    const [status, result] = await logIn({ code: text });
    assert.deepEqual([status, result.user.id, result.user.role], [200, 'root', 'system']);
    const headers = { authorization: `Bearer ${result.access_token}` };
    assert.equal((await fetch(`${server.url}/v1/api/auth/me`, { headers })).status, 200);
    assert.equal((await logIn({ code: text }))[0], 401);
    assert.deepEqual(
      await server
        .root()
        .rows("SELECT details, ip_address FROM system.audit_log WHERE action = 'LOGIN' AND actor_user_id = 'root'"),
      [['with a code of `kalam ui`', '127.0.0.1']],
    );
  });
  test('is accepted for only one of several concurrent logins', async () => {
    const text = await code();
    const all = await Promise.all(Array.from({ length: 8 }, () => logIn({ code: text })));
    assert.deepEqual(all.map(([status]) => status).sort(), [200, 401, 401, 401, 401, 401, 401, 401]);
  });
  test('can be created only with the local root token', async () => {
    const dba = await server.createUser('dora', 'dba');
    const [, root] = await logIn({ code: await code() });
    assert.equal((await createCode({}, dba)).status, 401);
    assert.equal((await createCode({ authorization: `Bearer ${root.access_token}` })).status, 401);
    assert.equal((await createCode({ authorization: '' })).status, 401);
    assert.equal((await createCode({ 'x-forwarded-for': '203.0.113.9' })).status, 401);
  });
  test('works only from the local machine, and remains valid after a rejected login', async () => {
    const text = await code();
    assert.equal((await logIn({ code: text }, { 'x-forwarded-for': '203.0.113.9' }))[0], 401);
    assert.equal((await logIn({ code: text, user: 'root' }))[0], 400);
    assert.equal((await logIn({ code: text.slice(1) }))[0], 401);
    assert.equal((await logIn({ code: text }))[0], 200);
    assert.equal((await logIn({}))[0], 400);
  });
});

describe('kalam ui', () => {
  const run = (args: string[], env = {}) =>
    spawnSync(cliBinary, ['ui', ...args], { env: cleanEnv(server.dir, env), encoding: 'utf8', timeout: PATIENCE_MS });

  test('prints a URL with a valid login code', async () => {
    const { status, stdout } = run(['-p', `${server.port}`], { KALAMDB_TOKEN: 'of another user' });
    const [, address, text] = /^(http:\/\/localhost:\d+\/ui\/)#code=([0-9a-f]{32})\n$/.exec(stdout)!;
    assert.equal(status, 0);
    assert.equal((await fetch(address!)).status, 200);
    assert.equal((await logIn({ code: text }))[0], 200);
  });

  test('rejects a remote server and incompatible options', () => {
    assert.match(run(['-u', 'https://db.example.com']).stderr, /remote server.*\n.*https:\/\/db\.example\.com:\d+\/ui/);
    assert.equal(run(['--user', 'alice']).status, 2);
    assert.equal(run(['-c', 'SELECT 1']).status, 2);
  });

  // Runs `kalam ui` with a fake xdg-open that writes its argument to a file, so that the test can visit the URL itself.
  function withBrowser(env: Record<string, string>) {
    const bin = join(server.dir, 'bin');
    const opened = join(server.dir, `opened-${Math.random()}`);
    mkdirSync(bin, { recursive: true });
    writeFileSync(join(bin, 'xdg-open'), `#!/bin/sh\necho "$1" > "${opened}.new" && mv "${opened}.new" "${opened}"\n`);
    chmodSync(join(bin, 'xdg-open'), 0o755);
    const all = cleanEnv(server.dir, { PATH: `${bin}:${process.env.PATH}`, ...env });
    const child = spawn(cliBinary, ['ui', '-p', `${server.port}`], { env: all, stdio: ['ignore', 'pipe', 'ignore'] });
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    return { opened, ended: once(child, 'close'), out: () => out.trim() };
  }

  test('passes the code to the browser, but not to other users of the machine', async () => {
    const { opened, ended, out } = withBrowser({ DISPLAY: ':7' });
    await eventually(() => assert.ok(existsSync(opened)));
    const address = readFileSync(opened, 'utf8').trim();
    assert.match(address, /^http:\/\/127\.0\.0\.1:\d+\/$/); // This URL is visible in `ps`, so it contains no code.
    if (process.getuid!() === 0) {
      // Use curl for the request as another user, because that user cannot run the project's Node binary if the
      // repository is in a private directory.
      const args = ['--silent', '--output', '/dev/null', '--write-out', '%{http_code}', address];
      const { stdout } = spawnSync('curl', args, { uid: 65534, cwd: '/', encoding: 'utf8' });
      assert.equal(stdout.trim(), '403');
    }
    const result = await fetch(address, { redirect: 'manual' });
    assert.deepEqual([result.status, result.headers.get('location')], [302, out()]);
    assert.deepEqual(await ended, [0, null]);
    await assert.rejects(fetch(address));
  });

  test('over SSH, prints the URL and does not open a browser', async () => {
    const { opened, ended, out } = withBrowser({ DISPLAY: ':7', SSH_CONNECTION: '192.0.2.1 50000 192.0.2.2 22' });
    assert.deepEqual(await ended, [0, null]);
    assert.match(out(), /#code=/);
    assert.equal(existsSync(opened), false);
  });
});

describe('a client with another address', () => {
  /** Sends a request from an address that does not count as local, like that of a container's host. */
  function request(to: Server, path: string, ...args: string[]) {
    const all = ['--silent', '--interface', '127.0.0.2', ...args, `http://127.0.0.1:${to.port}${path}`];
    return spawnSync('curl', all, { encoding: 'utf8' }).stdout;
  }
  const useCode = (to: Server, text: string, ...args: string[]) =>
    JSON.parse(request(to, '/v1/api/auth/login', '--json', JSON.stringify({ code: text }), ...args));

  test('cannot use a code outside a container', async () => {
    assert.match(useCode(server, await code()).message, /invalid login code.*run `kalam ui`/);
    assert.doesNotMatch(request(server, '/v1/api/auth/status'), /container/);
  });

  test("learns the container's command unless a proxy is in between, and can use its link", async (t) => {
    const env = { KALAMDB_PUBLISHED_PORT: '9090' };
    const inside = await Server.start({ env: { ...env, KUBERNETES_SERVICE_HOST: '10.0.0.1' } });
    t.after(() => inside.stop());
    const command = `kubectl exec -it ${hostname()} -- kalam`;
    const ui = (dir: string) =>
      spawnSync(cliBinary, ['ui', '-p', `${inside.port}`], { env: cleanEnv(dir, env), encoding: 'utf8' });
    const host = makeTempDir();
    assert.ok(ui(host).stderr.includes(`Run \`${command} ui\``));
    mkdirSync(join(host, '.kalam/run'), { recursive: true });
    writeFileSync(join(host, `.kalam/run/${inside.port}.token`), server.rootToken(), { mode: 0o600 });
    assert.match(ui(host).stderr, /requires the local root token.*\n.*kubectl exec/);
    assert.ok(request(inside, '/', '-H', 'Accept: text/html').includes(command));
    assert.equal(JSON.parse(request(inside, '/v1/api/auth/status')).container_command, command);

    const [, text] = /^http:\/\/localhost:9090\/ui\/#code=(\w+)\n$/.exec(ui(inside.dir).stdout)!;
    for (const header of ['X-Forwarded-For: 203.0.113.9', 'X-Real-IP: 203.0.113.9', 'Forwarded: for=203.0.113.9']) {
      assert.doesNotMatch(request(inside, '/v1/api/auth/status', '-H', header), /container/);
    }
    assert.equal(useCode(inside, text!).user.id, 'root');
    assert.match(useCode(inside, text!).message, /invalid login code.*in the server's container/);

    const rootToken = `Authorization: Bearer ${inside.rootToken()}`;
    assert.match(
      request(inside, '/v1/api/auth/code', '--json', '{}', '-H', rootToken),
      /requires the local root token/,
    );
  });
});
