// Runs a real server in its own temporary directory and on a free port, and stops, kills or restarts it.
//
// The server is isolated from the machine's configuration. Its environment is cleared, and HOME and XDG_RUNTIME_DIR
// point into the temporary directory, which therefore contains the local root token. The default binary is the one with
// fault injection, $KALAMDB_BUILD/tests/kalamdb-server. KALAMDB_BUILD defaults to build/release.
import { spawn, type ChildProcess } from 'node:child_process';
import {
  closeSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { after } from 'node:test';
import { fileURLToPath } from 'node:url';
import './assert.js';
import { assertBodyDescribed } from './described.js';
import { masterKey } from './encryption.js';
import { Client, postText } from './http.js';
import { freePort } from './ports.js';
import { PATIENCE_MS } from './random.js';

const root = resolve(fileURLToPath(import.meta.url), '../../../..');
export const build = resolve(root, process.env.KALAMDB_BUILD ?? 'build/release');
export const serverBinary = join(build, 'tests/kalamdb-server');
export const releaseBinary = join(build, 'kalamdb-server');
export const cliBinary = join(build, 'kalam');

export type ConfigValue = string | number | boolean | string[];
export type Config = Record<string, ConfigValue>;

export interface StartOptions {
  config?: Config;
  env?: Record<string, string>;
  dir?: string; // directory for data/, run/, server.toml and server.log; defaults to a new temporary directory
  dataDir?: string;
  host?: string; // address to listen on; defaults to 127.0.0.1
  port?: number; // defaults to a free port
  binary?: string; // defaults to serverBinary
  wrapper?: string[]; // command prefix that runs the server, such as prlimit with its options
}

/** The socket of tests/servers/settle.c, relative to each server's directory. */
export const SETTLE_SOCKET = 'run/settle.sock';

const MAX_LOGGER_POLLS = 100_000; // a logger can stay busy indefinitely

const WATCHDOG_REPORT = /^.*(has been stalled for|the oldest write of writer|has been without a leader for).*$/gm;

// Default settings for tests, which log in often and send many requests from one address.
const testConfig: Config = {
  'auth.bcrypt_cost': 4,
  'rate_limit.max_queries_per_sec': 0,
  'rate_limit.max_messages_per_sec': 0,
  'rate_limit.max_auth_requests_per_ip_per_sec': 0,
  'logging.level': 'warn',
  'flush.default_row_limit': 0, // disables automatic flushes, so that tests control when rows are archived
  'flush.default_time_interval': 0,
  // A test of a timeout sets it. Otherwise, a busy machine must not reach it.
  'execution.statement_timeout_ms': 300_000,
  'execution.transaction_timeout_ms': 300_000,
  'websocket.auth_timeout_secs': 100,
  'postgres.auth_timeout_secs': 300,
  ...(process.env.KL_IT_ENCRYPT && { 'encryption.master_key': masterKey('a') }), // runs any test with encryption
};

export function toToml(config: Config): string {
  const sections = new Map<string, string[]>();
  for (const [path, value] of Object.entries(config)) {
    const dot = path.lastIndexOf('.');
    const section = dot < 0 ? '' : path.slice(0, dot);
    const lines = sections.get(section) ?? [];
    lines.push(`${path.slice(dot + 1)} = ${JSON.stringify(value)}`);
    sections.set(section, lines);
  }
  let text = (sections.get('') ?? []).join('\n') + '\n';
  for (const [section, lines] of sections) {
    if (section !== '') {
      text += `[${section}]\n${lines.join('\n')}\n`;
    }
  }
  return text;
}

const running = new Set<ChildProcess>();
const directories = new Set<string>();
process.on('exit', () => {
  for (const child of running) {
    child.kill('SIGKILL');
  }
  if (!process.env.KL_IT_KEEP) {
    for (const dir of directories) {
      rmSync(dir, { recursive: true, force: true });
    }
  }
});

/** True in a test file, and false in the benchmarks and the SQL runner, which use this module without node:test. */
export const inTestFile = /\.test\.\w+$/.test(process.argv[1] ?? '');

/** True in the benchmarks and in tests/long, whose servers keep the released time limits behind the budgets. */
const measuresSpeed = /\/(bench|tests\/long)\//.test(process.argv[1] ?? '');

/** True once all tests of the file have run. */
export let haveTestsEnded = false;

if (inTestFile) {
  // A failed test can leave its server running, which would keep the process alive. This hook runs before the tests'
  // own hooks, which can still stop their servers.
  after(() => {
    haveTestsEnded = true;
    running.forEach((child) => {
      child.unref();
      (child.stdout as Socket).unref();
    });
  });
}

/** True under any sanitizer. Such a server is slow, and keeps freed memory. */
export const isSanitized = /asan|tsan/.test(build);

/** True under ThreadSanitizer, which makes DuckDB about 60 times slower and multiplies memory use. */
export const underTsan = /tsan/.test(process.env.KALAMDB_BUILD ?? '');

/** The environment of a test server whose event loops and writer threads skip at most two deleted keys in a row. */
export const fewDeletedKeys = { KALAMDB_MAX_DELETED: '2' };

/** The environment of a test server that matches live queries on a separate thread, which lags behind the writer. */
export const laggingMatcher = { KALAMDB_FAULT: 'matcher.lag:1+' };

/** Returns the options of a server that supports no format after this one. */
export const withNewestFormat = (format: number) => ({
  binary: join(build, 'tests/kalamdb-server-next'),
  env: { KL_NEWEST_FORMAT: String(format) },
});

/** The options of a server that supports only the format of version 0.1.0, whose data must be migrated. */
export const baselineFormat = withNewestFormat(26);

/** The options of a server that supports no format after the previous release's, so that its cluster is not upgraded. */
export const previousFormat = withNewestFormat(28);

export function makeTempDir(parent = tmpdir()): string {
  const dir = mkdtempSync(join(parent, 'kalamdb-it-'));
  directories.add(dir);
  return dir;
}

/** Creates a directory whose files SQL may name. TMPDIR can be below /dev, where the server rejects such paths. */
export const makeStorageDir = (): string => makeTempDir('/tmp');

export function cleanEnv(dir: string, more: Record<string, string> = {}): NodeJS.ProcessEnv {
  const env: NodeJS.ProcessEnv = {
    PATH: process.env.PATH,
    HOME: dir,
    XDG_RUNTIME_DIR: join(dir, 'run'),
    LANG: 'C.UTF-8',
    TMPDIR: tmpdir(),
    ...(measuresSpeed && !isSanitized && { KALAMDB_RELEASED_BACKSTOPS: '1' }),
    ...(process.env.KL_IT_FEW_DELETED && fewDeletedKeys),
    ...(process.env.KL_IT_LAGGING_MATCHER && laggingMatcher),
    ...(process.env.KL_IT_CORES && { KALAMDB_CPU_COUNT: process.env.KL_IT_CORES }),
  };
  const sanitizers = ['ASAN_OPTIONS', 'UBSAN_OPTIONS', 'TSAN_OPTIONS', 'LSAN_OPTIONS'];
  for (const name of [...sanitizers, 'LD_LIBRARY_PATH', 'KALAMDB_DUCKDB_LIBRARY', 'KALAMDB_KAFKA_LIBRARY']) {
    if (process.env[name]) {
      env[name] = process.env[name];
    }
  }
  return { ...env, ...more };
}

/** Something that stops and starts together with a server. */
export interface Companion {
  /** The server of group 1. */
  readonly one: Server;
  configure(config: Config): void;
  /** Starts the companion, and calls `launch` to start the server. */
  start(launch: () => Promise<void>): Promise<void>;
  stop(signal: 'SIGTERM' | 'SIGKILL'): Promise<void>;
}

/** Returns true if KL_IT_GROUPS applies, because the test wants neither a cluster nor particular data. */
function needsMovingShards({ config, dir, dataDir }: StartOptions): boolean {
  const configuresCluster = Object.keys(config ?? {}).some((name) => name.startsWith('cluster.'));
  return process.env.KL_IT_GROUPS === '2' && !configuresCluster && dir === undefined && dataDir === undefined;
}

function readThreadFile(thread: string, name: string): string | undefined {
  try {
    return readFileSync(`${thread}/${name}`, 'utf8');
  } catch {
    return undefined; // The thread has exited.
  }
}

/** Returns true if a thread that Server.threads() has listed runs, or waits for a processor or a disk. */
export const isRunnable = (thread: string): boolean => /\) [RD] /.test(readThreadFile(thread, 'stat') ?? '');

