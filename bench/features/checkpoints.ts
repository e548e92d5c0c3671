// Compares KalamDB and PostgreSQL on the query with which LangGraph reads the latest checkpoint before every turn of a
// conversation. The tables and the query are those of langgraph-checkpoint-postgres 3.3.
//
//   make bench NAME=checkpoints
//
// KL_BENCH_SECONDS (1) is the duration of each variant in a round.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Server, releaseBinary } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { compare } from '../lib/compare.js';
import { pgbench, startPeer } from '../lib/pgbench.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 1);
const THREADS = 500;
const turns = `generate_series(1, ${THREADS}) AS t(thread), generate_series(10, 29) AS s(step)`;
const setup = [
  `CREATE TABLE checkpoints (thread_id TEXT, checkpoint_ns TEXT, checkpoint_id TEXT, parent_checkpoint_id TEXT,
    type TEXT, checkpoint JSONB NOT NULL, metadata JSONB NOT NULL,
    PRIMARY KEY (thread_id, checkpoint_ns, checkpoint_id))`,
  `CREATE TABLE checkpoint_blobs (thread_id TEXT, checkpoint_ns TEXT, channel TEXT, version TEXT, type TEXT NOT NULL,
    blob BYTEA, PRIMARY KEY (thread_id, checkpoint_ns, channel, version))`,
  `CREATE TABLE checkpoint_writes (thread_id TEXT, checkpoint_ns TEXT, checkpoint_id TEXT, task_id TEXT, idx INTEGER,
    channel TEXT NOT NULL, type TEXT, blob BYTEA NOT NULL, task_path TEXT NOT NULL,
    PRIMARY KEY (thread_id, checkpoint_ns, checkpoint_id, task_id, idx))`,
  ...['checkpoints', 'checkpoint_blobs', 'checkpoint_writes'].map((table) => `CREATE INDEX ON ${table} (thread_id)`),
  `INSERT INTO checkpoints SELECT thread, '', step, step - 1, NULL,
    jsonb_build_object('v', 4, 'channel_versions', jsonb_build_object('c1', step, 'c2', step, 'c3', step)),
    jsonb_build_object('source', 'loop', 'step', step) FROM ${turns}`,
  `INSERT INTO checkpoint_blobs SELECT thread, '', 'c' || n, step, 'msgpack', repeat('x', 500)::bytea
    FROM ${turns}, generate_series(1, 3) AS c(n)`,
  `INSERT INTO checkpoint_writes SELECT thread, '', step, 'task', n, 'c' || n, 'msgpack', repeat('x', 200)::bytea, ''
    FROM ${turns}, generate_series(1, 2) AS c(n)`,
];
const read = (thread: string) => `
  SELECT thread_id, checkpoint, checkpoint_ns, checkpoint_id, parent_checkpoint_id, metadata,
    (SELECT array_agg(ARRAY[bl.channel::bytea, bl.type::bytea, bl.blob])
      FROM jsonb_each_text(checkpoint -> 'channel_versions')
      INNER JOIN checkpoint_blobs bl ON bl.thread_id = checkpoints.thread_id
        AND bl.checkpoint_ns = checkpoints.checkpoint_ns
        AND bl.channel = jsonb_each_text.key AND bl.version = jsonb_each_text.value) AS channel_values,
    (SELECT array_agg(ARRAY[cw.task_id::text::bytea, cw.channel::bytea, cw.type::bytea, cw.blob,
        convert_to(cw.task_path, 'UTF8'), cw.idx::text::bytea])
      FROM checkpoint_writes cw
      WHERE cw.thread_id = checkpoints.thread_id AND cw.checkpoint_ns = checkpoints.checkpoint_ns
        AND cw.checkpoint_id = checkpoints.checkpoint_id) AS pending_writes
  FROM checkpoints WHERE thread_id = ${thread} AND checkpoint_ns = '' ORDER BY checkpoint_id DESC LIMIT 1`;

const [server, { peer, port }] = await Promise.all([Server.start({ binary: releaseBinary }), startPeer()]);
await server.createUser('postgres', 'dba');
const ours = await Wire.connect(server, { user: 'postgres' });
const theirs = await Wire.connect(peer.socket, { user: 'postgres' });
for (const sql of setup) {
  await Promise.all([ours.rows(sql), theirs.rows(sql)]);
}
await theirs.rows('VACUUM ANALYZE');
assert.deepEqual(await ours.rows(read("'1'")), await theirs.rows(read("'1'")));

const script = join(server.dir, 'read.sql');
writeFileSync(script, `\\set thread random(1, ${THREADS})\n${read(':thread')}`);
for (const clients of [1, 16]) {
  const measure = (to: number) => async () => 1e6 / (await pgbench(to, `--file=${script}`, { clients, seconds }));
  await compare(`Read of the latest checkpoint, ${clients} client(s): time per statement`, {
    PostgreSQL: measure(port),
    'KalamDB (target: 2.00)': measure(server.port),
  });
}
await Promise.all([server.stop(), peer.stop()]);
