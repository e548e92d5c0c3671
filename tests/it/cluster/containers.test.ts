// Runs the cluster of deploy/docker/compose.cluster.yml as local processes, so no container engine is needed. The
// servers get the same environment variables, except for addresses and directories, and the same health checks.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
// @ts-expect-error this module has no type declarations
import utils from 'playwright-core/lib/utilsBundle';
import { freePort } from '../lib/ports.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, makeTempDir, Server } from '../lib/server.js';

const dir = resolve(fileURLToPath(import.meta.url), '../../../../deploy/docker');
const parser = (utils as { yaml: { parseAllDocuments(text: string, o: object): { toJS(): unknown }[] } }).yaml;
const read = <T>(file: string) =>
  parser.parseAllDocuments(readFileSync(join(dir, file), 'utf8'), { merge: true }).map((one) => one.toJS()) as T[];

interface Container {
  name: string;
  env: Record<string, string>;
}

/** Starts a server for each container, replacing the containers' addresses with free local ports. */
async function start(containers: Container[]): Promise<Server[]> {
  const ports = new Map<string, number>();
  for (const { name } of containers) {
    ports.set(`${name}:8080`, await freePort()).set(`${name}:9188`, await freePort());
  }
  const remap = (text: string) => [...ports].reduce((t, [name, port]) => t.replaceAll(name, `127.0.0.1:${port}`), text);
  return await Promise.all(
    containers.map(({ name, env }) =>
      Server.start({
        port: ports.get(`${name}:8080`)!,
        env: Object.fromEntries(Object.entries(env).map(([key, value]) => [key, remap(String(value))])),
      }),
    ),
  );
}

async function assertClusterWorks(nodes: Server[]): Promise<void> {
  const all = (status: string) =>
    eventually(async () =>
      assert.deepEqual(
        await nodes[2]!.root().rows('SELECT node_id, status FROM system.cluster ORDER BY 1'),
        ['1', '2', '3'].map((id) => [id, status]),
      ),
    );
  await all('active');
  await nodes[0]!.root().ok("CREATE TABLE default.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
  await nodes[1]!.root().ok('INSERT INTO default.t VALUES (7)');
  assert.deepEqual(await nodes[2]!.root().rows('SELECT id FROM default.t'), [[7]]);
}

interface Service {
  environment: Record<string, string>;
  ports: string[];
  volumes: string[];
  healthcheck: { test: string[] };
}

test('deploy/docker/compose.cluster.yml starts a working cluster', async () => {
  const [file] = read<{ services: Record<string, Service>; volumes: object }>('compose.cluster.yml');
  const services = Object.entries(file!.services);
  assert.deepEqual(
    services.flatMap(([, { ports }]) => ports),
    ['127.0.0.1:8080:8080', '127.0.0.1:8081:8080', '127.0.0.1:8082:8080'],
  );
  const volumes = services.flatMap(([, one]) => one.volumes.map((volume) => volume.split(':')[0]!));
  assert.deepEqual([...new Set(volumes)].sort(), Object.keys(file!.volumes).sort());
  assert.equal(new Set(volumes).size, 4); // one volume per node, and one shared volume

  const secret = join(makeTempDir(), 'secret');
  mkdirSync(secret);
  const nodes = await start(
    services.map(([name, { environment }]) => ({
      name,
      env: {
        ...environment,
        KALAMDB_ROOT_PASSWORD: '',
        KALAMDB_JWT_SECRET_FILE: environment.KALAMDB_JWT_SECRET_FILE!.replace(/^\/secret/, secret),
      },
    })),
  );
  await assertClusterWorks(nodes);
  const [kind, program, ...args] = services[0]![1].healthcheck.test;
  assert.deepEqual([kind, program], ['CMD', 'kalam']);
  const check = (node: Server) =>
    promisify(execFile)(cliBinary, ['-p', String(node.port), ...args], { env: cleanEnv(node.dir) });
  await Promise.all([nodes[0]!.kill(), nodes[1]!.kill()]);
  assert.match((await check(nodes[2]!)).stdout, /live/); // a node that is waiting for a quorum must not be restarted
  await assert.rejects(check(nodes[0]!));
  await Promise.all([nodes[0]!.start(), nodes[1]!.start()]);
  await eventually(async () => assert.deepEqual(await nodes[0]!.root().rows('SELECT id FROM default.t'), [[7]]));
  await Promise.all(nodes.map((node) => node.stop()));
});

const TEMPLATE = '../../examples/common/application/deploy/compose.yml';

test('the Compose files have only the top-level keys that Compose 1.29 accepts', () => {
  for (const name of ['compose.yml', 'compose.cluster.yml', TEMPLATE]) {
    for (const key of Object.keys(read<object>(name)[0]!)) {
      assert.match(key, /^(services|networks|volumes|x-.*)$/, name);
    }
  }
});

test("a template's containers have their own network namespaces, and trust only the proxy", () => {
  type Member = Partial<Service> & { network_mode?: string; networks: { private?: { ipv4_address: string } } };
  const { caddy, kalamdb, backend } = read<{ services: Record<string, Member> }>(TEMPLATE)[0]!.services;
  for (const service of [caddy!, kalamdb!, backend!]) {
    assert.equal(service.network_mode, undefined);
    assert.equal('ports' in service, service === caddy);
  }
  assert.equal(kalamdb!.environment!.KALAMDB_SECURITY_TRUSTED_PROXY_RANGES, caddy!.networks.private!.ipv4_address);
});
