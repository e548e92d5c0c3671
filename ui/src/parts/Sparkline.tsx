// A small line chart of one metric. Hovering shows the value and time under the pointer.
import { useState } from 'preact/hooks';
import { chartStart, type Point } from '../data/history.js';
import { duration, formatTime } from '../data/format.js';

const WIDTH = 1000;
const HEIGHT = 100;

export function Sparkline({
  label,
  points,
  show,
}: {
  label: string;
  points: readonly Point[];
  show: (value: number) => string;
}) {
  const [hoverX, setHoverX] = useState<number>();
  const known = points.filter(({ value }) => value !== null) as { at: number; value: number }[];
  if (known.length < 2) {
    return <p class="curve quiet">Collecting metrics…</p>;
  }
  const first = chartStart(known);
  const last = known.at(-1)!;
  const span = last.at - first;
  const max = Math.max(...known.map(({ value }) => value));
  const x = (at: number) => (at - first) / span;
  const y = (value: number) => HEIGHT - 1 - (max ? (value / max) * (HEIGHT - 8) : 0);
  const line = known
    .map(({ at, value }, i) => `${i ? 'L' : 'M'}${(x(at) * WIDTH).toFixed(1)} ${y(value).toFixed(1)}`)
    .join('');
  const begin = (x(known[0]!.at) * WIDTH).toFixed(1);
  const chosen =
    hoverX === undefined
      ? undefined
      : known.reduce((best, point) => (Math.abs(x(point.at) - hoverX) < Math.abs(x(best.at) - hoverX) ? point : best));

  return (
    <figure
      class="curve"
      onPointerMove={(event) => {
        const box = event.currentTarget.getBoundingClientRect();
        setHoverX((event.clientX - box.left) / box.width);
      }}
      onPointerLeave={() => setHoverX(undefined)}
    >
      <div>
        <svg
          viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
          preserveAspectRatio="none"
          role="img"
          aria-label={`${label}, last ${duration(span)}: current ${show(last.value)}, maximum ${show(max)}`}
        >
          <path class="before" d={`M0 ${HEIGHT}H${begin}`} />
          <path class="area" d={`${line}V${HEIGHT}H${begin}Z`} />
          <path d={line} />
        </svg>
        <small aria-hidden="true">{show(max)}</small>
        <i key={last.at} style={{ top: `${y(last.value)}%` }} />
        {chosen && (
          <span style={{ left: `${x(chosen.at) * 100}%` }} data-side={x(chosen.at) > 0.8 ? 'left' : 'right'}>
            <b>{show(chosen.value)}</b> {formatTime(new Date(chosen.at)).text.slice(11)}
          </span>
        )}
      </div>
      <figcaption aria-hidden="true">
        <span>{duration(span)} ago</span>
        <span>now</span>
      </figcaption>
    </figure>
  );
}
