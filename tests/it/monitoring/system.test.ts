// Tests system.*, dba.* and information_schema.*: the columns, types and NOT NULL flags of every relation, their
// contents while the server is active, and their access restrictions. Also tests the slow statement log.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import type { Client } from '../lib/http.js';
import { eventually, sleep } from '../lib/random.js';
import { Server, underTsan } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { describe, test } from '../lib/test.js';

// Abbreviations of column types. In the lists below, ! marks NOT NULL and * marks a primary key column.
const types: Record<string, string> = {
  T: 'Text',
  I: 'Int',
  S: 'SmallInt',
  B: 'BigInt',
  TS: 'Timestamp',
  J: 'Json',
  Bo: 'Boolean',
  D: 'Double',
  F: 'Float',
};
const expected: Record<string, string> = {
  'system.users':
    'user_id* T!, password_hash T!, role T!, email T, auth_type T!, auth_data J, storage_mode T!, ' +
    'storage_id T, failed_login_attempts I!, locked_until TS, last_login_at TS, created_at TS!, ' +
    'updated_at TS!, last_seen TS, deleted_at TS, acts_for T, create_role Bo!, all_users T!, shard_id I!, ' +
    'placement T, suspended Bo!',
  'system.namespaces': 'namespace_id* T!, name T!, created_at TS!, options J, table_count I!',
  'system.schemas':
    'table_id* T!, table_name T!, namespace_id T!, table_type T!, created_at TS!, schema_version I!, ' +
    'columns J!, table_comment T, updated_at TS!, options J, access_level T, is_latest Bo!, storage_id T, ' +
    'use_user_storage Bo',
  'system.storages':
    'storage_id* T!, storage_name T!, description T, storage_type T!, base_directory T!, credentials J, ' +
    'config_json J, shared_tables_template T!, user_tables_template T!, created_at TS!, updated_at TS!',
  'system.jobs':
    'job_id* T!, job_type T!, status T!, leader_status T, parameters J, message T, exception_trace T, ' +
    'idempotency_key T, queue T, priority I, retry_count S!, max_retries S!, memory_used B, cpu_used B, ' +
    'created_at TS!, updated_at TS!, started_at TS, finished_at TS, node_id B!, leader_node_id B, ' +
    'progress S, next_try_at TS',
  'system.audit_log':
    'audit_id* T!, timestamp TS!, actor_user_id T!, action T!, target T!, details T, ip_address T, subject_user_id T',
  'system.manifest':
    'cache_key* T!, namespace_id T!, table_name T!, scope T!, etag T, last_refreshed TS!, last_accessed TS!, ' +
    'in_memory Bo!, sync_state T!, manifest_json J!',
  'system.topics':
    'topic_id* T!, name T!, alias T, partitions I!, retention_seconds B, retention_max_bytes B, routes J!, ' +
    'created_at TS!, updated_at TS!, visibility_timeout_seconds I!, max_deliveries I, dead_letter T, messages B!, ' +
    'bytes B!, sources T, groups I!, lag B!, fair Bo!, keeps_unacknowledged Bo!',
  'system.sequences': 'namespace_id* T!, sequence_name* T!, per_user Bo!, options T!, owner_table T, owner_column T',
  'system.topic_offsets': 'topic_id* T!, group_id* T!, partition_id* I!, last_acked_offset B!, updated_at TS!',
  'system.topic_groups':
    'topic_id* T!, group_id* T!, partition_id* I!, lag B!, in_flight B!, consumers I!, ' +
    'oldest_unacknowledged_at TS, next_offset B!, updated_at TS!, ' +
    'oldest_unacknowledged_offset B, deliveries I, reason T, lost B',
  'system.topic_partitions':
    'topic_id* T!, partition_id* I!, first_offset B!, next_offset B!, messages B!, ' + 'bytes B!, last_at TS',
  'system.live':
    'live_id* T!, connection_id T!, subscription_id T!, namespace_id T!, table_name T!, user_id T!, query T!, ' +
    'options J, status T!, created_at TS!, last_update TS!, changes B!, node_id B!, last_ping_at TS!, ' +
    'kind T!, session_id T, rows B!, run_us B!, queued_bytes B!, runs B!, complete_runs B!, ' +
    'maintenance T, fallback_reason T, shared Bo!, unshared_reason T',
  'system.stats': 'metric_name T!, metric_value T!',
  'system.settings': 'name T!, value T!, description T!, category T!, default_value T!, variable T',
  'system.table_stats':
    'namespace_id* T!, table_name* T!, partitions B!, rows B!, hot_bytes B!, cold_bytes B!, cold_files B!, ' +
    'uploads B!, upload_bytes B!, is_estimate Bo!',
  'system.user_stats':
    'user_id* T!, namespace_id* T!, table_name* T!, rows B!, hot_bytes B!, cold_bytes B!, cold_files B!, ' +
    'uploads B!, upload_bytes B!',
  'system.quotas':
    'user_id T!, limit_bytes B, used_bytes B, row_bytes B, shared_bytes B, history_bytes B, stream_bytes B, ' +
    'file_bytes B, deleted_bytes B, namespace_id T, table_name T, period T, limit_writes B, used_writes B, ' +
    'resets_at TS',
  'system.server_logs': 'timestamp T!, level T!, thread T, target T, line B, message T!',
  'system.cluster':
    'cluster_id T!, node_id B!, role T!, status T!, rpc_addr T!, api_addr T!, is_self Bo!, is_leader Bo!, ' +
    'groups_leading I!, total_groups I!, current_term B, last_applied_log B, leader_last_log_index B, ' +
    'snapshot_index B, catchup_progress_pct S, replication_lag B, hostname T, version T, memory_mb B, ' +
    'memory_usage_mb B, cpu_usage_percent F, uptime_seconds B, uptime_human T, os T, arch T, ' +
    'last_heard_at TS, disk_free_mb B, disk_total_mb B, clock_offset_ms B, files_missing B, settings_differ T, ' +
    'keep_running T, group_id I!',
  'system.cluster_groups':
    'group_id B!, cluster_id T!, node_id B!, group_type T!, current_term B, vote J, last_log_index B, ' +
    'last_applied B, snapshot B, purged B, committed B, state T, current_leader B, millis_since_quorum_ack B',
  'system.tables':
    'namespace_id T!, table_name T!, table_type T!, storage_id T, version B!, options T, comment T, ' +
    'updated_at TS!, created_at TS!',
  'system.columns':
    'namespace_id T!, table_name T!, version B!, column_id B!, column_name T!, comment T, data_type T!, ' +
    'default_value T, ordinal B!, nullable Bo!, primary_key Bo!, primary_key_pos B',
  'system.describe':
    'column_name T!, ordinal_position I!, column_id B!, data_type T!, is_nullable Bo!, is_primary_key Bo!, ' +
    'column_default T, column_comment T, schema_version I!',
  'system.sessions':
    'session_id T!, backend_pid B, current_schema T, state T!, transaction_id T, transaction_state T, ' +
    'transaction_has_writes Bo!, client_addr T, transport T!, opened_at TS!, last_seen_at TS!, last_method T, ' +
    'user_id T!, user_agent T, expires_at TS!',
  'system.transactions':
    'transaction_id T!, owner_id T!, origin T!, state T!, age_ms B!, idle_ms B!, write_count B!, ' +
    'write_bytes B!, touched_tables_count B!, snapshot_commit_seq B!, node_id B!',
  'system.queries':
    'query_id T!, user_id T!, sql T!, started_at TS!, age_ms B!, state T!, rows B!, ' + 'progress S, node_id B!',
  'system.requests':
    'request_id T!, ended_at TS!, user_id T, path T!, sql T, status S!, duration_ms D!, ' +
    'error_code T, error T, client_addr T, traceparent T',
  'system.problems': 'severity T!, problem T!, subject T, message T!, since TS, what_to_do T!, look_at T!, page T!',
  'system.digests': 'node_id* B!, log_index B, digest T, error T',
  'system.indexes':
    'index_name T!, namespace_id T!, table_name T!, columns T!, is_unique Bo!, is_primary Bo!, state T!, ' +
    'created_at TS!, method T!',
};
const stats = `schema_cache_size schema_registry_size total_users total_tables server_version server_workers_effective
  max_connections
  server_uptime_seconds server_uptime_human server_build_date server_workers_configured cpu_usage_percent
  cpu_logical_cores memory_usage_mb
  memory_usage_bytes memory_rss_bytes memory_virtual_mb system_total_memory_mb thread_count open_files_total
  open_files_regular disk_total_bytes disk_free_bytes
  active_connections active_connections_peak active_subscriptions active_subscriptions_peak websocket_sessions
  websocket_sessions_peak open_files_unix connection_backlog total_namespaces total_storages total_jobs
  total_live_queries
  jobs_running jobs_queued jobs_failed plan_cache_size plan_cache_hits row_cache_bytes resident_partitions
  commits_total batch_commands_max query_queue_length background_queue_length
  node_id cluster_mode cluster_id cluster_api_addr user_shards shared_shards`.split(/\s+/);