/** Returns the total processor time, in nanoseconds, of threads that Server.threads() has listed. */
export const cpuNs = (threads: string[]): number =>
  threads.reduce((sum, thread) => sum + parseInt(readThreadFile(thread, 'schedstat') ?? '0', 10), 0);

export class Server {
  companion?: Companion;
  readonly dir: string;
  url = '';
  binary: string; // executable to use for the next start
  private checkedLength = 0; // characters of the log that have been searched for stalls
  private readonly logins = new Set<{ id: string; password: string; token: string }>();
  private child!: ChildProcess;
  private exited!: Promise<{ code: number | null; signal: string | null }>;
  private constructor(
    public port: number, // port to listen on, which is kept across restarts
    private readonly options: StartOptions,
  ) {
    this.dir = options.dir ?? makeTempDir();
    this.binary = options.binary ?? serverBinary;
  }

  static async start(options: StartOptions = {}): Promise<Server> {
    if (needsMovingShards(options)) {
      return await (await import('./moving.js')).startMoving(options);
    }
    const server = new Server(options.port ?? (await freePort()), { ...options });
    mkdirSync(join(server.dir, 'run'), { recursive: true, mode: 0o700 });
    await server.launch();
    return server;
  }

  /** This server and, in the jobs `moving/`, the hidden one. Either may have a user's data or connection. */
  get nodes(): Server[] {
    return this.companion ? [this, this.companion.one] : [this];
  }
  get dataDir(): string {
    return this.options.dataDir ?? join(this.dir, 'data');
  }
  /** Returns the path of the log, once the server has written the lines that it has queued so far. */
  get logFile(): string {
    const loggers = this.alive() ? this.threads('logger') : [];
    for (let polls = 0; polls < MAX_LOGGER_POLLS && loggers.some(isRunnable); polls++) {
      // The getter is synchronous, so it must poll.
    }
    return join(this.dir, 'server.log');
  }
  get pid(): number {
    return this.child.pid!;
  }
  get tokenFile(): string {
    return join(this.dir, 'run', 'kalamdb', `${this.port}.token`);
  }

