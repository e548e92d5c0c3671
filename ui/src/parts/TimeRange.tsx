// The time range filter for logs. The range is stored in the URL, so that charts, jobs and users can link to it.
import { useState } from 'preact/hooks';
import { go, route } from '../app/route.js';
import { formatTime } from '../data/format.js';
import { Button, Field } from './controls.js';
import { Menu } from './Dialog.js';
import { Form } from './Form.js';

export interface Span {
  from: Date;
  to: Date;
}

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const ALL_TIME: Span = { from: new Date(0), to: new Date('9999-12-31T00:00:00Z') };

const read = (name: 'from' | 'to') => {
  const at = new Date(route.value.query.get(name) ?? NaN);
  return Number.isNaN(at.getTime()) ? ALL_TIME[name] : at;
};
export const currentSpan = (): Span => ({ from: read('from'), to: read('to') });

/** Returns the query string `?from=…&to=…` for a time range, or an empty string if it is unbounded. */
export const spanQuery = ({ from, to }: Partial<Span>): string => {
  const query = new URLSearchParams({ ...(from && { from: from.toISOString() }), ...(to && { to: to.toISOString() }) });
  return query.size ? `?${query}` : '';
};

/** Appends the current query string to a URL, so that the link preserves the selected time range. */
export const keepSpan = (to: string): string => to + (route.value.query.size ? `?${route.value.query}` : '');

const choose = (span: Partial<Span>) =>
  go(`#/${[route.value.page, ...route.value.rest].map(encodeURIComponent).join('/')}${spanQuery(span)}`);

/** Formats a time as `10:42:05`, preceded by the date unless it is today. */
const short = (at: Date) => {
  const { text } = formatTime(at);
  return formatTime(new Date()).text.startsWith(text.slice(0, 10)) ? text.slice(11) : text;
};

function CustomRange({ close }: { close: () => void }) {
  const { from, to } = currentSpan();
  const written = (at: Date) => (+at === +ALL_TIME.from || +at === +ALL_TIME.to ? '' : at.toISOString().slice(0, 19));
  const [first, setFirst] = useState(written(from) || new Date(Date.now() - HOUR_MS).toISOString().slice(0, 19));
  const [last, setLast] = useState(written(to));
  const at = (text: string) => (text ? new Date(`${text}Z`) : undefined);
  return (
    <Form title="Custom range" action="Show" send={() => choose({ from: at(first), to: at(last) })} close={close}>
      <Field label="From (UTC)" type="datetime-local" step={1} value={first} set={setFirst} />
      <Field label="To (UTC)" type="datetime-local" step={1} value={last} set={setLast} hint="Defaults to now" />
    </Form>
  );
}

function describe({ from, to }: Span): string {
  if (+to === +ALL_TIME.to) {
    return +from === +ALL_TIME.from ? 'Any time' : `Since ${short(from)}`;
  }
  return +from === +ALL_TIME.from ? `Until ${short(to)}` : `${short(from)} to ${short(to)}`;
}

export function TimeRange() {
  const [isCustom, setCustom] = useState(false);
  const { from, to } = currentSpan();
  const any = +from === +ALL_TIME.from && +to === +ALL_TIME.to;
  const since = (title: string, ms: number) => ({ title, run: () => choose({ from: new Date(Date.now() - ms) }) });
  const title = describe({ from, to });
  return (
    <span class="when">
      <Menu
        title={title}
        icon="jobs"
        items={[
          since('Last 15 minutes', 15 * MINUTE_MS),
          since('Last hour', HOUR_MS),
          since('Last day', 24 * HOUR_MS),
          { title: 'Custom range…', run: () => setCustom(true) },
        ]}
      />
      {!any && (
        <Button bare icon="close" onClick={() => choose({})}>
          Any time
        </Button>
      )}
      {isCustom && <CustomRange close={() => setCustom(false)} />}
    </span>
  );
}