const SLOW_S = 200;
const clock = adjustableClock();
let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start({
    env: { ...clock.env, ...replaceableFaults },
    config: {
      'logging.slow_statement_ms': SLOW_S * 1000,
      'logging.logs_path': 'logs',
      'logging.format': 'json',
      'logging.level': 'info',
    },
  });
  root = server.root();
  ann = await server.createUser('ann', 'user');
  await root.message('CREATE NAMESPACE s');
  await root.message("CREATE TABLE s.t (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE='USER')");
  await root.message("CREATE TABLE s.own (id BIGINT PRIMARY KEY) WITH (TYPE='USER')");
  await root.message(
    `INSERT INTO s.t VALUES ${Array.from({ length: 3000 }, (_, i) => `(${i}, 'row ${i}')`).join(',')}`,
  );
});
after(async () => {
  await server.stop();
});

// Returns a query that runs long enough to be observed, but does not slow down the test much. ThreadSanitizer makes
// each row about 20 times more expensive.
const slow = (literal: string, n: number): string =>
  `SELECT COUNT(*) FROM s.t a, s.t b, s.t c WHERE a.id < ${n} AND b.id < 300 AND c.id < ${underTsan ? 30 : 300} ` +
  `AND a.v || b.v || c.v = '${literal}'`;

