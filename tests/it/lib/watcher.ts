// Subscribes to several queries on one connection, and compares their rows with new SELECT statements.
import assert from 'node:assert/strict';
import { canonical, Copy } from './copy.js';
import type { Client } from './http.js';
import { Socket } from './ws.js';

export class Watcher {
  private static ids = 0;
  private constructor(
    readonly socket: Socket,
    readonly copies: Copy[],
  ) {}

  static async open(user: Client, queries: string[]): Promise<Watcher> {
    const socket = await Socket.open(user);
    const copies = queries.map((sql, i) => new Copy(user, `q${++Watcher.ids}_${i}`, sql, 'auto'));
    await Promise.all(copies.map((copy) => copy.connect(socket)));
    return new Watcher(socket, copies);
  }
  /**
   * Waits until all committed changes have arrived, then asserts that each subscriber's rows equal the result of its
   * SELECT.
   */
  async check(since: string): Promise<void> {
    await this.socket.sync();
    const results = await this.copies[0].client.all(this.copies.map((copy) => copy.sql).join(';\n'));
    for (const [i, copy] of this.copies.entries()) {
      const { schema, rows = [] } = results[i];
      const expected = rows.map((row) => Object.fromEntries(schema!.map((column, k) => [column.name, row[k]])));
      assert.equal(copy.error, undefined, copy.sql);
      // A filter that catches up from storage may update or delete a row that the client lacks.
      if (!copy.hasSeq) assert.deepEqual(copy.anomalies, [], copy.sql);
      assert.deepEqual(copy.snapshot(), canonical(expected), `${copy.sql}\nafter ${since}`);
    }
  }
}