  private async launch(): Promise<void> {
    const config = join(this.dir, 'server.toml');
    // A test that forces queries into DuckDB wants that for every caller, unless it specifies otherwise.
    const forcesDuckDb = this.options.config?.['execution.executor'] === 'duckdb';
    const implied = forcesDuckDb && { 'execution.accelerate_untrusted': true };
    writeFileSync(config, toToml({ ...testConfig, ...implied, ...this.options.config }));
    const log = openSync(this.logFile, 'a');
    const address = `${this.options.host ?? '127.0.0.1'}:${this.port}`;
    const args = ['--config', config, '--data', this.dataDir, '--listen', address];
    const [command, ...rest] = [...(this.options.wrapper ?? []), this.binary, ...args];
    const child = spawn(command, rest, {
      env: cleanEnv(this.dir, { KL_SETTLE_SOCKET: SETTLE_SOCKET, ...this.options.env }),
      stdio: ['ignore', 'pipe', log],
      cwd: this.dir,
    });
    closeSync(log);
    this.child = child;
    running.add(child);
    this.exited = new Promise((done) => {
      child.once('error', (e) => {
        running.delete(child);
        done({ code: -1, signal: String(e) });
      });
      child.once('exit', (code, signal) => {
        running.delete(child);
        done({ code, signal });
      });
    });
    this.url = await this.readiness(child);

    // A client sees only a closed connection, so print the cause. Tests and fault points send SIGKILL on purpose,
    // but the kernel also sends it if memory runs out.
    void this.exited.then(({ code, signal }) => {
      const isIntended = signal === 'SIGKILL' && (child.killed || this.options.env?.KALAMDB_FAULT);
      if (code !== 0 && !isIntended) {
        console.error(`the server at ${this.url} exited with ${code ?? signal}; its log ends with:\n${this.log()}`);
      }
    });
  }