/** Runs a statement that calls pg_sleep, and lets `seconds` pass meanwhile. */
async function runFor(seconds: number, sql: string) {
  const step = await hold(server.nodes, 'sql.sleep');
  const reply = root.sql(sql);
  await step.reached();
  clock.jump({ seconds });
  await step.release();
  await reply;
  await settle(server);
  return await reply;
}

describe('columns', () => {
  for (const [relation, columns] of Object.entries(expected)) {
    test(relation, async () => {
      const { schema } = await root.ok(`SELECT * FROM ${relation} LIMIT 5`);
      const found = schema!.map((c) => {
        const flags = c.flags ?? [];
        const type = Object.entries(types).find(([, name]) => name === c.data_type);
        return (
          `${c.name}${flags.includes('pk') ? '*' : ''} ${type ? type[0] : JSON.stringify(c.data_type)}` +
          `${flags.includes('nn') ? '!' : ''}`
        );
      });
      assert.deepEqual(found, columns.split(', '));
    });
  }

  test('every listed relation can be read, and its NOT NULL columns contain no NULLs', async () => {
    const listed = await root.rows(
      "SELECT table_schema, table_name FROM information_schema.tables WHERE table_schema IN ('system', 'information_schema')",
    );
    assert.ok(listed.length >= 29);
    for (const [schema, name] of listed) {
      const { schema: columns, rows } = await root.ok(`SELECT * FROM ${schema}.${name}`);
      for (const row of rows!) {
        columns!.forEach((c, i) =>
          assert.ok(row[i] !== null || !c.flags?.includes('nn'), `${schema}.${name}.${c.name}`),
        );
      }
    }
  });

  test('system.stats has the expected metrics', async () => {
    for (let id = 0; id < 20; id++) {
      await root.rows(`SELECT v FROM s.t WHERE id = ${id}`); // repeated, because each event loop has its own plan cache
    }
    const found = new Map(
      (await root.rows('SELECT metric_name, metric_value FROM system.stats')) as [string, string][],
    );
    assert.deepEqual(
      stats.filter((name) => !found.get(name)),
      [],
    );
    assert.equal(found.get('total_tables'), '2');
    assert.equal(found.get('total_users'), '2');
    assert.ok(Number(found.get('plan_cache_hits')) > 0);
    assert.ok(Number(found.get('active_connections')) > 0);
    assert.equal(found.get('cluster_api_addr'), server.url);
  });
});

