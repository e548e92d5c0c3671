// Selects and describes the measurements on the benchmarks page. The descriptions must match a full run of
// bench/run.sh, and must not state results.

export type RunName = 'sql' | 'live';

export interface Metric {
  /** The value's name within a measurement of bench/run.sh. */
  key: string;
  /** The factor that converts the value to `unit`. The default is 1. */
  scale?: number;
  unit: string;
  label: string;
  better: 'higher' | 'lower';
}

export interface System {
  /** The suffix of the measurement's name, such as `postgresql` in `insert64.postgresql`. */
  id: string;
  label: string;
  /** True for a program that only shows a limit of the machine. It is drawn, but not counted in the summary. */
  reference?: boolean;
}

export interface Workload {
  run: RunName;
  /** The prefix of the measurement's name. */
  part: string;
  title: string;
  description: string;
  /** Differences between the systems that affect this workload. */
  caveat?: string;
  /** Each metric has its own chart. */
  metrics: Metric[];
  baselines: System[];
}

/** A measurement of KalamDB that has no baseline. */
export interface Cost extends Pick<Metric, 'key' | 'scale' | 'unit' | 'label'> {
  run: RunName;
  part: string;
}

const rate = (label: string, scale = 1): Metric => ({
  key: 'throughput',
  scale,
  unit: 'per second',
  label,
  better: 'higher',
});
const statements = rate('Statements');
const median: Metric = { key: 'p50_us', unit: 'µs', label: 'Median latency', better: 'lower' };
const medianMs: Metric = { ...median, scale: 1 / 1000, unit: 'ms' };
const tail: Metric = { key: 'p99_us', unit: 'µs', label: 'p99 latency', better: 'lower' };

export const KALAMDB: System = { id: 'kalamdb', label: 'KalamDB' };
const postgresql: System = { id: 'postgresql', label: 'PostgreSQL' };
const writers: System[] = [
  postgresql,
  { id: 'redis-set', label: 'Redis SET' },
  { id: 'redis-xadd', label: 'Redis XADD' },
];
const notifiers: System[] = [
  { id: 'redis-stream', label: 'Redis stream' },
  { id: 'redis-pubsub', label: 'Redis pub/sub' },
  { id: 'disk', label: 'Disk write and sync only', reference: true },
];
const broadcasters: System[] = [
  { id: 'redis', label: 'Redis pub/sub' },
  { id: 'bare', label: 'Socket writes only', reference: true },
];

const REDIS_WRITES =
  'All three servers sync each write before they acknowledge it. Redis stores one string, and has ' +
  'no SQL or schema to process.';
const REDIS_EVENTS =
  'KalamDB and the Redis stream sync each write before they send its event. Redis pub/sub stores ' +
  'nothing, so a disconnected subscriber loses events.';
const REDIS_FANOUT =
  'KalamDB stores and syncs each event first, and Redis pub/sub stores nothing. All servers use ' + 'TCP here.';

