// The same conversation with PostgreSQL and with KalamDB, which have to give the same answers, message by message.
import assert from 'node:assert/strict';
import { after, before, describe as suite, test } from 'node:test';
import { Postgres } from './pg.js';
import type { Server } from './server.js';
import { Wire, brief, query } from './wire.js';

// A text is a simple Query; a list ends with its Sync. What ends with Flush names the letter of its last answer.
export type Turn = string | Buffer[] | { send: Buffer[]; until: string };

async function converse(wire: Wire, turns: Turn[]): Promise<string[]> {
  const said = [];
  await wire.rows('DROP TABLE IF EXISTS t');
  await wire.rows("CREATE TABLE t (id INT PRIMARY KEY, v TEXT); INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')");
  for (const [i, turn] of turns.entries()) {
    const { send, until } = typeof turn === 'string' ? { send: [query(turn)], until: 'Z' }
      : Array.isArray(turn) ? { send: turn, until: 'Z' } : turn;
    wire.send(...send);
    said.push(`${typeof turn === 'string' ? turn : i}: ${(await wire.until(until)).map(brief).join(' | ')}`);
  }
  wire.close();
  return said;
}

/** Each conversation begins with a table t of three rows. The server has an administrator `admin`. */
export function besidePostgres(server: () => Server, conversations: Record<string, Turn[]>): void {
  suite('beside PostgreSQL', { skip: Postgres.missing() }, () => {
    let postgres: Postgres;
    before(async () => void (postgres = await Postgres.start()));
    after(() => postgres.stop());

    for (const [name, turns] of Object.entries(conversations)) {
      test(name, async () => {
        const parameters = { TimeZone: 'UTC', database: 'postgres' };
        const theirs = await converse(await Wire.connect(postgres.socket, { user: 'postgres', parameters }), turns);
        assert.deepEqual(await converse(await Wire.connect(server(), { user: 'admin', parameters }), turns), theirs);
      });
    }
  });
}
