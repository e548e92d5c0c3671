// The "As of" control, which selects the point in time at which a table with history is shown.
import { useState } from 'preact/hooks';
import { duration } from '../../data/format.js';
import { Button, Field } from '../../parts/controls.js';
import { Menu } from '../../parts/Dialog.js';
import { Form } from '../../parts/Form.js';
import { Timestamp } from '../../parts/Time.js';
import { show } from './url.js';
import type { View } from './select.js';

const AGO_SECONDS = [60, 600, 3600, 86_400];

export function AsOf({ view }: { view: View }) {
  const {
    table: { historySeconds = 0 },
    asOf,
  } = view;
  const [typed, setTyped] = useState<string>();
  const set = (at?: Date) => show({ ...view, asOf: at?.toISOString() });
  const items = [
    ...AGO_SECONDS.filter((seconds) => seconds < historySeconds).map((seconds) => ({
      title: `${duration(seconds * 1000)} ago`,
      run: () => set(new Date(Date.now() - seconds * 1000)),
    })),
    { title: 'Custom time…', run: () => setTyped((asOf ?? new Date().toISOString()).slice(0, 19)) },
  ];
  return (
    <>
      {asOf && (
        <strong>
          As of <Timestamp at={new Date(asOf)} />
        </strong>
      )}
      <Menu title="As of…" icon="history" bare={Boolean(asOf)} items={items} />
      {asOf && <Button onClick={() => set()}>Back to now</Button>}
      {typed !== undefined && (
        <Form
          title="View rows as of"
          action="Show"
          ready={typed !== ''}
          send={() => set(new Date(`${typed}Z`))}
          close={() => setTyped(undefined)}
        >
          <Field
            label="Time (UTC)"
            type="datetime-local"
            step={1}
            value={typed}
            set={setTyped}
            hint={`History is kept for ${duration(historySeconds * 1000)}.`}
          />
        </Form>
      )}
    </>
  );
}
