// Lists the slowest statements among the recent requests.
import { useSql } from '../../data/load.js';
import { openPlan, slowest, type SlowRun } from '../../data/slow.js';
import { count, duration } from '../../data/format.js';
import { States } from '../../parts/States.js';
import { Table } from '../../parts/Table.js';

const SHOWN = 8;

export function Slow() {
  const runs = useSql<SlowRun>(
    `SELECT sql, duration_ms AS ms FROM system.requests WHERE sql IS NOT NULL AND sql NOT ILIKE '%FROM system.%'
     ORDER BY duration_ms DESC LIMIT 200`,
    [],
    { live: true },
  );
  return (
    <section>
      <h2>Slowest statements</h2>
      <States of={runs} empty={<p class="quiet">No statements since the server started.</p>}>
        {(all) => (
          <Table
            label="Slowest statements"
            rows={slowest(all).slice(0, SHOWN)}
            keyOf={({ sql }) => sql}
            columns={[
              {
                title: 'Statement',
                wide: true,
                show: ({ sql }) => (
                  <button type="button" class="text" title={sql} onClick={() => openPlan(sql)}>
                    <code>{sql}</code>
                  </button>
                ),
              },
              { title: 'Max time', number: true, show: ({ maxMs }) => duration(maxMs) },
              { title: 'Calls', number: true, show: ({ runs }) => count(runs) },
            ]}
          />
        )}
      </States>
    </section>
  );
}
