// A time series chart. All charts on the page share one time axis, so hovering and zooming apply to all of them.
import { signal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import { theme } from '../../app/settings.js';
import { chartStart, type Point } from '../../data/history.js';
import { formatTime } from '../../data/format.js';

export interface Line {
  title: string;
  points: readonly Point[];
  /** If true, the series counts failures and is drawn in the error color. */
  bad?: boolean;
}

interface ChartProps {
  title: string;
  lines: readonly Line[];
  show: (value: number) => string;
  /** The y axis extends at least to this value, so that a low value such as 1% CPU usage does not fill the chart. */
  least?: number;
  /** True while zoomed in. The time axis then covers exactly the given points, with no minimum span. */
  part?: boolean;
  /** Called with the time range that the user selected by dragging. */
  zoom: (from: Date, to: Date) => void;
}

/** Index of the sample under the cursor, shared by all charts. */
const cursorIndex = signal<number | undefined>();

const HEIGHT = 132;
const MINUTE = 60;
const DRAGGED_PX = 4;
const COLORS = ['--ink', '--second', '--third', '--fourth', '--quiet'];
const colorOf = (line: Line, i: number) => (line.bad ? '--bad' : COLORS[i % COLORS.length]!);

/** Resolves a CSS color variable to its value in the current theme. */
function resolve(element: HTMLElement, name: string): string {
  const probe = element.appendChild(document.createElement('i'));
  probe.style.color = `var(${name})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}

/** Returns false for a failure series that is all zero, because a red line along the axis would look like a problem. */
const isDrawn = ({ bad, points }: Line) => !bad || points.some(({ value }) => value);

const dataOf = (lines: readonly Line[]): uPlot.AlignedData => [
  lines[0]!.points.map(({ at }) => at / 1000),
  ...lines.filter(isDrawn).map(({ points }) => points.map(({ value }) => value)),
];

// Time labels within this fraction of the width from either end are hidden, because they would be clipped or overlap.
const LABEL_SHARE = 0.05;

function draw(element: HTMLElement, { lines, show, zoom, least = 0 }: ChartProps, beginning: () => number): uPlot {
  const color = (name: string) => resolve(element, name);
  const quiet = { stroke: color('--quiet'), font: '11px system-ui', ticks: { show: false } };
  return new uPlot(
    {
      width: element.clientWidth,
      height: HEIGHT,
      padding: [8, 4, 0, 0],
      legend: { show: false },
      cursor: { sync: { key: 'metrics' }, y: false, points: { size: 5 }, drag: { x: true, y: false, setScale: false } },
      scales: {
        x: { time: true, range: (_, __, last) => [beginning() / 1000, last] },
        y: { range: (_, __, most) => [0, Math.max(most * 1.1, least) || 1] },
      },
      axes: [
        {
          ...quiet,
          size: 24,
          grid: { show: false },
          space: 64,
          incrs: [5, 10, 30, MINUTE, 2 * MINUTE, 5 * MINUTE, 10 * MINUTE, 15 * MINUTE],
          values: ({ scales: { x } }, all, __, ___, step) =>
            all.map((at) => {
              if (Math.min(x!.max! - at, at - x!.min!) < (x!.max! - x!.min!) * LABEL_SHARE) {
                return '';
              }
              return formatTime(new Date(at * 1000)).text.slice(11, step < MINUTE ? 19 : 16);
            }),
        },
        {
          ...quiet,
          size: 58,
          space: 34,
          grid: { stroke: color('--line'), width: 1 },
          values: (_, all) => all.map(show),
        },
      ],
      series: [
        {},
        ...lines.flatMap((line, i) =>
          !isDrawn(line)
            ? []
            : {
                label: line.title,
                stroke: color(colorOf(line, i)),
                width: 1.5,
                points: { show: false },
              },
        ),
      ],
      hooks: {
        setCursor: [({ cursor: { idx } }) => (cursorIndex.value = idx ?? undefined)],
        setSelect: [
          (plot) => {
            const { left, width } = plot.select;
            // Zoom only for the chart that was dragged, not for the charts that mirror its selection.
            if (width > DRAGGED_PX && plot.cursor.event) {
              const at = (px: number) => new Date(plot.posToVal(px, 'x') * 1000);
              zoom(at(left), at(left + width));
            }
            plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
          },
        ],
      },
    },
    dataOf(lines),
    element,
  );
}

/** Moves the cursor of all charts between samples with the arrow, Home and End keys. */
function move(event: KeyboardEvent, plot: uPlot, last: number): void {
  const now = cursorIndex.value ?? last;
  const to = { ArrowLeft: now - 1, ArrowRight: now + 1, Home: 0, End: last }[event.key];
  if (to !== undefined) {
    event.preventDefault();
    const at = plot.data[0][Math.min(last, Math.max(0, to))]!;
    plot.setCursor({ left: plot.valToPos(at, 'x'), top: 0 });
  }
}

/** Shows the legend with the values at the cursor, or the latest values if there is no cursor. */
function Values({ title, lines, show }: ChartProps) {
  const at = cursorIndex.value ?? lines[0]!.points.length - 1;
  return (
    <table class="values" aria-label={title}>
      <tbody>
        {lines.map((line, i) => {
          const value = line.points[at]?.value;
          return (
            <tr key={line.title}>
              <th scope="row">
                <i style={{ background: `var(${colorOf(line, i)})` }} />
                {line.title}
              </th>
              <td>{value === null || value === undefined ? '–' : show(value)}</td>
            </tr>
          );
        })}
      </tbody>
    </table>
  );
}

export function Chart(props: ChartProps) {
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  const latest = useRef(props);
  latest.current = props;

  useEffect(() => {
    const element = host.current!;
    const dark = matchMedia('(prefers-color-scheme: dark)');
    const again = () => {
      plot.current?.destroy();
      plot.current = draw(element, latest.current, () => {
        const {
          part,
          lines: [{ points }],
        } = latest.current as ChartProps & { lines: [Line] };
        return part ? points[0]!.at : chartStart(points);
      });
    };
    again();
    const sizes = new ResizeObserver(() => plot.current!.setSize({ width: element.clientWidth, height: HEIGHT }));
    sizes.observe(element);
    dark.addEventListener('change', again);
    return () => {
      sizes.disconnect();
      dark.removeEventListener('change', again);
      plot.current!.destroy();
      plot.current = undefined;
    };
  }, [
    theme.value,
    props.lines
      .filter(isDrawn)
      .map(({ title }) => title)
      .join(),
  ]);

  useEffect(() => {
    plot.current!.setData(dataOf(props.lines));
  }, [props.lines]);

  const { points } = props.lines[0]!;
  const last = points.length - 1;
  const index = Math.min(cursorIndex.value ?? last, last);
  return (
    <section class="chart">
      <header>
        <h3>{props.title}</h3>
        <Values {...props} />
      </header>
      <div
        ref={host}
        role="slider"
        tabIndex={0}
        aria-label={`${props.title}, time`}
        aria-valuemin={0}
        aria-valuemax={last}
        aria-valuenow={index}
        aria-valuetext={formatTime(new Date(points[index]!.at)).text.slice(11)}
        onKeyDown={(event) => move(event, plot.current!, last)}
      />
    </section>
  );
}
