// Lists the latest rows of all users. The query scans the whole table and adds an entry to the audit log, so
// the list is loaded once and refreshed only on request.
import type { ComponentChildren } from 'preact';
import { client } from '../../app/server.js';
import { fullName } from '../../data/catalog.js';
import { useLoad } from '../../data/load.js';
import { userName } from '../../data/users.js';
import { counted } from '../../data/format.js';
import { Button } from '../../parts/controls.js';
import { Grid } from '../../parts/grid/Grid.js';
import { States } from '../../parts/States.js';
import { toRows } from './rows.js';
import type { View } from './select.js';

const ROWS_MAX = 1000;

async function readAll({ table }: View, signal: AbortSignal) {
  const {
    results: [result],
  } = await client.query(
    `EXECUTE AS ALL USERS (SELECT * FROM ${fullName(table)} ORDER BY _seq DESC LIMIT ${ROWS_MAX})`,
    [],
    { signal },
  );
  const columns = result!.schema!.filter(({ name }) => !/^_(seq|deleted)$/.test(name));
  columns.unshift(columns.pop()!); // show _user first
  return { columns, rows: toRows(result!) };
}

export function AllUsers({ view, head }: { view: View; head: ComponentChildren }) {
  const found = useLoad((signal) => readAll(view, signal), [fullName(view.table)]);
  return (
    <>
      <header class="data-head">
        {head}
        <Button icon="again" onClick={found.again}>
          Refresh
        </Button>
      </header>
      <States of={found}>
        {({ columns, rows }) => (
          <>
            {rows.length > 0 && (
              <Grid
                label="Rows of all users"
                columns={columns}
                rows={rows.length}
                cell={(row, column) =>
                  column === 0 ? userName(String(rows[row]!._user)) : (rows[row]![columns[column]!.name] ?? null)
                }
              />
            )}
            <footer class="data-foot">
              <p class="quiet num" role="status">
                The latest {counted(rows.length, 'row')}. The access is recorded in the audit log.
              </p>
            </footer>
          </>
        )}
      </States>
    </>
  );
}
