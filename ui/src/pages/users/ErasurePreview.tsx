// The rows that the erasure of an account would delete, change or keep, for the dialogs that drop it.
import { quoteText } from '../../data/catalog.js';
import { useSql } from '../../data/load.js';
import { States } from '../../parts/States.js';
import { Table } from '../../parts/Table.js';

interface Effect {
  table_name: string;
  /** Null for a USER table whose rows are in another group. */
  deleted: bigint | null;
  changed: bigint;
  kept: bigint;
  reason: string | null;
}

const count = (rows: bigint | null) => (rows === null ? 'all' : Number(rows).toLocaleString('en-US'));

export function ErasurePreview({ user }: { user: string }) {
  const effects = useSql<Effect>(`EXPLAIN DROP USER ${quoteText(user)}`);
  return (
    <States of={effects} empty={<p class="quiet">The erasure affects no rows.</p>}>
      {(rows) => (
        <>
          <Table
            label="Rows affected by the erasure"
            rows={rows}
            keyOf={(row) => row.table_name}
            columns={[
              { title: 'Table', wide: true, show: (row) => <code title={row.table_name}>{row.table_name}</code> },
              { title: 'Deleted', number: true, show: (row) => count(row.deleted) },
              { title: 'Changed', number: true, show: (row) => count(row.changed) },
              { title: 'Kept', number: true, show: (row) => count(row.kept) },
            ]}
          />
          {rows.map(
            ({ table_name: table, reason }) =>
              reason && (
                <p key={table} class="quiet">
                  Kept in <code>{table}</code>: {reason}.
                </p>
              ),
          )}
          <p class="quiet">Cascades can include other users’ rows. The effects of triggers are not counted.</p>
        </>
      )}
    </States>
  );
}
