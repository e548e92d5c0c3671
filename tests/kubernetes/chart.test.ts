// Installs the Helm chart, adds a group, restarts all servers and removes the group again, while users write through
// the chart's Service. Run it with scripts/test-chart.sh. KL_IT_KEEP=1 keeps the logs.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { Auth, type Client, createClient, type KalamError } from '@kalamdb/client';
import { eventually, sleep } from '../it/lib/random.js';
import { api, dir, list, sh, startControlPlane } from './control_plane.js';
import { exits, type Pod, readSecret, startNodes } from './nodes.js';

const PASSWORD = 'Long-Enough-7!';
const RELEASE = 'kalamdb deploy/helm/kalamdb';
const SETTINGS = {
  'auth.bcrypt_cost': 4,
  'security.trusted_proxy_ranges': ['192.0.2.0/24'],
  'rate_limit.max_auth_requests_per_ip_per_sec': 0,
  // Rows are archived throughout, so the files must survive the switch to the shared volume and the moves.
  'flush.default_row_limit': 40,
  'flush.check_interval_seconds': 2,
};

const connect = (user: string, password: string) =>
  createClient({ url: 'http://kalamdb:8080', auth: Auth.basic(user, password), repeatWrites: true });
const column = async (client: Client, sql: string) => (await client.query(sql)).results[0].rows!.flat();
const upgrade = (values: string) => sh(`helm upgrade ${RELEASE} --reuse-values --set ${values}`);
const untilRolledOut = () => sh('kubectl rollout status statefulset --timeout=5m');
const podIds = async () => (await list<Pod>('pods')).map(({ metadata }) => metadata.uid);

/** Inserts rows as one user until `verify` is called. */
class Writer {
  readonly acknowledged: number[] = [];
  readonly errors: string[] = [];
  longestMs = 0;
  private isStopped = false;
  private readonly done: Promise<void>;

  constructor(
    private readonly client: Client,
    private readonly table: string,
  ) {
    this.done = this.run();
  }

  private async run(): Promise<void> {
    for (let id = 0; !this.isStopped; id++) {
      const began = Date.now();
      await this.client.query(`INSERT INTO ${this.table} VALUES ($1, $1)`, [id]).then(
        () => this.acknowledged.push(id),
        (error: KalamError) => this.errors.push(String(error)),
      );
      this.longestMs = Math.max(this.longestMs, Date.now() - began);
      await sleep(100); // limits the write rate
    }
  }

  async progress(): Promise<void> {
    const goal = this.acknowledged.length + 5;
    await eventually(() => assert.ok(this.acknowledged.length >= goal, String(this.errors.at(-1))));
  }

  async verify(): Promise<void> {
    this.isStopped = true;
    await this.done;
    const stored = new Set(await column(this.client, `SELECT n FROM ${this.table} LIMIT 100000`));
    const lost = this.acknowledged.filter((id) => !stored.has(id));
    assert.deepEqual(lost, []);
  }
}

test('the chart trusts only the proxies that its values list', async () => {
  const render = (options = '') => sh(`helm template ${RELEASE} ${options}`);
  const trusting = (...ranges: string[]) =>
    `--set-json 'settings=${JSON.stringify({ 'security.trusted_proxy_ranges': ranges })}'`;
  const ingress = '--set ingress.host=db.example.com';
  assert.doesNotMatch(await render(), /trusted_proxy_ranges/);
  await assert.rejects(render(ingress), /requires security.trusted_proxy_ranges/);
  await assert.rejects(render(trusting('10.0.0.0/8')), /any pod could forge/);
  assert.match(await render(`${ingress} ${trusting('10.42.7.0/24')}`), /trusted_proxy_ranges = \["10.42.7.0\/24"\]/);
  assert.match(await render(`${ingress} ${trusting()}`), /trusted_proxy_ranges = \[\]/);
});