/** The workloads of each section of the page. */
export const SECTIONS: Record<string, Workload[]> = {
  Writes: [
    {
      run: 'sql',
      part: 'insert64',
      title: 'INSERT with 64 clients',
      metrics: [statements],
      baselines: writers,
      description: 'Each client inserts one row of 120 bytes at a time. In KalamDB, each client is a different user.',
      caveat: REDIS_WRITES,
    },
    {
      run: 'sql',
      part: 'insert1',
      title: 'INSERT with one client',
      metrics: [median],
      baselines: writers,
      description: 'One client inserts one row of 120 bytes at a time, so each statement waits for its own disk sync.',
      caveat: REDIS_WRITES,
    },
    {
      run: 'sql',
      part: 'update',
      title: 'UPDATE with 64 clients',
      metrics: [statements],
      baselines: [postgresql],
      description: 'Each client updates one of its own 1,000 rows at a time, by primary key.',
    },
    {
      run: 'sql',
      part: 'delete',
      title: 'DELETE with 64 clients',
      metrics: [statements],
      baselines: [postgresql],
      description: 'Each client deletes one of its own rows at a time, by primary key.',
    },
    {
      run: 'sql',
      part: 'bulk',
      title: 'Bulk INSERT',
      metrics: [rate('Rows', 1000)],
      baselines: [postgresql],
      description: 'Eight clients insert 1,000 rows of 120 bytes per statement.',
      caveat:
        'Both servers receive SQL text. PostgreSQL runs an `INSERT … SELECT` over a `VALUES` list, which adds ' +
        'a base to each id.',
    },
    {
      run: 'sql',
      part: 'import',
      title: 'CSV import',
      metrics: [rate('Rows')],
      baselines: [postgresql],
      description: 'One client imports a CSV file with 500,000 rows of 120 bytes into a table with a primary key.',
      caveat: "The clients are `kalam import` and psql's `\\copy`, and their startup time is included.",
    },
  ],
  Reads: [
    {
      run: 'sql',
      part: 'select64',
      title: 'Key lookup with 64 clients',
      metrics: [statements],
      baselines: [postgresql],
      description: 'Each client selects one of 100,000 rows at a time, by a random primary key.',
      caveat: 'Both servers read from memory.',
    },
    {
      run: 'sql',
      part: 'select1',
      title: 'Key lookup with one client',
      metrics: [median],
      baselines: [postgresql],
      description: 'One client selects one of 100,000 rows at a time, by a random primary key.',
      caveat: 'Waking an idle core can take longer than the query, so this result depends on the scheduler.',
    },
    {
      run: 'sql',
      part: 'select1core',
      title: 'Key lookup on one core',
      metrics: [median],
      baselines: [postgresql],
      description: 'This is the previous workload with the client and the server pinned to the same core.',
    },
    {
      run: 'sql',
      part: 'page',
      title: 'Newest 50 rows',
      metrics: [statements],
      baselines: [postgresql],
      description: "Sixteen clients each select the newest 50 rows that match a filter, among one user's 10,000 rows.",
      caveat:
        'Neither server has an index on the filter or the sort order. KalamDB has a partition for each of the ' +
        '50 users, and PostgreSQL has one table with an index on the user.',
    },
    {
      run: 'sql',
      part: 'join',
      title: 'Join of three tables',
      metrics: [medianMs],
      baselines: [postgresql],
      description:
        "One client joins a user's 10,000 rows to shared tables of 1,000 and 200 rows, and groups the " + 'result.',
      caveat: "KalamDB reads the user's partition, and PostgreSQL reads a table of 50 users with an index on the user.",
    },
    {
      run: 'sql',
      part: 'group',
      title: 'GROUP BY',
      metrics: [medianMs],
      baselines: [
        postgresql,
        { id: 'duckdb', label: 'DuckDB with 1 thread' },
        { id: 'duckdb-2', label: 'DuckDB with 2 threads' },
      ],
      description: 'One client computes a count, a sum and an average for 1,000 groups over 1,000,000 rows.',
      caveat:
        "KalamDB's client is an ordinary user, whose queries are not " +
        '[accelerated](../guides/query-performance.md#large-queries) and use one thread. PostgreSQL may use parallel ' +
        'workers. DuckDB is the library that KalamDB embeds, and reads its own in-memory table without a server.',
    },
  ],
  'Live queries': [
    {
      run: 'live',
      part: 'live',
      title: 'Write to event',
      metrics: [median, tail],
      baselines: notifiers,
      description: 'One client sends one write at a time. The latency lasts until a subscriber receives the event.',
      caveat: REDIS_EVENTS,
    },
    {
      run: 'live',
      part: 'live500',
      title: 'Write to event at 500 writes per second',
      metrics: [median, tail],
      baselines: notifiers,
      description:
        'Writes are sent at a fixed rate. The latency starts at the scheduled time of a write, so a stall ' +
        'counts for every write that it delays.',
      caveat: REDIS_EVENTS,
    },
    {
      run: 'live',
      part: 'fanout',
      title: 'Fan-out to 1,000 subscribers',
      metrics: [rate('Deliveries')],
      baselines: broadcasters,
      description:
        'One publisher sends events of 200 bytes, and waits for each acknowledgment. Every subscriber ' +
        'receives every event.',
      caveat: REDIS_FANOUT,
    },
    {
      run: 'live',
      part: 'fanout9000',
      title: 'One event to 9,000 subscribers',
      metrics: [medianMs],
      baselines: broadcasters,
      description: 'One publisher sends a single event. The latency lasts until the last subscriber receives it.',
      caveat: REDIS_FANOUT,
    },
  ],
};

export const COSTS: Cost[] = [
  {
    run: 'sql',
    part: 'startup',
    key: 'first_answer_ms',
    unit: 'ms',
    label: 'Time from an empty directory to the first query response',
  },
  { run: 'sql', part: 'startup', key: 'idle_rss_kib', scale: 1 / 1024, unit: 'MiB', label: 'Memory of an idle server' },
  {
    run: 'live',
    part: 'idle',
    key: 'bytes_per_connection',
    unit: 'bytes',
    label: 'Memory for each of 18,000 idle connections with a live query, without kernel buffers',
  },
  {
    run: 'live',
    part: 'subs',
    key: 'bytes_per_subscription',
    unit: 'bytes',
    label: 'Memory for each of 1,000,000 subscriptions',
  },
  {
    run: 'live',
    part: 'snapshot',
    key: 'p50_us',
    scale: 1 / 1000,
    unit: 'ms',
    label: 'Median time from subscribing until 1,000 initial rows have arrived',
  },
];