describe('activity', { concurrency: false }, () => {
  test('the cleanup job of DROP TABLE completes', async () => {
    await root.message("CREATE TABLE s.gone (id BIGINT PRIMARY KEY) WITH (TYPE='SHARED')");
    await root.message('INSERT INTO s.gone VALUES (1), (2)');
    const message = await root.message('DROP TABLE s.gone');
    const id = /Cleanup job: (CL-[0-9a-f]{12})$/.exec(message)![1];
    await eventually(async () => {
      const [job] = await root.objects(`SELECT * FROM system.jobs WHERE job_id = '${id}'`);
      assert.equal(job!.status, 'completed');
      assert.equal(job!.job_type, 'cleanup');
      assert.equal(JSON.parse(job!.parameters as string).table_id, 's.gone');
      assert.ok(
        Number(job!.started_at) >= Number(job!.created_at) && Number(job!.finished_at) >= Number(job!.started_at),
      );
    });
  });

  test('system.transactions lists running transactions', { list: 'test-long', timeout: 60_000 }, async () => {
    assert.deepEqual(await root.rows('SELECT * FROM system.transactions'), []);
    const seen = new Map<unknown, Record<string, unknown>>();
    // Retry, because the transactions can finish unobserved if the test process stalls.
    for (let round = 0; round < 3 && seen.get('open_read')?.touched_tables_count !== '1'; round++) {
      const running = [
        ann.sql(`BEGIN; INSERT INTO s.own VALUES (1), (2); SELECT COUNT(*) FROM s.own; ${slow('x', 80)}; ROLLBACK`),
        root.sql(`BEGIN READ ONLY; ${slow('x', 80)}; COMMIT`),
      ];
      let ended = false;
      void Promise.allSettled(running).then(() => (ended = true));
      while (!ended) {
        for (const row of await root.objects('SELECT * FROM system.transactions')) {
          seen.set(row.state, row);
        }
        await sleep(10); // polling interval
      }
      for (const reply of await Promise.all(running)) {
        assert.equal(reply.status, 'success', reply.error?.message);
      }
    }
    const read = seen.get('open_read')!;
    assert.equal(read.origin, 'SqlBatch');
    assert.equal(read.touched_tables_count, '1');
    assert.match(read.transaction_id as string, /^[0-9a-f-]{36}$/);
    assert.ok(Number(read.age_ms) >= 0 && read.owner_id !== '');
    assert.deepEqual(await root.rows('SELECT * FROM system.transactions'), []);
  });

  test('a slow statement is logged once, without its values', async () => {
    const secret = 'Nobody-Reads-This-7';
    const reply = await runFor(
      SLOW_S,
      `SELECT COUNT(*) FROM s.t a, pg_sleep(0.001) WHERE a.v <> '${secret}' /* ${secret} */`,
    );
    assert.equal(reply.status, 'success', reply.error?.message);
    const lines = await root.objects(
      "SELECT * FROM system.server_logs WHERE target = 'slow' AND message LIKE '%WHERE a.v <> ?%'",
    );
    const line = lines.at(-1)!;
    assert.equal(line.level, 'WARN');
    assert.match(
      line.message as string,
      /^statement took \d+ ms: user root, rows 1, request \S+, ok: SELECT COUNT\(\*\) FROM s\.t a/,
    );
    const file = readFileSync(join(server.dir, 'logs', 'server.log'), 'utf8');
    assert.ok(!file.includes(secret));
    const mine = /request (\S+), ok/.exec(line.message as string)![1];
    assert.equal(file.split('\n').filter((l) => l.includes(mine!)).length, 1);
    assert.ok(
      Number(await root.value("SELECT metric_value FROM system.stats WHERE metric_name = 'slow_statements_total'")) > 0,
    );
  });

  test('a slow statement that fails is logged, and fast statements are not', async () => {
    await root.ok('SELECT 1 AS quick_statement');
    const reply = await runFor(SLOW_S, `SET statement_timeout = '${SLOW_S}s'; SELECT COUNT(*) FROM pg_sleep(1000)`);
    assert.match(reply.error!.message, /timeout/);
    const texts = (await root.rows("SELECT message FROM system.server_logs WHERE target = 'slow'")).map(
      ([m]) => m as string,
    );
    assert.ok(
      texts.some((m) => /rows 0, .*: SELECT COUNT/.test(m) && !/ ok: /.test(m)),
      texts.join('\n'),
    );
    assert.deepEqual(
      texts.filter((m) => Number(/^statement took (\d+) ms/.exec(m)?.[1]) < SLOW_S * 1000),
      [],
    );
    assert.ok(!texts.some((m) => m.includes('quick_statement')), texts.join('\n'));
  });
});

