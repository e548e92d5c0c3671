// With KL_IT_GROUPS=2, a test that asks for a single server gets group 0 of a sharded cluster. A hidden server forms
// group 1, and the shards of all users keep moving between the two. A test that passes does not depend on placement.
import { rmSync, symlinkSync } from 'node:fs';
import { Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { SECRET } from './cluster.js';
import { launchGroup, type Sharded, untilActive } from './groups.js';
import type { Client } from './http.js';
import { eventually } from './random.js';
import { type Companion, type Config, haveTestsEnded, makeStorageDir, Server, type StartOptions } from './server.js';

const PAUSE_MS = 150;
const LONG_PAUSE_MS = 8000; // connectors, and the live queries of other processes, need time to resume after a move
const SHARDS = 8;
const MOVABLE = `SELECT DISTINCT shard_id, group_id FROM system.users JOIN system.shards USING (shard_id)
  WHERE state = 'active' AND NOT EXISTS (SELECT 1 FROM system.transactions)
    AND NOT EXISTS (SELECT 1 FROM system.exports WHERE status IN ('queued', 'running'))
    AND NOT EXISTS (SELECT 1 FROM system.queries WHERE age_ms > 200) ORDER BY shard_id`;

// A move ends open transactions, queued exports and WebSockets. To test everything else, those wait for the current
// move and prevent new ones. They are recognized in the outgoing data, which works for any client library.
const webSockets = new Set<Socket>();
const currentMoves = new Set<Promise<unknown>>();
let transactionsBegun = 0;
let pauses = 0;

/** Waits for the current moves, and prevents new ones until the returned function is called. */
export async function pauseMoves(): Promise<() => void> {
  pauses++;
  await Promise.allSettled(currentMoves);
  return () => void pauses--;
}

function mustAwaitMoves(socket: Socket, data: Buffer | string): boolean {
  const text = data.slice(0, 4096).toString();
  if (/^upgrade: websocket/im.test(text)) {
    webSockets.add(socket.once('close', () => webSockets.delete(socket)));
    return true;
  }
  const begins = /BEGIN|START TRANSACTION|EXPORT USER DATA/i.test(text);
  transactionsBegun += Number(begins);
  return begins;
}

const { _write, _writev } = Socket.prototype;
function send(socket: Socket, chunks: (Buffer | string)[], write: () => void): void {
  if (chunks.some((chunk) => mustAwaitMoves(socket, chunk)) && currentMoves.size > 0) {
    void Promise.allSettled(currentMoves).then(write);
  } else {
    write();
  }
}
Socket.prototype._write = function (this: Socket, chunk, ...rest) {
  send(this, [chunk], () => _write.call(this, chunk, ...rest));
};
Socket.prototype._writev = function (this: Socket, chunks, done) {
  send(
    this,
    chunks.map(({ chunk }) => chunk),
    () => _writev!.call(this, chunks, done),
  );
};

const moveShard = (root: Client, shard: unknown, group: number) =>
  root.all(`SET statement_timeout = 5000; CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`);

/** Group 1 and the client that moves the shards. Both stop and start with the test's server. */
class Mover implements Companion {
  private moving?: Promise<void>;
  private isStopping = false;

  constructor(
    private readonly zero: Server,
    readonly one: Server,
    private readonly storage: string,
  ) {}

  configure(config: Config): void {
    this.one.configure(config);
  }

  async start(launch: () => Promise<void>): Promise<void> {
    await this.stop('SIGKILL');
    rmSync(`${this.zero.dataDir}/storage`, { force: true });
    await launch();
    await this.one.start();
    await this.begin();
  }

  async begin(): Promise<void> {
    symlinkSync(this.storage, `${this.zero.dataDir}/storage`); // where tests look for the files
    await untilActive([this.zero, this.one], 1);
    await eventually(() => this.one.root().ok('SELECT * FROM system.table_stats LIMIT 0'));
    this.isStopping = false;
    this.moving = this.keepMoving();
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.isStopping = true;
    if (this.one.alive()) {
      await (signal === 'SIGKILL' ? this.one.kill() : this.moving!.then(() => this.one.stop()));
    }
    await this.moving;
  }

  private async keepMoving(): Promise<void> {
    const root = this.zero.root();
    let movedAt = performance.now();
    for (let turn = 0; !this.isStopping && !haveTestsEnded && this.zero.alive(); turn++) {
      const begun = transactionsBegun;
      await sleep(PAUSE_MS); // lets those transactions appear in system.transactions
      const shards = webSockets.size > 0 ? [] : await root.rows(MOVABLE).catch(() => []);
      const resuming = await root
        .rows('SELECT 1 FROM system.connectors UNION SELECT 1 FROM system.live')
        .catch(() => []);
      if (resuming.length > 0 && performance.now() - movedAt < LONG_PAUSE_MS) {
        continue;
      }
      if (shards.length > 0 && transactionsBegun === begun && webSockets.size === 0 && pauses === 0) {
        const [shard, group] = shards[turn % shards.length];
        const move = moveShard(root, shard, 1 - Number(group)).catch(() => undefined); // a job can prevent it
        currentMoves.add(move);
        await move;
        currentMoves.delete(move);
        movedAt = performance.now();
      }
    }
  }
}

/** Starts both groups with the test's options, and returns the server of group 0. */
export async function startMoving(options: StartOptions): Promise<Server> {
  const [dir, storage] = [makeStorageDir(), makeStorageDir()];
  const config = {
    'auth.jwt_secret': SECRET,
    'storage.local_url': storage,
    'storage.backups_path': dir,
    ...options.config,
  };
  const cluster: Sharded = {
    groups: [],
    config: { ...config, 'cluster.sharding': true, 'storage.durability': 'sync' },
  };
  // A former single server can have few shards. They all start in group 1.
  await (await Server.start({ dir, config: { ...options.config, 'storage.user_shards': SHARDS } })).stop();
  const [zero] = await launchGroup(cluster, 0, 1, { ...options, dir, config: {} });
  await untilActive([zero], 0);
  const [one] = await launchGroup(cluster, 1, 1, { env: options.env, binary: options.binary });
  await untilActive([zero], 1);
  for (let shard = 0; shard < SHARDS; shard++) {
    await eventually(() => moveShard(zero.root(), shard, 1));
  }
  const mover = new Mover(zero, one, storage);
  await mover.begin();
  zero.companion = mover;
  return zero;
}

/** Retries `lock`, because another group releases a lock just after its statement has returned. A lease lasts longer. */
export const afterRelease = (lock: () => Promise<unknown>) => eventually(lock, 2000);
