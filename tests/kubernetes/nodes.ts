// Simulates three Kubernetes nodes by polling the API server. It replaces the kubelet, the volume provisioner, DNS and
// kube-proxy. Each pod is a local process with a new address. A process that exits is not restarted.
import { closeSync, mkdirSync, openSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { join, resolve } from 'node:path';
import { pipeline } from 'node:stream';
import { sleep } from '../it/lib/random.js';
import { build } from '../it/lib/server.js';
import { api, dir, launch, list, sh } from './control_plane.js';

interface Resource<Spec = unknown> {
  metadata: { name: string; uid: string; labels: Record<string, string>; deletionTimestamp?: string };
  spec: Spec;
}
interface Variable {
  name: string;
  value?: string;
  valueFrom?: { secretKeyRef?: { name: string; key: string }; fieldRef?: { fieldPath: string } };
}
interface Container {
  command: string[];
  args?: string[];
  env: Variable[];
  volumeMounts?: { name: string; mountPath: string }[];
  livenessProbe?: { httpGet: { path: string } };
  readinessProbe?: { httpGet: { path: string } };
  lifecycle?: { preStop: { sleep: { seconds: number } } };
}
export type Pod = Resource<{
  nodeName?: string;
  restartPolicy: string;
  containers: [Container];
  volumes: { name: string; configMap?: { name: string }; persistentVolumeClaim?: { claimName: string } }[];
}>;
type Claim = Resource<{ accessModes: string[]; resources: { requests: object } }>;
type Endpoint = { addresses: [string]; hostname?: string; conditions: { ready: boolean } };
type Data = { data: Record<string, string> };

const POLL_MS = 500;
const hostsFile = join(dir, 'hosts');
/** The ready endpoints of each Service. */
const endpoints = new Map<string, Endpoint[]>();
/** The exit code or signal of each server that has stopped. */
export const exits: (number | string)[] = [];
let podCount = 0;

export const readSecret = async (name: string, key: string) => atob((await api<Data>(`secrets/${name}`)).data[key]);

async function evaluate(pod: Pod, { value, valueFrom: { secretKeyRef, fieldRef } = {} }: Variable) {
  if (secretKeyRef) {
    return await readSecret(secretKeyRef.name, secretKeyRef.key);
  }
  return fieldRef ? pod.metadata.labels[fieldRef.fieldPath.split("'")[1]] : value;
}

async function startContainer(pod: Pod, address: string) {
  const [{ command, args = [], env: variables, volumeMounts = [] }] = pod.spec.containers;
  const home = join(dir, pod.metadata.uid);
  const mounts = [`${hostsFile}:/etc/hosts`];
  mkdirSync(home, { mode: 0o700 });
  for (const { name, mountPath } of volumeMounts) {
    const { configMap, persistentVolumeClaim: claim } = pod.spec.volumes.find((volume) => volume.name === name)!;
    const source = claim ? join(dir, claim.claimName) : join(home, name);
    const files = configMap ? (await api<Data>(`configmaps/${configMap.name}`)).data : {};
    mkdirSync(source, { recursive: true });
    Object.entries(files).forEach(([file, text]) => writeFileSync(join(source, file), text));
    mounts.push(`${source}:${mountPath}`);
  }
  const env: NodeJS.ProcessEnv = {
    PATH: `${build}:${process.env.PATH}`,
    HOME: home,
    XDG_RUNTIME_DIR: home,
    // deploy/docker/Dockerfile sets these two variables.
    KALAMDB_SERVER_HOST: '0.0.0.0',
    KALAMDB_DATA_DIR: '/data',
  };
  for (const variable of variables) {
    env[variable.name] = await evaluate(pod, variable);
  }
  const container = [resolve('tests/kubernetes/container.sh'), join(home, 'root'), address, ...mounts];
  return launch(pod.metadata.name, ['unshare', '--net', '--mount', ...container, '--', ...command, ...args], env);
}

/** Runs a pod and reports its status, until it has completed or is deleted. It is ready if both probes succeed. */
async function runPod(pod: Pod): Promise<void> {
  const path = `pods/${pod.metadata.name}`;
  const [{ livenessProbe, readinessProbe, lifecycle }] = pod.spec.containers;
  const ip = `10.9.1.${++podCount}`;
  const child = await startContainer(pod, ip);
  const exit = new Promise<number | string>((done) => child.on('exit', (code, signal) => done(code ?? signal!)));
  const report = (status: object) => api(`${path}/status`, 'PATCH', { status });
  if (pod.spec.restartPolicy === 'Never') {
    await report({ phase: (await exit) === 0 ? 'Succeeded' : 'Failed' });
    return;
  }

  const passes = (probe: Container['readinessProbe']) =>
    fetch(`http://${ip}:8080${probe!.httpGet.path}`, { signal: AbortSignal.timeout(2000) }).then(
      ({ ok }) => ok,
      () => false,
    );
  // An open descriptor keeps the pod's address until its deletion, so that connections are refused after an exit.
  let network: number | undefined;
  for (let reported = ''; !(await api<Pod>(path)).metadata.deletionTimestamp; await sleep(2 * POLL_MS)) {
    const status = (await passes(livenessProbe)) && (await passes(readinessProbe)) ? 'True' : 'False';
    if (status === 'True') {
      network ??= openSync(`/proc/${child.pid}/ns/net`, 'r');
    }
    if (status !== reported) {
      const conditions = [{ type: 'Ready', status, lastTransitionTime: new Date() }];
      await report({ phase: 'Running', podIP: ip, podIPs: [{ ip }], conditions });
      reported = status;
    }
  }
  await sleep(1000 * (lifecycle?.preStop.sleep.seconds ?? 0));
  child.kill('SIGTERM');
  exits.push(await exit);
  await api(path, 'DELETE', { gracePeriodSeconds: 0 });
  closeSync(network!);
}

const provision = ({ metadata: { name, uid }, spec }: Claim) =>
  api('/api/v1/persistentvolumes', 'POST', {
    metadata: { name },
    spec: {
      accessModes: spec.accessModes,
      capacity: spec.resources.requests,
      hostPath: { path: join(dir, name) },
      claimRef: { namespace: 'default', name, uid },
    },
  });

/** Forwards the connections to a Service's address to its ready endpoints in turn. */
async function proxy(name: string, address: string): Promise<void> {
  let turn = 0;
  await sh(`ip address add ${address}/32 dev pods`);
  createServer((client) => {
    const ready = endpoints.get(name) ?? [];
    if (ready.length === 0) {
      client.destroy();
    } else {
      pipeline(client, connect(8080, ready[turn++ % ready.length].addresses[0]), client, () => client.destroy());
    }
  }).listen(8080, address);
}

const seen = new Set<string>();
const isNew = ({ metadata: { uid } }: Resource) => !seen.has(uid) && seen.add(uid);

/** Updates the Services and the hosts file, and handles the new claims and pods. */
async function reconcile(): Promise<void> {
  const slices = await list<Resource & { endpoints?: Endpoint[] }>('/apis/discovery.k8s.io/v1/endpointslices');
  const hosts = ['127.0.0.1 localhost'];
  for (const service of await list<Resource<{ clusterIP: string }>>('services')) {
    const [{ name }, { clusterIP }] = [service.metadata, service.spec];
    const ready = slices
      .filter(({ metadata }) => metadata.labels['kubernetes.io/service-name'] === name)
      .flatMap((slice) => slice.endpoints ?? [])
      .filter(({ conditions }) => conditions.ready);
    endpoints.set(name, ready);
    if (clusterIP === 'None') {
      hosts.push(...ready.map(({ addresses, hostname }) => `${addresses[0]} ${hostname}.${name}`));
      continue;
    }
    hosts.push(`${clusterIP} ${name}`);
    if (isNew(service)) {
      await proxy(name, clusterIP);
    }
  }
  // The file is mounted, so it cannot be replaced. Padding avoids a truncation, during which lookups would fail.
  writeFileSync(hostsFile, hosts.sort().join('\n').padEnd(2048, '\n'), { flag: 'r+' });

  await Promise.all((await list<Claim>('persistentvolumeclaims')).filter(isNew).map(provision));
  (await list<Pod>('pods')).filter((pod) => pod.spec.nodeName && isNew(pod)).forEach((pod) => void runPod(pod));
}

/** Registers the nodes, and runs them until the process exits. The test can then also resolve the names of Services. */
export async function startNodes(): Promise<void> {
  await sh(`touch ${hostsFile}; mount --bind ${hostsFile} /etc/hosts`);
  for (const name of ['a', 'b', 'c']) {
    await api('/api/v1/nodes', 'POST', {
      metadata: { name, labels: { 'kubernetes.io/hostname': name } },
      status: { capacity: { cpu: '8', memory: '32Gi', pods: '20' } },
    });
  }
  const poll = () => void reconcile().then(() => setTimeout(poll, POLL_MS));
  poll();
}
