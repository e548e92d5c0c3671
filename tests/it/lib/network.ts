// A network of machines in which packets can be lost. Each machine is a network namespace on one bridge.
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

/** The number of the test process, which is a machine too. */
export const CLIENTS = 254;
export const addressOf = (machine: number) => `10.77.0.${machine}`;
const NOWHERE = addressOf(99); // a gateway whose hardware address does not exist
const LOST = '7'; // the routing table that leads there
const NAMESPACES = ['--user', '--map-root-user', '--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc'];

/** Returns the reason to skip a test that needs enterNamespaces(), or false if this machine allows it. */
export const lacksNamespaces = () =>
  !process.env.KL_IT_NAMESPACED &&
  spawnSync('unshare', [...NAMESPACES, 'true']).status !== 0 &&
  'needs user namespaces';

/**
 * Restarts the calling program in new user, network, mount and process namespaces, and exits with its status. Returns
 * only in the new process. That process needs no privileges, and its machines and mounts end with it.
 */
export function enterNamespaces(): void {
  if (process.env.KL_IT_NAMESPACED) return;
  const { status } = spawnSync(
    'unshare',
    [...NAMESPACES, process.execPath, ...process.execArgv, ...process.argv.slice(1)],
    {
      stdio: 'inherit',
      env: { ...process.env, PATH: `${process.env.PATH}:/usr/sbin`, KL_IT_NAMESPACED: '1' },
    },
  );
  process.exit(status ?? 1);
}

export class Network {
  private readonly pids = new Map<number, number>([[CLIENTS, process.pid]]);
  private readonly rules: [machine: number, selector: string][] = [];

  /** Creates the machines. Call it after enterNamespaces(). */
  static async create(machines: number[]): Promise<Network> {
    const network = new Network();
    network.ip(CLIENTS, 'link add eth0 type bridge');
    network.configure(CLIENTS);
    for (const machine of machines) {
      const holder = spawn('unshare', ['--net', 'sh', '-c', 'echo; exec sleep infinity'], {
        stdio: ['ignore', 'pipe', 2],
      });
      await once(holder.stdout!, 'data');
      holder.stdout!.destroy();
      holder.unref();
      network.pids.set(machine, holder.pid!);
      network.ip(CLIENTS, `link add port${machine} type veth peer name eth0 netns ${holder.pid}`);
      network.ip(CLIENTS, `link set port${machine} master eth0 up`);
      network.configure(machine);
    }
    return network;
  }

  /** Returns the prefix of a command that runs on the machine. */
  on(machine: number): string[] {
    return ['nsenter', '--target', String(this.pids.get(machine)), '--net'];
  }

  /** Loses the packets from some machines to others, or only those to one TCP port. No sender receives an error. */
  lose(senders: number[], receivers: number[], port?: number): void {
    for (const sender of senders) {
      for (const receiver of receivers) {
        const selector = `to ${addressOf(receiver)}${port ? ` ipproto tcp dport ${port}` : ''} table ${LOST}`;
        this.ip(sender, `rule add ${selector}`);
        this.rules.push([sender, selector]);
      }
    }
  }

  /** Loses the packets in both directions. */
  separate(some: number[], others: number[]): void {
    this.lose(some, others);
    this.lose(others, some);
  }

  heal(): void {
    for (const [machine, selector] of this.rules.splice(0)) this.ip(machine, `rule del ${selector}`);
  }

  private configure(machine: number): void {
    this.ip(machine, 'link set lo up');
    this.ip(machine, `address add ${addressOf(machine)}/24 dev eth0`);
    this.ip(machine, 'link set eth0 up');
    this.ip(machine, `neighbor add ${NOWHERE} lladdr 02:00:00:00:00:99 dev eth0`);
    this.ip(machine, `route add default via ${NOWHERE} dev eth0 onlink table ${LOST}`);
  }

  private ip(machine: number, command: string): void {
    const [program, ...args] = [...this.on(machine), 'ip', ...command.split(' ')];
    execFileSync(program, args);
  }
}

/** Starts a TCP proxy on the test's machine, which calls `choose` for each connection. Returns its port. */
export async function startProxy(choose: () => { host: string; port: number }): Promise<number> {
  const proxy = createServer({ noDelay: true }, (near) => {
    const far = connect({ ...choose(), noDelay: true });
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as Socket[][]) {
      from.on('error', () => to.destroy()).pipe(to);
    }
  });
  await once(proxy.listen(0, addressOf(CLIENTS)).unref(), 'listening');
  return (proxy.address() as AddressInfo).port;
}
