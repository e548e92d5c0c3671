// Runs PostgreSQL as a reference for comparisons: a private instance of version 15 in a temporary directory.
// The client connects over a Unix socket and uses only the simple query protocol.
import assert from 'node:assert/strict';
import { execFileSync, spawn, type ChildProcess, type SpawnSyncOptions } from 'node:child_process';
import {
  chownSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
} from 'node:fs';
import { createConnection, type Socket } from 'node:net';
import { dirname, join } from 'node:path';
import { eventually, PATIENCE_MS } from './random.js';
import { build } from './server.js';

// KalamDB follows version 15. If the system has another one, scripts/setup.sh unpacks that version into build/deps.
const PROGRAMS = 'lib/postgresql/15/bin';
const unpacked = join(import.meta.dirname, '../../../build/deps/postgresql');
const prefix = existsSync(join('/usr', PROGRAMS, 'initdb')) ? '/usr' : unpacked;
// The directory of its programs, such as psql and pgbench.
export const pgBin = join(prefix, PROGRAMS);

export interface PgError {
  code: string; // SQLSTATE
  message: string;
}
export interface PgReply {
  columns: { name: string; oid: number }[];
  rows: (string | null)[][];
  tag: string; // command tag, such as "UPDATE 3"
  error?: PgError;
}

// A connection to PostgreSQL. Concurrent queries are run one after another.
export class PgClient {
  private pending: Buffer = Buffer.alloc(0);
  private reply: PgReply = { columns: [], rows: [], tag: '' };
  private done: { resolve: (r: PgReply) => void; reject: (e: Error) => void } | undefined;
  private last: Promise<unknown> = Promise.resolve();
  private constructor(private readonly socket: Socket) {
    socket.on('data', (chunk: Buffer) => this.take(chunk));
    socket.on('close', () => this.done?.reject(new Error('PostgreSQL closed the connection')));
    socket.on('error', (e) => this.done?.reject(e));
  }

  static async connect(path: string): Promise<PgClient> {
    const client = new PgClient(createConnection(path));
    await client.send(() => {
      const words = Buffer.from('user\0postgres\0database\0postgres\0client_encoding\0UTF8\0\0');
      const head = Buffer.alloc(8);
      head.writeInt32BE(8 + words.length, 0);
      head.writeInt32BE(3 << 16, 4);
      client.socket.write(Buffer.concat([head, words]));
    });
    return client;
  }

  // Runs `sql` and returns the result of its last statement. `columns` is set only by statements that return rows.
  async query(sql: string): Promise<PgReply> {
    const turn = this.last.then(() =>
      this.send(() => {
        const text = Buffer.from(sql + '\0');
        const head = Buffer.alloc(5);
        head.write('Q');
        head.writeInt32BE(4 + text.length, 1);
        this.socket.write(Buffer.concat([head, text]));
      }),
    );
    this.last = turn.catch(() => undefined);
    return await turn;
  }
  async ok(sql: string): Promise<PgReply> {
    const reply = await this.query(sql);
    if (reply.error) {
      throw new Error(`PostgreSQL: ${reply.error.code} ${reply.error.message}\nstatement: ${sql.slice(0, 1000)}`);
    }
    return reply;
  }
  close(): void {
    this.done = undefined;
    this.socket.destroy();
  }

  private send(write: () => void): Promise<PgReply> {
    return new Promise((resolve, reject) => {
      this.reply = { columns: [], rows: [], tag: '' };
      this.done = { resolve, reject };
      write();
    });
  }
  private take(chunk: Buffer): void {
    this.pending = this.pending.length > 0 ? Buffer.concat([this.pending, chunk]) : chunk;
    let at = 0;
    while (this.pending.length - at >= 5) {
      const length = this.pending.readInt32BE(at + 1);
      if (this.pending.length - at < 1 + length) {
        break;
      }
      this.message(String.fromCharCode(this.pending[at]), this.pending.subarray(at + 5, at + 1 + length));
      at += 1 + length;
    }
    this.pending = this.pending.subarray(at);
  }
  private message(kind: string, body: Buffer): void {
    if (kind === 'T') {
      this.reply.columns = readColumns(body);
      this.reply.rows = [];
    } else if (kind === 'D') {
      this.reply.rows.push(readRow(body));
    } else if (kind === 'C') {
      this.reply.tag = body.toString('utf8', 0, body.length - 1);
    } else if (kind === 'E') {
      this.reply.error = readError(body);
    } else if (kind === 'Z') {
      const done = this.done;
      this.done = undefined;
      done?.resolve(this.reply);
    }
  }
}

function readColumns(body: Buffer): { name: string; oid: number }[] {
  const columns = [];
  let at = 2;
  for (let n = body.readInt16BE(0); n > 0; n--) {
    const end = body.indexOf(0, at);
    columns.push({ name: body.toString('utf8', at, end), oid: body.readInt32BE(end + 7) });
    at = end + 19;
  }
  return columns;
}
function readRow(body: Buffer): (string | null)[] {
  const row: (string | null)[] = [];
  let at = 2;
  for (let n = body.readInt16BE(0); n > 0; n--) {
    const length = body.readInt32BE(at);
    row.push(length < 0 ? null : body.toString('utf8', at + 4, at + 4 + length));
    at += 4 + Math.max(length, 0);
  }
  return row;
}
function readError(body: Buffer): PgError {
  const fields = new Map<string, string>();
  for (const field of body.toString('utf8').split('\0')) {
    fields.set(field.slice(0, 1), field.slice(1));
  }
  return { code: fields.get('C') ?? '', message: fields.get('M') ?? '' };
}

// Returns the path of the cached output of initdb, which is specific to the installed programs and to the user.
function templateOf(bin: string): string {
  const { size, mtimeMs } = statSync(join(bin, 'postgres'));
  return join(build, 'tests/initdb', `${size}-${Math.floor(mtimeMs)}-${process.getuid!()}`);
}

