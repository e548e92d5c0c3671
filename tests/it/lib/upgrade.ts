// Helpers for upgrades: the statements that need CLUSTER UPGRADE, and the indexes that a migration rebuilds.
import assert from 'node:assert/strict';
import { shardOf } from './moves.js';
import { eventually } from './random.js';
import type { Server } from './server.js';

export const NEEDS_UPGRADE = /needs CLUSTER UPGRADE, because the cluster still uses format 28/;

/** Returns statements that change the schema, some of which use an existing table. They succeed in this order. */
export const schemaChanges = (table: string) => [
  'CREATE NAMESPACE later',
  'CREATE SHARED TABLE public.later (id INT PRIMARY KEY)',
  `ALTER TABLE ${table} ADD COLUMN later INT`,
  `CREATE VIEW public.later_ids AS SELECT id FROM ${table}`,
  'CREATE TOPIC public.later_events',
  'DO $$ BEGIN CREATE SEQUENCE public.later_numbers; END $$',
  `BEGIN; COMMENT ON TABLE ${table} IS 'later'; COMMIT`,
];

/** Creates the indexes that version 0.1.0 leaves incomplete if their row is in another group, and two correct ones. */
export async function createSuspectIndexes(node: Server, group: number): Promise<void> {
  const root = node.root();
  await root.ok('CREATE USER TABLE public.tasks (id INT PRIMARY KEY, n INT, title TEXT, done BOOLEAN)');
  const owner = await node.createUser('owner');
  await owner.ok("INSERT INTO public.tasks VALUES (1, 1, 'A', false)");
  if (group !== 0) {
    const shard = await shardOf(root, 'owner');
    await eventually(() => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`));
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
  await eventually(async () => assert.deepEqual(await indexStates(node), ready));
  const owner = await node.login('owner');
  for (const [index, condition] of Object.entries({ open: 'n = 1 AND NOT done', lower: "lower(title) = 'a'" })) {
    const sql = `SELECT id FROM public.tasks WHERE ${condition}`;
    assert.match(String(await node.root().rows(`EXPLAIN ${sql}`)), new RegExp(`tasks_${index}`));
    assert.deepEqual(await owner.rows(sql), [[1]], sql);
  }
}
