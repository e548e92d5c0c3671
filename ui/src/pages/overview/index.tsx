// The Overview page: current problems and locks, the metrics of the last hour, and failed, slow and running work.
import { openSql } from '../../app/openSql.js';
import { outage } from '../../app/server.js';
import { STARTER_SQL } from '../../data/starter.js';
import { levels, rates, recentMean, useHistory, recentMax, type Point, type Sample } from '../../data/history.js';
import { useSql } from '../../data/load.js';
import { useProblems } from '../../data/problems.js';
import { bytes, counted, duration, rate } from '../../data/format.js';
import { Page } from '../../frame/Page.js';
import { CodeBlock } from '../../parts/Action.js';
import { Button } from '../../parts/controls.js';
import { Sparkline } from '../../parts/Sparkline.js';
import { States } from '../../parts/States.js';
import { Failures } from './Failures.js';
import { FailedJobs, RunningNow, Waiting } from './Activity.js';
import { Locks } from './Locks.js';
import './overview.css';
import { Problems } from './Problems.js';
import { Slow } from './Slow.js';

const METRICS = [
  'commits_total',
  'commit_us_p99',
  'live_messages_delivered',
  'active_subscriptions',
  'http_requests_total',
  'http_4xx_total',
  'http_5xx_total',
  'http_request_us_p99',
  'memory_rss_bytes',
  'cpu_usage_percent',
  'store_disk_bytes',
];

interface Metric {
  title: string;
  points: Point[];
  show: (value: number) => string;
  /** If true, shows the mean of the last minute instead of the latest value. */
  mean?: boolean;
  note: string;
}

const p99Note = (us: number | undefined) => (us === undefined ? '' : `p99 ${duration(us / 1000)}`);
const sum = (a: readonly Point[], b: readonly Point[]): Point[] =>
  a.map(({ at, value }, i) => ({ at, value: value === null ? null : value + (b[i]!.value ?? 0) }));

function metricsOf(samples: Sample[], free?: number): Metric[] {
  const last = samples.at(-1)!;
  return [
    {
      title: 'Requests per second',
      points: rates(samples, 'http_requests_total'),
      show: rate,
      mean: true,
      note: p99Note(recentMax(levels(samples, 'http_request_us_p99'))),
    },
    {
      title: 'Failed requests per second',
      show: rate,
      mean: true,
      note: 'client and server errors',
      points: sum(rates(samples, 'http_4xx_total'), rates(samples, 'http_5xx_total')),
    },
    {
      title: 'Commits per second',
      points: rates(samples, 'commits_total'),
      show: rate,
      mean: true,
      note: p99Note(recentMax(levels(samples, 'commit_us_p99'))),
    },
    {
      title: 'Live events per second',
      points: rates(samples, 'live_messages_delivered'),
      show: rate,
      mean: true,
      note: counted(last.active_subscriptions!, 'subscription'),
    },
    {
      title: 'Memory',
      points: levels(samples, 'memory_rss_bytes'),
      show: bytes,
      note: `CPU ${Math.round(last.cpu_usage_percent!)} %`,
    },
    {
      title: 'Hot store',
      points: levels(samples, 'store_disk_bytes'),
      show: bytes,
      note: free ? `${bytes(free)} free on disk` : '',
    },
  ];
}

function Metrics({ samples, free }: { samples: Sample[]; free?: number }) {
  return (
    <div class="figures">
      {metricsOf(samples, free).map(({ title, points, show, mean, note }) => (
        <section key={title}>
          <h3>{title}</h3>
          <p>
            <b class="num">{show(mean ? recentMean(points) : (points.at(-1)?.value ?? 0))}</b> <small>{note}</small>
          </p>
          <Sparkline label={title} points={points} show={show} />
        </section>
      ))}
    </div>
  );
}

interface Node {
  version: string;
  uptime_seconds: string;
}

function Headline({ nodes, problems }: { nodes: Node[]; problems: number }) {
  const [{ version, uptime_seconds: up }] = nodes as [Node];
  const health = problems > 0 ? counted(problems, 'problem') : 'Healthy';
  return (
    <div class="headline">
      <h2>{outage.value ? 'Not responding' : health}</h2>
      <p class="quiet">
        up {duration(Number(up) * 1000)} · {version} · {nodes.length === 1 ? '1 server' : `${nodes.length} servers`}
      </p>
    </div>
  );
}

/** Shows an example script that creates a first table, on a server that has no tables. */
function GetStarted() {
  return (
    <section class="first">
      <h2>No tables yet</h2>
      <p>Start with a table that has private rows for each user, and a live query that shows their changes.</p>
      <CodeBlock text={STARTER_SQL} />
      <Button main icon="sql" onClick={() => void openSql(STARTER_SQL, 'First table')}>
        Open in SQL
      </Button>
    </section>
  );
}

interface Stored {
  tables: string;
  free: string | null;
}
const STORED = `SELECT
  (SELECT count(*) FROM system.tables WHERE table_type IN ('user', 'shared', 'stream') AND namespace_id <> 'dba')
    AS tables,
  (SELECT metric_value FROM system.stats WHERE metric_name = 'disk_free_bytes') AS free`;

export default function Overview() {
  const samples = useHistory(METRICS);
  const nodes = useSql<Node>('SELECT version, uptime_seconds FROM system.cluster', [], { live: true });
  const problems = useProblems();
  const stored = useSql<Stored>(STORED, [], { live: true }).value?.[0];
  return (
    <Page title="Overview" follows>
      <div class="overview">
        <States of={problems}>
          {(found) => (
            <>
              <States of={nodes}>{(all) => <Headline nodes={all} problems={found.length} />}</States>
              {found.length > 0 && <Problems of={found} />}
            </>
          )}
        </States>
        <Locks />
        {stored?.tables === '0' && <GetStarted />}
        <States of={samples} empty={<p class="quiet">Collecting metrics…</p>}>
          {(all) => <Metrics samples={all} free={Number(stored?.free)} />}
        </States>
        <div class="columns">
          <Failures />
          <Slow />
          <div>
            <RunningNow />
            <Waiting />
            <FailedJobs />
          </div>
        </div>
      </div>
    </Page>
  );
}