describe('visibility', () => {
  before(async () => {
    await root.message("CREATE VIEW s.w AS SELECT id FROM s.t WHERE v = 'Only-For-Admins'");
    await root.message(
      `CREATE STORAGE other TYPE filesystem NAME 'Other' PATH '${server.dir}/other' CREDENTIALS ` +
        `'{"key":"Very-Secret-1"}' CONFIG '{"k":"Config-2"}'`,
    );
  });
  test('listings hide details that only administrators may see', async () => {
    for (const sql of [
      'SHOW TABLES',
      'SHOW TABLES IN s',
      'SHOW STORAGES',
      'SHOW INDEXES',
      'SHOW NAMESPACES',
      'SELECT * FROM information_schema.views',
    ]) {
      const text = JSON.stringify((await ann.ok(sql)).rows);
      assert.ok(!/Only-For-Admins|Very-Secret-1|Config-2/.test(text), sql);
    }
    assert.match(JSON.stringify(await root.rows('SHOW TABLES IN s')), /Only-For-Admins/);
    const storages = JSON.stringify(await root.rows('SHOW STORAGES'));
    assert.ok(storages.includes('Config-2') && !storages.includes('Very-Secret-1'));
  });
  test('information_schema does not reveal other users', async () => {
    await server.createUser('zebulon', 'user');
    for (const name of [
      'tables',
      'columns',
      'schemata',
      'views',
      'table_constraints',
      'key_column_usage',
      'check_constraints',
    ]) {
      assert.ok(!JSON.stringify(await ann.rows(`SELECT * FROM information_schema.${name}`)).includes('zebulon'), name);
    }
  });
  test("SHOW STATS counts only the caller's rows, including those in memory", async () => {
    await root.message("CREATE TABLE s.st (v TEXT) WITH (TYPE='STREAM', TTL_SECONDS=600)");
    await root.message(`INSERT INTO s.st VALUES ('${'x'.repeat(1000)}'), ('b')`);
    const of = async (client: Client, table: string) => (await client.objects(`SHOW STATS FOR TABLE ${table}`))[0]!;
    assert.equal((await of(root, 's.t')).logical_rows, '3000');
    assert.equal((await of(ann, 's.t')).logical_rows, '0');
    const mine = await of(root, 's.st');
    assert.equal(mine.logical_rows, '2');
    assert.ok(Number(mine.memory_bytes) > 1000 && Number(mine.memory_bytes) < 2000);
    assert.deepEqual([(await of(ann, 's.st')).logical_rows, (await of(ann, 's.st')).memory_bytes], ['0', '0']);
  });
  test('ordinary users cannot read restricted system and dba relations, even in subqueries', async () => {
    const open = [
      'system.namespaces',
      'system.queries',
      'system.requests',
      'system.sessions',
      'system.user_stats',
      'system.quotas',
    ];
    for (const relation of Object.keys(expected).filter((r) => !open.includes(r))) {
      const error = await ann.fail(`SELECT * FROM ${relation}`, 'PERMISSION_DENIED');
      if (relation.startsWith('system.')) {
        assert.equal(
          error.message,
          `Access denied: Role 'User' cannot access table '${relation}'. System tables require 'dba' or 'system' role.`,
        );
      }
    }
    await ann.fail('SELECT * FROM s.t WHERE EXISTS (SELECT 1 FROM system.users)', 'PERMISSION_DENIED');
    await ann.fail('WITH u AS (SELECT * FROM system.transactions) SELECT count(*) FROM u', 'PERMISSION_DENIED');
  });
});

test("system.settings shows each setting's default and environment variable", async () => {
  const settings = new Map((await root.objects('SELECT * FROM system.settings')).map((row) => [row.name, row]));
  const slow = settings.get('logging.slow_statement_ms')!;
  assert.deepEqual([slow.value, slow.default_value], [`${SLOW_S * 1000}`, '1000']);
  const port = settings.get('server.port')!;
  assert.deepEqual([port.value, port.default_value, port.variable], [`${server.port}`, '8080', 'KALAMDB_SERVER_PORT']);
  assert.equal(settings.get('auth.bcrypt_cost')!.variable, null);
});