// Creates the data directory `data`. Only the first call runs initdb, because a copy takes a tenth of its time.
function createDataDirectory(data: string, bin: string, template: string, options: SpawnSyncOptions): void {
  if (existsSync(template)) {
    execFileSync('cp', ['-a', template, data]);
    return;
  }
  const args = ['-A', 'trust', '-U', 'postgres', '-E', 'UTF8', '--locale=C', '--lc-ctype=C.UTF-8', '--no-sync'];
  execFileSync(join(bin, 'initdb'), ['-D', data, ...args], { ...options, stdio: 'pipe' });

  // The rename publishes a complete template. It fails if a concurrent job has published one first.
  const staged = `${template}.${process.pid}`;
  mkdirSync(dirname(template), { recursive: true });
  execFileSync('cp', ['-aT', data, staged]);
  try {
    renameSync(staged, template);
  } catch {
    rmSync(staged, { recursive: true });
  }
}

const instances = new Set<Postgres>();
process.on('exit', () => instances.forEach((p) => p.discard()));

export class Postgres {
  private clients: PgClient[] = [];
  private constructor(
    readonly dir: string, // temporary directory that contains the data and the socket
    private readonly child: ChildProcess,
    readonly version: string,
    private readonly port: string,
  ) {}

  // Returns the reason why PostgreSQL cannot run here, or undefined if it can. `make test` installs it.
  static missing(): string | undefined {
    if (!existsSync(pgBin)) {
      return 'PostgreSQL 15 is not installed: scripts/setup.sh test';
    }
    return process.getuid!() === 0 && owner() === undefined
      ? 'root may not run PostgreSQL, and there is no user "postgres"'
      : undefined;
  }

  // Starts an instance with the additional settings in `more`. As in KalamDB, strings compare bytewise and lower()
  // supports Unicode. Durability is disabled. `bin` is the directory of the programs.
  static async start(more: string[] = [], bin = pgBin, parent = '/tmp'): Promise<Postgres> {
    const runAs = process.getuid!() === 0 ? owner() : undefined;
    const template = templateOf(bin);
    // The path must be short, because the length of a socket path is limited.
    const dir = mkdtempSync(join(parent, 'kalamdb-pg-'));
    if (runAs !== undefined) {
      chownSync(dir, runAs.uid, runAs.gid);
      if (bin.startsWith(unpacked)) {
        // The user "postgres" cannot read a checkout in root's home directory.
        execFileSync('cp', ['-a', unpacked, join(dir, 'usr')]);
        bin = join(dir, 'usr', PROGRAMS);
      }
    }
    const options = { ...runAs, cwd: dir, env: { PATH: process.env.PATH, HOME: dir, LC_ALL: 'C.UTF-8' } };
    const data = join(dir, 'data');
    try {
      createDataDirectory(data, bin, template, options);
    } catch (e) {
      rmSync(dir, { recursive: true, force: true });
      throw e;
    }
    const settings = [
      'listen_addresses=',
      `unix_socket_directories=${dir}`,
      'fsync=off',
      'timezone=UTC',
      `statement_timeout=${PATIENCE_MS}`,
      'jit=off',
      'max_parallel_workers_per_gather=0',
      ...more,
    ];
    const child = spawn(join(bin, 'postgres'), ['-D', data, ...settings.flatMap((s) => ['-c', s])], {
      ...options,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    const version = readFileSync(join(data, 'PG_VERSION'), 'utf8').trim();
    const instance = new Postgres(dir, child, version, more.find((s) => s.startsWith('port='))?.slice(5) ?? '5432');
    instances.add(instance);
    await instance.ready();
    return instance;
  }

  // Returns the processor time of the postmaster and its children, including those that have exited, in milliseconds.
  cpuMs(): number {
    const pid = `${this.child.pid}`;
    let ticks = 0;
    for (const other of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
      try {
        const fields = readFileSync(`/proc/${other}/stat`, 'utf8')
          .replace(/^.*\) /, '')
          .split(' ');
        if (other === pid || fields[1] === pid) ticks += fields.slice(11, 15).reduce((sum, n) => sum + Number(n), 0);
      } catch {
        // The process has just exited.
      }
    }
    return ticks * 10;
  }

  private async ready(): Promise<void> {
    let log = '';
    this.child.stderr!.setEncoding('utf8').on('data', (chunk: string) => (log = (log + chunk).slice(-4000)));
    const isReady = () => existsSync(this.socket) && /ready to accept connections/.test(log);
    await eventually(() => assert.ok(isReady() || this.child.exitCode !== null, `PostgreSQL is not ready: ${log}`));
    assert.equal(this.child.exitCode, null, `PostgreSQL exited: ${log}`);
  }
  get socket(): string {
    return join(this.dir, `.s.PGSQL.${this.port}`);
  }

  async connect(): Promise<PgClient> {
    const client = await PgClient.connect(this.socket);
    this.clients.push(client);
    return client;
  }
  async stop(): Promise<void> {
    this.clients.forEach((c) => c.close());
    const ended = new Promise((done) => this.child.once('exit', done));
    this.child.kill('SIGQUIT');
    await ended;
    this.discard();
  }
  discard(): void {
    instances.delete(this);
    this.child.kill('SIGQUIT');
    rmSync(this.dir, { recursive: true, force: true });
  }
}

function owner(): { uid: number; gid: number } | undefined {
  const line = readFileSync('/etc/passwd', 'utf8')
    .split('\n')
    .find((l) => l.startsWith('postgres:'));
  return line === undefined ? undefined : { uid: Number(line.split(':')[2]), gid: Number(line.split(':')[3]) };
}
