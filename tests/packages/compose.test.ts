// Runs the Compose files under Podman, with Compose 1.29 and a current version. Run it with scripts/test-compose.sh.
import assert from 'node:assert/strict';
import { execFile, execFileSync, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { before, test, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { openBrowser } from '../../sdk/test/lib/browser.js';
import { createProject } from '../it/lib/project.js';
import { eventually } from '../it/lib/random.js';

const root = resolve(import.meta.dirname, '../..');
const COMPOSE = { '1.29': '/usr/bin/docker-compose', current: join(root, 'build/compose/bin/docker-compose') };
const SOCKET = 'unix:///run/podman.sock';
const ONLINE = 'nsenter --net=/proc/1/ns/net'; // runs a command in the machine's network
const WAIT_MS = 120_000;
const options = { timeout: 900_000 };

const podman = async (...args: string[]) => (await promisify(execFile)('podman', args)).stdout.trim();
const lines = (text: string) => text.split('\n').filter(Boolean).sort();

/** Runs the containers' health checks, for which Podman would need the timers of systemd. */
async function checkHealth() {
  for (;;) {
    for (const id of lines(await podman('ps', '--quiet', '--filter', 'health=starting').catch(() => ''))) {
      await podman('healthcheck', 'run', id).catch(() => undefined);
    }
    await sleep(3000); // the interval of the checks
  }
}

before(async () => {
  assert.equal(execFileSync('ip', ['address', 'show', 'up']).length, 0, 'run this test with scripts/test-compose.sh');
  execFileSync('ip', ['link', 'set', 'lo', 'up']);
  spawn('podman', ['system', 'service', '--time=0', SOCKET], { stdio: 'ignore' });
  await eventually(() => podman('--url', SOCKET, 'version'), WAIT_MS);
  void checkHealth();
});

/** Creates a directory in whose commands `docker` is Podman, and `docker compose` is the given program. */
function createHost(t: TestContext, compose: string) {
  const p = createProject(t, {}, { ...process.env, DOCKER_HOST: SOCKET });
  t.after(async () => {
    await podman('rm', '--all', '--force', '--time=0');
    await podman('volume', 'rm', '--all');
    await podman('network', 'prune', '--force');
  });
  const prelude = `set -eo pipefail; exec </dev/null
    docker() { if [ $1 = compose ]; then ${compose} "\${@:2}"; else podman "$@"; fi; }
    sudo() { "$@"; }`;
  return { ...p, run: (commands: string, status = 0) => p.run(`${prelude}\n${commands}`, status) };
}

const query = (container: string, sql: string) =>
  eventually(async () => (await podman('exec', container, 'kalam', '--csv', '-c', sql)).split('\n').at(-1), WAIT_MS);

/** Checks that the log, `kalam` on the host and the console name one command, whose link logs a browser in. */
async function followHints(t: TestContext, run: ReturnType<typeof createHost>['run'], name: string, port: number) {
  const command = `podman exec -it ${name} kalam ui`;
  assert.match(await run(`kalam ui -p ${port}`, 1), new RegExp(command));
  const browser = await openBrowser();
  t.after(() => browser.close());
  const page = await browser.newPage();
  await page.goto(`http://localhost:${port}/ui/`);
  await page.getByText(command).waitFor();

  const [link, code] = new RegExp(`http://localhost:${port}/ui/#code=(\\w+)`).exec(await run(command))!;
  await page.goto(link);
  await page.getByRole('button', { name: 'More' }).waitFor();
  await page.goto(`http://localhost:${port}/ui/#/settings`);
  await page.reload();
  await page.getByText('server.published_port', { exact: true }).waitFor();

  const log = await run(`podman logs ${name}`);
  assert.ok(log.includes(command) && !log.includes(code), log);
}

async function runServer(t: TestContext, compose: string) {
  const { run } = createHost(t, compose);
  const piped = (command: string) => `cat ${root}/deploy/docker/compose.yml | docker compose -f - ${command}`;
  await run(`mkdir one && cd one && ${piped('up -d')}`);
  await query('kalamdb', 'CREATE TABLE notes AS SELECT 7 AS id');
  await followHints(t, run, 'kalamdb', 8080);

  // The data does not depend on the directory.
  await run(`cd one && ${piped('down')}`);
  await run(`mkdir two && cd two && cp ${root}/deploy/docker/compose.yml . && docker compose up -d`);
  assert.equal(await query('kalamdb', 'SELECT id FROM notes'), '7');
  assert.equal(await podman('volume', 'ls', '--quiet'), 'kalamdb_data');
}

async function runCluster(t: TestContext, compose: string) {
  const { run } = createHost(t, compose);
  await run(`cat ${root}/deploy/docker/compose.cluster.yml | docker compose -f - up -d`);
  const active = "SELECT count(*) FROM system.cluster WHERE status = 'active'";
  await eventually(async () => assert.equal(await query('kalamdb1', active), '3'), WAIT_MS);
  await query('kalamdb2', 'CREATE TABLE notes AS SELECT 7 AS id');
  assert.equal(await query('kalamdb3', 'SELECT id FROM notes'), '7');
  await followHints(t, run, 'kalamdb2', 8081);
  assert.deepEqual(
    lines(await podman('volume', 'ls', '--quiet')),
    ['data1', 'data2', 'data3', 'secret'].map((name) => `kalamdb-cluster_${name}`),
  );
}

/** Returns the commands under a heading of the deployment guide. */
function commandsOf(heading: string) {
  const sections = readFileSync(join(root, 'docs/operating/deploy.md'), 'utf8').split(/^## /m);
  const section = sections.find((text) => text.startsWith(`${heading}\n`))!;
  return section.match(/(?<=^```sh\n)[^]*?(?=^```)/gm)!.join('');
}

async function runTemplate(t: TestContext, compose: string, template: string) {
  const { run } = createHost(t, compose);
  await run(`kalam init --template ${template} .
    ${commandsOf('Configure the project').replaceAll('chat.example.org', 'chat.localhost')}
    sed -i '/^chat.localhost {/a tls internal' deploy/Caddyfile`);
  // Compose cannot build here, because the containers have no route to the package mirrors.
  const build = `${ONLINE} podman build -q --isolation chroot --tag=docker.io/library/deploy{_,-}backend -f Dockerfile ..`;
  await run(
    commandsOf('Use Docker Compose')
      .replace('sh deploy/release.sh', `${ONLINE} $&`)
      .replace('docker compose up -d --build', `${build}\ndocker compose up -d`),
  );
  const [caddy, database, backend] = await Promise.all(
    ['caddy', 'kalamdb', 'backend'].map((name) => podman('ps', '-qf', `label=com.docker.compose.service=${name}`)),
  );
  const inspect = (id: string, format: string) => podman('inspect', '--format', format, id);
  const address = (id: string) => inspect(id, '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}');
  assert.deepEqual(await Promise.all([database, backend].map((id) => podman('port', id))), ['', '']);
  assert.deepEqual(lines(await podman('volume', 'ls', '--quiet')), ['deploy_certificates', 'deploy_data']);

  const curl = "curl -sS --max-time 10 -o /dev/null -w '%{http_code}' -H 'X-Forwarded-For: 203.0.113.9'";
  const visit = (path: string, more = '') => run(`${curl} --insecure ${more} https://chat.localhost${path}`);
  const login = (user: string) => `--json '{"user": "${user}", "password": "Long-Enough-7!"}'`;
  async function assertServes() {
    const statuses = await Promise.all(['/', '/ui/', '/v1/api/auth/status', '/api/memories'].map((p) => visit(p)));
    assert.deepEqual(statuses, ['200', '404', '200', template === 'team-chat' ? '404' : '401']);
  }
  await eventually(assertServes, WAIT_MS);
  const loginAddresses = (user: string) =>
    query(database, `SELECT string_agg(client_addr, ' ') FROM system.sessions WHERE user_id = '${user}'`);
  await eventually(async () => assert.ok((await loginAddresses('backend'))!.includes(await address(backend))), WAIT_MS);

  // The database learns a visitor's address from the proxy, and believes neither the visitor nor another container.
  await query(database, "CREATE USER ada PASSWORD 'Long-Enough-7!'; CREATE USER eve PASSWORD 'Long-Enough-7!'");
  assert.equal(await visit('/v1/api/auth/login', login('ada')), '200');
  assert.equal(
    await run(`podman exec ${backend} ${curl} ${login('eve')} http://kalamdb:8080/v1/api/auth/login`),
    '200',
  );
  const gateway = await inspect(caddy, '{{range .NetworkSettings.Networks}}{{.Gateway}}{{end}}');
  await eventually(async () => assert.equal(await loginAddresses('ada'), gateway), WAIT_MS);
  await eventually(async () => assert.equal(await loginAddresses('eve'), await address(backend)), WAIT_MS);

  // The engine restarts a proxy that has crashed. The other containers keep running, and still trust it.
  const processes = () => Promise.all([caddy, database, backend].map((id) => inspect(id, '{{.State.Pid}}')));
  const [proxy, ...others] = await processes();
  process.kill(Number(proxy), 'SIGKILL');
  await eventually(async () => assert.equal(await inspect(caddy, '{{.RestartCount}}'), '1'), WAIT_MS);
  await eventually(assertServes, WAIT_MS);
  assert.deepEqual((await processes()).slice(1), others);
  assert.equal(await visit('/v1/api/auth/login', login('ada')), '200');
  await eventually(async () => assert.equal(await loginAddresses('ada'), `${gateway} ${gateway}`), WAIT_MS);

  // After a reboot, the containers start in any order.
  await podman('stop', caddy, backend, database);
  for (const id of [database, backend, caddy]) {
    await podman('start', id);
  }
  await eventually(assertServes, WAIT_MS);
}

for (const [version, compose] of Object.entries(COMPOSE)) {
  test(`Compose ${version} runs a server`, options, (t) => runServer(t, compose));
  test(`Compose ${version} runs a cluster`, options, (t) => runCluster(t, compose));
}
// The templates share one Compose file.
for (const [version, template] of [
  ['1.29', 'team-chat'],
  ['current', 'assistant-typescript'],
  ['current', 'assistant-python'],
] as const) {
  test(`Compose ${version} deploys ${template}, which outlasts a crash of the proxy`, options, (t) =>
    runTemplate(t, COMPOSE[version], template),
  );
}
