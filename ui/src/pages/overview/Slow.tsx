// Lists the statements and live queries with the highest total time.
import { useSql } from '../../data/load.js';
import { openPlan } from '../../data/slow.js';
import { count, duration } from '../../data/format.js';
import { States } from '../../parts/States.js';
import { Table } from '../../parts/Table.js';

const SHOWN = 8;

interface Totals {
  sql: string;
  namespace_id: string;
  live: boolean;
  calls: string;
  total_ms: number;
}

export function Slow() {
  const totals = useSql<Totals>(
    `SELECT * FROM system.statements WHERE sql NOT ILIKE '%FROM system.%' ORDER BY total_ms DESC LIMIT ${SHOWN}`,
    [],
    { live: true },
  );
  return (
    <section>
      <h2>Statements by total time</h2>
      <States of={totals} empty={<p class="quiet">No statements since the server started.</p>}>
        {(all) => (
          <Table
            label="Statements by total time"
            rows={all}
            keyOf={(one) => `${one.live} ${one.namespace_id} ${one.sql}`}
            columns={[
              {
                title: 'Statement',
                wide: true,
                show: ({ sql, live }) => (
                  <button type="button" class="text" title={sql} onClick={() => openPlan(sql)}>
                    {live && <span class="quiet">live </span>}
                    <code>{sql}</code>
                  </button>
                ),
              },
              { title: 'Total', number: true, show: (one) => duration(one.total_ms) },
              { title: 'Calls', number: true, show: ({ calls }) => count(Number(calls)) },
            ]}
          />
        )}
      </States>
    </section>
  );
}
