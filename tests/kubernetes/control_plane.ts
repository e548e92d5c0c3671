// Starts etcd and the Kubernetes API server, scheduler and controller manager. They use fixed ports and are never
// stopped, because scripts/test-chart.sh runs the test in its own network and PID namespaces.
import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { openSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { eventually } from '../it/lib/random.js';
import { makeTempDir } from '../it/lib/server.js';

/** The directory of all logs and volumes. */
export const dir = makeTempDir();
const toolEnv = { PATH: process.env.PATH, HOME: dir, KUBECONFIG: join(dir, 'kubeconfig') };

/** Runs a shell command that must succeed, and returns its output. */
export const sh = async (command: string) =>
  (await promisify(execFile)('bash', ['-ec', command], { env: toolEnv })).stdout;

/** Starts a process that appends its output to NAME.log. */
export function launch(name: string, [program, ...args]: string[], env: NodeJS.ProcessEnv = toolEnv): ChildProcess {
  const log = openSync(join(dir, `${name}.log`), 'a');
  return spawn(program, args, { cwd: dir, env, stdio: ['ignore', log, log] });
}

/** Sends a request to the API server. A relative path names a core resource in the default namespace. */
export async function api<T>(path: string, method = 'GET', body?: object): Promise<T> {
  const response = await fetch(new URL(path, 'http://127.0.0.1:8001/api/v1/namespaces/default/'), {
    method,
    headers: { 'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json' },
    body: JSON.stringify(body),
  });
  const result = await response.json();
  assert.ok(response.ok, `${method} ${path}: ${result.message}`);
  return result;
}

export const list = async <T>(path: string) => (await api<{ items: T[] }>(path)).items;

/** Starts the control plane. Pods use the addresses 10.9.1.x, and Services use 10.9.2.x. */
export async function startControlPlane(): Promise<void> {
  assert.equal(await sh('ip address show up'), '', 'run this test with scripts/test-chart.sh');
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  writeFileSync(join(dir, 'key.pem'), privateKey.export({ type: 'pkcs1', format: 'pem' }));
  writeFileSync(join(dir, 'tokens.csv'), 'secret,admin,admin,system:masters\n');
  await sh(`ip link set lo up
    ip link add pods address 02:00:00:00:00:01 type bridge
    ip address add 10.9.0.1/16 dev pods
    ip link set pods up
    kubectl config set-cluster test --server=https://127.0.0.1:6443 --insecure-skip-tls-verify
    kubectl config set-credentials admin --token=secret
    kubectl config set-context test --cluster=test --user=admin
    kubectl config use-context test`);

  const start = (program: string, args: string) => launch(program, [program, ...args.split(/\s+/)]);
  start('etcd', '--data-dir=etcd');
  start(
    'kube-apiserver',
    `--etcd-servers=http://127.0.0.1:2379 --watch-cache=false --cert-dir=certs --token-auth-file=tokens.csv
     --advertise-address=10.9.0.1 --service-cluster-ip-range=10.9.2.0/24 --service-account-issuer=test
     --service-account-key-file=key.pem --service-account-signing-key-file=key.pem
     --disable-admission-plugins=ServiceAccount,TaintNodesByCondition`,
  );
  start('kubectl', 'proxy');
  await eventually(() => api('services/kubernetes'));
  const common = '--kubeconfig=kubeconfig --leader-elect=false --secure-port=0';
  start('kube-scheduler', common);
  start(
    'kube-controller-manager',
    `${common} --controllers=statefulset,job,disruption,endpointslice,garbagecollector,persistentvolume-binder`,
  );
}
