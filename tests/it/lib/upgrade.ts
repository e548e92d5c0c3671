// Helpers for upgrades from version 0.1.0: the statements that need CLUSTER UPGRADE, and the indexes that it rebuilds.
import assert from 'node:assert/strict';
import { shardOf } from './moves.js';
import { eventually } from './random.js';
import type { Server } from './server.js';

export const NEEDS_UPGRADE = /needs CLUSTER UPGRADE, because the cluster still uses format 26/;

/** Returns the statements that version 0.1.0 cannot run, for a directory of backups and an existing table. */
export const newStatements = (backups: string, table: string, trigger: string) => [
  `SHOW BACKUPS IN '${backups}'`,
  `VERIFY BACKUP FROM '${backups}/old'`,
  `RESTORE DATABASE FROM SCHEDULE nightly IN '${backups}' TO LATEST`,
  `RESTORE TABLE ${table} FROM SCHEDULE nightly IN '${backups}' TO LATEST`,
  `ALTER TRIGGER ${trigger} ON ${table} RENAME TO renamed`,
  `DELETE FROM ${table} WHERE bit_count(int4send(0)) > 0`,
  `ALTER TABLE ${table} ADD CHECK (get_bit(id::text::bytea, 0) >= 0)`,
  `CREATE INDEX ON ${table} (int8send(id))`,
  `CREATE VIEW patched AS SELECT overlay('ab'::bytea PLACING 'c' FROM 1) AS bytes`,
  'DO $$ BEGIN SET LOCAL search_path = public; END $$',
];

/** Creates the indexes that version 0.1.0 leaves incomplete if their row is in another group, and two correct ones. */
export async function createSuspectIndexes(node: Server, group: number): Promise<void> {
  const root = node.root();
  await root.ok('CREATE USER TABLE public.tasks (id INT PRIMARY KEY, n INT, title TEXT, done BOOLEAN)');
  const owner = await node.createUser('owner');
  await owner.ok("INSERT INTO public.tasks VALUES (1, 1, 'A', false)");
  if (group !== 0) {
    const shard = await shardOf(root, 'owner');
    await eventually(() => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`), 30_000);
  }
  await root.all(`BEGIN; CREATE INDEX tasks_open ON public.tasks (n) WHERE NOT done;
    CREATE INDEX tasks_lower ON public.tasks (lower(title)); COMMIT`);
  await root.ok('CREATE INDEX tasks_plain ON public.tasks (title)');
  await root.ok('CREATE UNIQUE INDEX tasks_sole ON public.tasks (title) WHERE done');
}

/** Returns the name, without its prefix, and the state of each of those indexes. */
export async function indexStates(node: Server): Promise<string[]> {
  const sql = "SELECT substr(index_name, 7), state FROM system.indexes WHERE index_name ~ '^tasks_[^p]|^tasks_plain'";
  return (await node.root().rows(sql)).map(String).sort();
}

/** Waits until those indexes are ready, and asserts that queries find the row through them. */
export async function assertRepaired(node: Server): Promise<void> {
  const ready = ['lower,ready', 'open,ready', 'plain,ready', 'sole,ready'];
  await eventually(async () => assert.deepEqual(await indexStates(node), ready), 60_000);
  const owner = await node.login('owner');
  for (const [index, condition] of Object.entries({ open: 'n = 1 AND NOT done', lower: "lower(title) = 'a'" })) {
    const sql = `SELECT id FROM public.tasks WHERE ${condition}`;
    assert.match(String(await node.root().rows(`EXPLAIN ${sql}`)), new RegExp(`tasks_${index}`));
    assert.deepEqual(await owner.rows(sql), [[1]], sql);
  }
}
