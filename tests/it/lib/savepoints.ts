// The steps of a large transaction with many savepoints, on the tables t.pool (id, v) and t.own (id).
import type { Client } from './http.js';
import { OpenTransaction } from './transaction.js';

/** Begins a transaction that has one row and the savepoint "first". */
export const beginWithSavepoint = (client: Client) =>
  OpenTransaction.begin(client, 'BEGIN; INSERT INTO t.pool VALUES (1000, 0); SAVEPOINT first');

export const insertManyRows = (open: OpenTransaction) =>
  open.all('INSERT INTO t.pool SELECT n, 0 FROM generate_series(1001, 60000) g(n)');

export async function addManySavepoints(open: OpenTransaction): Promise<void> {
  await open.all(
    Array.from({ length: 90 }, (_, i) => `SAVEPOINT s${i}; UPDATE t.pool SET v = v + 1 WHERE id = 1000`).join('; '),
  );
  await open.all('INSERT INTO t.own (id) VALUES (1000); SAVEPOINT own; DELETE FROM t.own WHERE id = 1000');
  for (let i = 0; i < 8; i++) {
    await open.all(Array.from({ length: 100 }, () => 'SAVEPOINT again').join('; '));
  }
}