test('the chart installs, scales and restarts a cluster without losing a write', async () => {
  const writers: Writer[] = [];
  async function report(step: string): Promise<void> {
    await Promise.all(writers.map((writer) => writer.progress()));
    const errors = writers.flatMap((writer) => writer.errors);
    const written = writers.flatMap((writer) => writer.acknowledged).length;
    const longest = Math.max(...writers.map((writer) => writer.longestMs));
    const counts = `${written} writes acknowledged, ${errors.length} failed, longest ${longest} ms`;
    console.log(`${Math.round(process.uptime())} s: ${step}; ${counts}`, ...new Set(errors));
  }

  console.log(`The logs are in ${dir}.`);
  await startControlPlane();
  await startNodes();
  await api('persistentvolumeclaims', 'POST', {
    metadata: { name: 'files' },
    spec: { accessModes: ['ReadWriteMany'], resources: { requests: { storage: '1Gi' } } },
  });
  await sh(`helm install ${RELEASE} --set ingress.host=db.example.com,ingress.tlsSecret=tls \
    --set-json 'settings=${JSON.stringify(SETTINGS)}'`);
  await untilRolledOut();
  const root = connect('root', await readSecret('kalamdb', 'root-password'));
  const until = (sql: string, expected: unknown[]) =>
    eventually(async () => {
      await sleep(500); // stays below the rate limit
      assert.deepEqual(await column(root, sql), expected);
    }, 300_000);
  const untilShares = (...shares: number[]) => until('SELECT shards FROM system.raft_groups ORDER BY group_id', shares);
  await untilShares(256);
  await root.query(
    'CREATE USER TABLE u (id INT PRIMARY KEY, n INT); CREATE SHARED TABLE s (id INT PRIMARY KEY, n INT)',
  );
  writers.push(new Writer(root, 's'));
  for (let i = 0; i < 6; i++) {
    await root.query(`CREATE USER 'writer${i}' WITH PASSWORD '${PASSWORD}' ROLE 'user'`);
    writers.push(new Writer(connect(`writer${i}`, PASSWORD), 'u'));
  }
  await assert.rejects(upgrade('groups=2'), /requires sharding=true/);
  await assert.rejects(upgrade('replicas=1'), /cannot be changed from 3/);
  const archived =
    "SELECT table_name FROM system.table_stats WHERE cold_files > 0 AND table_name IN ('s', 'u') ORDER BY 1";
  await until(archived, ['s', 'u']);
  await report('installed');

  await upgrade('sharding=true,sharedClaim=files');
  await untilRolledOut();
  await assert.rejects(upgrade('sharedClaim='), /cannot be removed/);
  await assert.rejects(upgrade('sharedClaim=other'), /cannot be removed or changed/);
  await report('enabled sharding');

  const first = await podIds();
  await upgrade('groups=2');
  await untilRolledOut();
  await untilShares(128, 128);
  assert.deepEqual((await podIds()).slice(0, 3), first, 'adding a group must restart no pod');
  const homes = `SELECT DISTINCT group_id FROM system.users JOIN system.shards USING (shard_id)
    WHERE user_id LIKE 'writer%' ORDER BY 1`;
  assert.deepEqual(await column(root, homes), [0, 1]);
  for (const group of ['0', '1']) {
    const pods = await list<Pod>(`pods?labelSelector=kalamdb/group=${group}`);
    assert.deepEqual(pods.map(({ spec }) => spec.nodeName).sort(), ['a', 'b', 'c']);
    const { headers } = await fetch(`http://kalamdb-g${group}:8080/health/ready`);
    assert.equal(headers.get('x-kalam-node-group'), group);
  }
  await report('added a group');

  const second = await podIds();
  await sh('kubectl rollout restart statefulset -l app.kubernetes.io/instance=kalamdb');
  await untilRolledOut();
  assert.equal(new Set([...second, ...(await podIds())]).size, 12);
  await report('restarted all servers');

  await assert.rejects(upgrade('groups=1'), /groups-are-removed/);
  const [hook] = await list<Pod>('pods?labelSelector=job-name');
  assert.match(readFileSync(join(dir, `${hook.metadata.name}.log`), 'utf8'), /^error.*run CLUSTER DRAIN GROUP/im);
  await root.query('CLUSTER DRAIN GROUP 1');
  await untilShares(256, 0);
  await root.query('CLUSTER REMOVE GROUP 1');
  await upgrade('groups=1');
  await eventually(() => assert.deepEqual(exits, Array(12).fill(0)));
  await report('removed the group');
  await Promise.all(writers.map((writer) => writer.verify()));
});
