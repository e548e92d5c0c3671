// The Metrics page, which charts the last hour.
import { useMemo, useRef, useState } from 'preact/hooks';
import { useKeys } from '../../app/keys.js';
import { href } from '../../app/route.js';
import { levels, rates, useHistory, type Point, type Sample } from '../../data/history.js';
import { bytes, count, duration, formatTime, rate } from '../../data/format.js';
import { Page } from '../../frame/Page.js';
import { Button, Choice } from '../../parts/controls.js';
import { Empty, States } from '../../parts/States.js';
import { spanQuery, type Span } from '../../parts/TimeRange.js';
import { Chart, type Line } from './Chart.js';
import './metrics.css';

interface ChartSpec {
  title: string;
  show: (value: number) => string;
  least?: number;
  /** Maps series labels to metric names. Counters are shown as per-second rates. */
  lines: Record<string, string>;
  /** If true, the chart is hidden while all its values are zero or missing. */
  optional?: boolean;
}

const micros = (us: number) => (us ? duration(us / 1000) : '0');
const percent = (n: number) => `${Math.round(n)} %`;
const times = (of: string) => ({ p99: `${of}_us_p99`, median: `${of}_us_p50` });

const groups: Record<string, ChartSpec[]> = {
  Workload: [
    {
      title: 'Requests per second',
      show: rate,
      lines: { all: 'http_requests_total', rejected: 'http_4xx_total', failed: 'http_5xx_total' },
    },
    { title: 'Request latency', show: micros, lines: times('http_request') },
    {
      title: 'Statements per second',
      show: rate,
      lines: { all: 'statements_total', writes: 'writes_total', slow: 'slow_statements_total' },
    },
    { title: 'Commit latency', show: micros, lines: times('commit'), optional: true },
  ],
  'Live data': [
    { title: 'Events per second', show: rate, lines: { events: 'live_messages_delivered' }, optional: true },
    { title: 'Delivery latency', show: micros, lines: times('live_event'), optional: true },
    {
      title: 'Subscribers',
      show: count,
      optional: true,
      lines: { subscriptions: 'active_subscriptions', clients: 'live_clients', lagging: 'live_stalled_clients' },
    },
    {
      title: 'Topic messages per second',
      show: rate,
      optional: true,
      lines: {
        published: 'topic_messages_published',
        delivered: 'topic_messages_consumed',
        acknowledged: 'topic_messages_acknowledged',
      },
    },
  ],
  Resources: [
    { title: 'CPU', show: percent, least: 10, lines: { 'of one core': 'cpu_usage_percent' } },
    {
      title: 'Memory',
      show: bytes,
      lines: {
        all: 'memory_rss_bytes',
        memtables: 'store_memtable_bytes',
        'block cache': 'store_cache_bytes',
        'resident rows': 'resident_bytes',
        streams: 'stream_bytes',
      },
    },
    { title: 'Disk usage', show: bytes, lines: { store: 'store_disk_bytes' } },
    {
      title: 'Queue length',
      show: count,
      optional: true,
      lines: { queries: 'query_queue_length', 'background work': 'background_queue_length' },
    },
    { title: 'Open handles', show: count, lines: { connections: 'active_connections', files: 'open_files_total' } },
  ],
};

const metrics = [
  ...new Set(
    Object.values(groups)
      .flat()
      .flatMap(({ lines }) => Object.values(lines)),
  ),
];
const isCounter = (metric: string) =>
  /_total$|_delivered$|^topic_messages_/.test(metric) && metric !== 'open_files_total';
const isBad = (metric: string) => /5xx|stalled|slow/.test(metric);

function linesOf(samples: readonly Sample[], { lines, show }: ChartSpec): Line[] {
  const of = (metric: string): Point[] =>
    isCounter(metric) ? rates(samples, metric) : levels(samples, metric).slice(1);
  return Object.entries(lines)
    .map(([title, metric]) => ({ title, points: of(metric), bad: isBad(metric) }))
    .filter((line) => show !== bytes || hasData([line])); // hides size series that are always zero
}
const hasData = (lines: Line[]) => lines.some(({ points }) => points.some(({ value }) => value));

const MINUTE_MS = 60_000;
// Minimum zoom range: three samples, plus the preceding sample that is needed to compute a rate.
const PART_MIN_MS = 20_000;
const clock = (at: Date) => formatTime(at).text.slice(11);
const spans = { 5: '5 minutes', 15: '15 minutes', 60: '1 hour' };

function Charts({
  samples,
  ...rest
}: {
  samples: readonly Sample[];
  part: boolean;
  zoom: (from: Date, to: Date) => void;
}) {
  const drawn = useMemo(
    () =>
      Object.entries(groups)
        .map(([title, charts]) => ({
          title,
          charts: charts
            .map((chart) => ({ ...chart, lines: linesOf(samples, chart) }))
            .filter(({ optional, lines }) => !optional || hasData(lines)),
        }))
        .filter(({ charts }) => charts.length > 0),
    [samples],
  );
  return drawn.map(({ title, charts }) => (
    <section key={title} class="metrics" aria-label={title}>
      <h2>{title}</h2>
      <div>
        {charts.map((chart) => (
          <Chart key={chart.title} {...chart} {...rest} />
        ))}
      </div>
    </section>
  ));
}

export default function Metrics() {
  const samples = useHistory(metrics);
  const [span, setSpan] = useState<'5' | '15' | '60'>('15');
  const [part, setPart] = useState<Span>();
  const shown = useMemo(() => {
    const all = samples.value ?? [];
    const { from = new Date((all.at(-1)?.at ?? 0) - Number(span) * MINUTE_MS), to } = part ?? {};
    return all.filter(({ at }) => at >= +from && (!to || at <= +to));
  }, [samples.value, span, part]);
  const zoom = useRef((from: Date, to: Date) => setPart({ from, to: new Date(Math.max(+to, +from + PART_MIN_MS)) }));
  useKeys('Charts', part ? [{ keys: 'Escape', label: 'Reset zoom', run: () => setPart(undefined) }] : []);
  return (
    <Page
      title="Metrics"
      follows
      tools={
        <>
          <Choice
            label="Time range"
            value={span}
            of={spans}
            set={(to) => {
              setSpan(to);
              setPart(undefined);
            }}
          />
          {part ? (
            <span class="part">
              <b class="num">
                {clock(part.from)} to {clock(part.to)}
              </b>
              <Button bare icon="close" keys="Escape" onClick={() => setPart(undefined)}>
                Reset zoom
              </Button>
              <a href={href('logs') + spanQuery(part)}>View server log</a>
            </span>
          ) : (
            <span class="quiet hint">Drag on a chart to zoom in</span>
          )}
        </>
      }
    >
      <States of={samples}>
        {() =>
          shown.length > 2 ? (
            <Charts samples={shown} part={part !== undefined} zoom={zoom.current} />
          ) : (
            <Empty title="The server has just started">
              <p>Metrics are sampled every five seconds and kept for an hour.</p>
            </Empty>
          )
        }
      </States>
    </Page>
  );
}
