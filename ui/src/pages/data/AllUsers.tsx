// Lists the latest rows of all users. The rows are read by impersonating each user, which adds audit log entries, so
// the list is loaded once and refreshed only on request.
import type { ComponentChildren } from 'preact';
import type { Column, QueryResult, Row } from '@kalamdb/client';
import { client } from '../../app/server.js';
import { fullName, quoteText } from '../../data/catalog.js';
import { useLoad } from '../../data/load.js';
import { userName } from '../../data/users.js';
import { counted } from '../../data/format.js';
import { Button } from '../../parts/controls.js';
import { Grid } from '../../parts/grid/Grid.js';
import { LimitNote, readPartitions } from '../../parts/partitions.js';
import { States } from '../../parts/States.js';
import { OWNERS, type Owner } from './Owners.js';
import { toRows } from './rows.js';
import type { View } from './select.js';

/** Maximum number of rows per user. */
const PER_USER = 50;
/** Name of the extra first column, which shows the owner of each row. */
const USER = 'row owner';

interface Found {
  columns: readonly Column[];
  rows: Row[];
  users: number;
}

async function readAll({ table }: View, signal: AbortSignal): Promise<Found> {
  const owners = await readPartitions<Owner>(OWNERS, [table.namespace, table.name], signal);
  if (owners.length === 0) {
    return { columns: [], rows: [], users: 0 };
  }
  const select = `SELECT * FROM ${fullName(table)} ORDER BY _seq DESC LIMIT ${PER_USER}`;
  const { results } = await client.query(
    owners.map(({ user_id: user }) => `EXECUTE AS USER ${quoteText(user)} (${select})`).join(';\n'), [], { signal });
  const rows = results.flatMap((result, i) =>
    toRows(result as QueryResult).map((row): Row => ({ ...row, [USER]: owners[i]!.user_id })));
  const at = (row: Row) => BigInt(String(row._seq));
  rows.sort((a, b) => Number(at(b) - at(a)));
  const columns = (results[0] as QueryResult).schema!.filter(({ name }) => !/^_(seq|deleted)$/.test(name));
  return { columns: [{ name: USER, data_type: 'Text', index: 0 }, ...columns], rows, users: owners.length };
}

export function AllUsers({ view, head }: { view: View; head: ComponentChildren }) {
  const found = useLoad((signal) => readAll(view, signal), [fullName(view.table)]);
  return (
    <>
      <header class="data-head">{head}<Button icon="again" onClick={found.again}>Refresh</Button></header>
      <States of={found}>
        {({ columns, rows, users }) => (
          <>
            {rows.length > 0 && (
              <Grid
                label="Rows of all users" columns={columns} rows={rows.length}
                cell={(row, column) =>
                  (column === 0 ? userName(String(rows[row]![USER])) : rows[row]![columns[column]!.name] ?? null)}
              />
            )}
            <footer class="data-foot">
              <p class="quiet num" role="status">
                {counted(rows.length, 'row')} from {counted(users, 'user')}, at most {PER_USER} each. The access is
                recorded in the audit log.
              </p>
              <LimitNote />
            </footer>
          </>
        )}
      </States>
    </>
  );
}
