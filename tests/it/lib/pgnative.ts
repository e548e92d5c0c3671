// Compares the native executor with PostgreSQL: rows, column names, column types and SQLSTATEs.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Postgres } from './pg.js';
import { Server } from './server.js';
import { Wire } from './wire.js';

// Defines a suite that runs `tables` on both servers, with a test for each group of `queries` and one for `errors`.
export function compareNative(
  title: string,
  tables: string[],
  queries: Record<string, string[]>,
  errors: string[],
  executor = 'native',
) {
  describe(title, { skip: Postgres.missing() }, () => {
    let postgres: Postgres, server: Server, wires: Wire[];
    before(async () => {
      const config = { 'execution.executor': executor };
      [postgres, server] = await Promise.all([Postgres.start(), Server.start({ config })]);
      await server.createUser('postgres', 'dba');
      wires = await Promise.all([postgres.socket, server].map((to) => Wire.connect(to, { user: 'postgres' })));
      for (const sql of tables) {
        await Promise.all(wires.map((wire) => wire.rows(sql)));
      }
    });
    after(async () => {
      wires.forEach((wire) => wire.close());
      await Promise.all([postgres.stop(), server.stop()]);
    });

    for (const [name, statements] of Object.entries({ ...queries, errors })) {
      test(name, async () => {
        const wanted: Record<string, unknown> = {};
        const actual: Record<string, unknown> = {};
        for (const sql of statements) {
          const replies = await Promise.all(wires.map((wire) => wire.exec(sql)));
          // A row description may precede an error.
          [wanted[sql], actual[sql]] = replies.map((reply) => (statements === errors ? reply.slice(-2) : reply));
          const failed = replies[0].some((message) => message.startsWith('E '));
          assert.equal(failed, statements === errors, `${sql}: ${replies[0]}`);
        }
        assert.deepEqual(actual, wanted);
      });
    }
  });
}
