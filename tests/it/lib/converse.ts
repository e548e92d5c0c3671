// Sends the same protocol messages to PostgreSQL and to KalamDB, and asserts that the responses are identical.
import assert from 'node:assert/strict';
import { after, before, describe as suite, test } from 'node:test';
import { Postgres } from './pg.js';
import type { Server } from './server.js';
import { Wire, brief, query } from './wire.js';

// One step of a conversation. A string is sent as a simple Query, and an array of messages must end with Sync. For
// messages that end with Flush, `until` is the type letter of the last expected response.
export type Turn = string | Buffer[] | { send: Buffer[]; until: string };

function normalize(turn: Turn): { send: Buffer[]; until: string } {
  if (typeof turn === 'string') {
    return { send: [query(turn)], until: 'Z' };
  }
  return Array.isArray(turn) ? { send: turn, until: 'Z' } : turn;
}

async function converse(wire: Wire, turns: Turn[]): Promise<string[]> {
  const transcript = [];
  await wire.rows('DROP TABLE IF EXISTS t');
  await wire.rows("CREATE TABLE t (id INT PRIMARY KEY, v TEXT); INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')");
  for (const [i, turn] of turns.entries()) {
    const { send, until } = normalize(turn);
    wire.send(...send);
    transcript.push(`${typeof turn === 'string' ? turn : i}: ${(await wire.until(until)).map(brief).join(' | ')}`);
  }
  wire.close();
  return transcript;
}

/**
 * Declares one test for each conversation. Each starts with a table t that has three rows. The server must have an
 * administrator named `admin`.
 */
export function testLikePostgres(server: () => Server, conversations: Record<string, Turn[]>): void {
  suite('compared with PostgreSQL', { skip: Postgres.missing() }, () => {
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
