// Generates a realistic workload for screenshots: live queries with concurrent writes, a topic with a lagging consumer
// group and dead letters, failed and retrying jobs, archived rows, and slow statements.
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Client } from '../../../tests/it/lib/http.js';
import type { Server } from '../../../tests/it/lib/server.js';
import { Socket } from '../../../tests/it/lib/ws.js';

const WORDS = 'Of course. Which number does it have? It was paid on 29 March, shall I send you the receipt?'.split(' ');
const PEOPLE = ['ada', 'ben', 'chloé', 'dmitri', 'emeka'];
const SLOW = 'SELECT count(*) FROM shop.orders a, shop.orders b WHERE a.total < b.total AND a.note IS NULL';

export interface Busy {
  stop(): Promise<void>;
}

const sleep = (ms: number) => new Promise((done) => setTimeout(done, ms));

/**
 * Archives the rows of several users and creates a backup. With `faults`, also breaks a storage and starts failing
 * jobs.
 */
async function archive(server: Server, root: Client, faults: boolean): Promise<void> {
  const attic = join(server.dir, 'attic');
  await root.all(`CREATE STORAGE attic TYPE filesystem BASE_DIRECTORY '${attic}';
    CREATE TABLE chat.notes (id BIGINT PRIMARY KEY, text TEXT, at TIMESTAMP DEFAULT NOW()) WITH (TYPE = 'USER');
    CREATE TABLE shop.visits (id BIGINT PRIMARY KEY, page TEXT, at TIMESTAMP DEFAULT NOW())
      WITH (STORAGE_ID = 'attic');
    INSERT INTO shop.visits (id, page) SELECT n, '/goods/' || (n % 50) FROM generate_series(1, 5000) AS t(n)`);
  for (const [i, name] of PEOPLE.entries()) {
    await root.ok(`EXECUTE AS USER '${name}' (INSERT INTO chat.notes (id, text)
      SELECT n, repeat('remember this ', 1 + n % 40) || n FROM generate_series(1, ${(i + 1) * 700}) AS t(n))`);
  }
  await root.all(`STORAGE FLUSH TABLE shop.orders; STORAGE FLUSH TABLE chat.notes;
    BACKUP DATABASE TO 'backups/monday'`);
  if (faults) {
    rmSync(attic, { recursive: true });
    writeFileSync(attic, 'not a directory');
    await root.all("STORAGE FLUSH TABLE shop.visits; RESTORE DATABASE museum FROM 'backups/monday'");
  }
}

/** Starts the workload, which inserts about `rate` messages per second. The sample data must already be loaded. */
export async function busy(server: Server, { rate = 50, faults = true } = {}): Promise<Busy> {
  const root = server.root();
  await root.all(`CREATE TOPIC chat.failed; CREATE TOPIC chat.events PARTITIONS 2 WITH (max_deliveries = 2,
    visibility_timeout_seconds = 1, dead_letter = 'chat.failed');
    ALTER TOPIC chat.events ADD SOURCE chat.messages ON INSERT`);
  const sockets: Socket[] = [];
  for (const name of PEOPLE) {
    const person = await server.createUser(name, 'dba');
    const socket = await Socket.open(person, { keep: false });
    socket.subscribe('talk', 'SELECT id, role, content, created_at FROM chat.messages WHERE conversation_id = 42');
    socket.subscribe('orders', 'SELECT id, customer, total FROM shop.orders WHERE total > 800');
    if (name < 'c') {
      socket.subscribe('tally', 'SELECT role, count(*) AS n FROM chat.messages GROUP BY role');
    }
    sockets.push(socket);
  }
  await archive(server, root, faults);

  let stopped = false;
  async function write(): Promise<void> {
    for (let i = 0; !stopped; i++) {
      const text = WORDS.slice(i % 7, (i % 7) + 3 + (i % 9)).join(' ');
      await root.sql('INSERT INTO chat.messages (conversation_id, role, content) VALUES ($1, $2, $3)', [
        i % 3 ? 42 : 7 + (i % 5),
        i % 2 ? 'user' : 'assistant',
        text,
      ]);
      const wave = 1 + 0.6 * Math.sin(Date.now() / 4000);
      await sleep(1000 / rate / wave);
    }
  }
  async function consume(): Promise<void> {
    while (!stopped) {
      await root.sql("CONSUME FROM chat.events GROUP 'mailer' FROM EARLIEST LIMIT 60");
      for (const partition of [0, 1]) {
        await root.sql(`ACK chat.events PARTITION ${partition} GROUP 'mailer' UPTO OFFSET 100000000`);
      }
      await root.sql("CONSUME FROM chat.events GROUP 'search' FROM EARLIEST LIMIT 2"); // this group never acknowledges
      await sleep(400);
    }
  }
  async function runSlowQueries(): Promise<void> {
    while (!stopped) {
      await root.sql(SLOW);
      await sleep(1500);
    }
  }
  const work = Promise.allSettled([write(), consume(), runSlowQueries()]);
  return {
    async stop() {
      stopped = true;
      await work;
      await Promise.all(sockets.map((socket) => socket.close()));
    },
  };
}