  private async readiness(child: ChildProcess): Promise<string> {
    let out = '';
    const line = new Promise<string>((found) => {
      child.stdout!.setEncoding('utf8').on('data', (chunk: string) => {
        out += chunk;
        const match = /^listening on (https?:\/\/\S+)$/m.exec(out);
        if (match) {
          found(match[1].replace('https:', 'http:')); // the port also accepts plain HTTP
        }
      });
    });
    const ended = this.exited.then((e) => {
      throw new Error(`server ended before it was ready (${e.code ?? e.signal}):\n${out}${this.log()}`);
    });
    ended.catch(() => undefined);
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<never>((_, fail) => {
      timer = setTimeout(() => fail(new Error(`server is not ready:\n${out}${this.log()}`)), PATIENCE_MS);
    });
    try {
      return await Promise.race([line, ended, late]);
    } finally {
      clearTimeout(timer);
    }
  }

  log(): string {
    const path = this.logFile;
    return existsSync(path) ? readFileSync(path, 'utf8').slice(-8000) : '';
  }

  /** Returns the processor time of the process in milliseconds, including threads that have exited. */
  cpuMs(): number {
    const fields = readFileSync(`/proc/${this.pid}/stat`, 'utf8')
      .replace(/^.*\) /, '')
      .split(' ');
    return (Number(fields[11]) + Number(fields[12])) * 10;
  }

  /** Returns the directories in /proc of the running threads whose name starts with `prefix`. */
  threads(prefix: string): string[] {
    const tasks = readdirSync(`/proc/${this.pid}/task`).map((id) => `/proc/${this.pid}/task/${id}`);
    return tasks.filter((task) => readThreadFile(task, 'comm')?.startsWith(prefix));
  }

  /** Returns the processor time, in nanoseconds, of the running threads whose name starts with `prefix`. */
  threadCpuNs(prefix = ''): number {
    return cpuNs(this.threads(prefix));
  }

  /** Sends SIGSTOP, and waits for its effect. On a busy machine, the threads can continue for milliseconds. */
  async pause(): Promise<void> {
    process.kill(this.pid, 'SIGSTOP');
    while (this.threads('').some((thread) => /\) [RSD] /.test(readThreadFile(thread, 'stat') ?? ''))) {
      await new Promise(setImmediate);
    }
  }

  alive(): boolean {
    return running.has(this.child);
  }

  // Prints the watchdog's new reports, so that the output of every test shows why writes have paused.
  private printStalls(): void {
    const log = existsSync(this.logFile) ? readFileSync(this.logFile, 'utf8') : '';
    for (const [line] of log.slice(this.checkedLength).matchAll(WATCHDOG_REPORT)) {
      console.error(`watchdog of ${this.url}: ${line}`);
    }
    this.checkedLength = log.length;
  }

  // Throws if the log contains a sanitizer report or a failed assertion, which fails the test that stops the server.
  private checkLog(): void {
    this.printStalls();
    const report = /(AddressSanitizer|ThreadSanitizer|LeakSanitizer|runtime error:|[Aa]ssertion .*failed)[^]*/.exec(
      this.log(),
    );
    if (report) {
      throw new Error(`the server log contains a failure report:\n${report[0].slice(0, 6000)}`);
    }
  }

  async wait(): Promise<{ code: number | null; signal: string | null }> {
    return await this.exited;
  }

  // Stops the server with SIGTERM. Throws if it does not exit, or exits with a nonzero status.
  async stop(): Promise<void> {
    await this.companion?.stop('SIGTERM');
    if (this.alive()) {
      this.child.kill('SIGTERM');
      const timer = setTimeout(() => this.child.kill('SIGKILL'), PATIENCE_MS);
      const end = await this.exited;
      clearTimeout(timer);
      if (end.code !== 0) {
        throw new Error(`server exited with ${end.code ?? end.signal} on SIGTERM:\n${this.log()}`);
      }
    } else {
      const end = await this.exited;
      if (end.signal !== 'SIGKILL' && end.code !== 0) {
        throw new Error(`server exited unexpectedly with ${end.code ?? end.signal}:\n${this.log()}`);
      }
    }
    this.checkLog();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }

  async kill(): Promise<void> {
    this.child.ref();
    this.child.kill('SIGKILL');
    await this.exited;
    await this.companion?.stop('SIGKILL');
    this.checkLog();
  }

  /** Changes settings and, optionally, the port. The changes take effect at the next start. */
  configure(config: Config, port = this.port): void {
    this.options.config = { ...this.options.config, ...config };
    this.port = port;
    this.companion?.configure(config);
  }

  /** Replaces the armed fault points. The change takes effect at the next start. */
  arm(faults: string): void {
    this.options.env = { ...this.options.env, KALAMDB_FAULT: faults };
  }

  async start(): Promise<void> {
    await (this.companion?.start(() => this.launch()) ?? this.launch());
  }

  async restart(): Promise<void> {
    await this.stop();
    await this.start();
  }

  // Returns the token of the local superuser from the token file.
  rootToken(): string {
    return readFileSync(this.tokenFile, 'utf8').trim();
  }
  // Returns a client for the superuser. It reads the URL and token for each request, so it stays valid across restarts.
  root(): Client {
    return new Client(
      () => this.url,
      () => this.rootToken(),
      'root',
    );
  }

  async createUser(id: string, role = 'user', password = 'Long-Enough-7!'): Promise<Client> {
    await this.root().ok(`CREATE USER '${id}' WITH PASSWORD '${password}' ROLE '${role}'`);
    return await this.login(id, password);
  }

  /** Creates a user with the name of an erased one. */
  async recreateUser(id: string): Promise<Client> {
    await this.root().ok(`CREATE USER '${id}' WITH PASSWORD 'Long-Enough-7!' REUSE NAME`);
    return await this.login(id);
  }

  /** Returns a client with a new access token, which renewLogins() can replace. */
  async login(id: string, password = 'Long-Enough-7!'): Promise<Client> {
    const login = { id, password, token: await this.requestToken(id, password) };
    this.logins.add(login);
    return new Client(
      () => this.url,
      () => login.token,
      id,
    );
  }

  /** Logs in again for the clients whose tokens expire within ten minutes of `nowMs`, unless the server rejects that. */
  async renewLogins(nowMs: number): Promise<void> {
    for (const login of this.logins) {
      const { exp } = JSON.parse(Buffer.from(login.token.split('.')[1], 'base64url').toString()) as { exp: number };
      if (exp * 1000 < nowMs + 600_000) {
        await this.requestToken(login.id, login.password).then(
          (token) => (login.token = token),
          () => this.logins.delete(login), // The test has dropped the user, or changed the password.
        );
      }
    }
  }

  private async requestToken(id: string, password: string): Promise<string> {
    const reply = await postText(
      `${this.url}/v1/api/auth/login`,
      { 'content-type': 'application/json' },
      JSON.stringify({ user: id, password }),
    );
    const text = await reply.text();
    if (reply.status !== 200) {
      throw new Error(`could not log in as ${id}: ${reply.status} ${text}`);
    }
    const json = JSON.parse(text) as { access_token: string };
    assertBodyDescribed('POST', '/v1/api/auth/login', reply.status, json);
    return json.access_token;
  }
}
