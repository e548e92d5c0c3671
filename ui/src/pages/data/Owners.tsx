// Lists the users who have rows in a table, in descending order of row count.
import { route } from '../../app/route.js';
import { isAdmin } from '../../app/session.js';
import type { Table as DataTable } from '../../data/catalog.js';
import { useLoad } from '../../data/load.js';
import { userName } from '../../data/users.js';
import { count } from '../../data/format.js';
import { LimitNote, readPartitions } from '../../parts/partitions.js';
import { States } from '../../parts/States.js';
import { Table } from '../../parts/Table.js';
import { nameOf } from './url.js';

interface Owner {
  user_id: string;
  rows: string;
}

/** Selects the users with the most rows in a table. The counts come from `system.user_stats` and are approximate. */
const OWNERS = `SELECT user_id, rows FROM system.user_stats
  WHERE namespace_id = $1 AND table_name = $2 AND rows > 0 ORDER BY rows DESC, user_id LIMIT 100`;

const hrefOf = (table: DataTable, query: string) => `#/data/${encodeURIComponent(nameOf(table))}?${query}`;

export function Owners({ table }: { table: DataTable }) {
  const names = [table.namespace, table.name];
  const owners = useLoad((signal) => readPartitions<Owner>(OWNERS, names, signal), names);
  return !isAdmin() || route.value.rest.length !== 1 ? null : (
    <States
      of={owners}
      empty={
        <>
          <p class="quiet">No user has rows in this table.</p>
          <LimitNote />
        </>
      }
    >
      {(all) => (
        <>
          <Table
            label="Users with rows"
            rows={all}
            keyOf={(one) => one.user_id}
            columns={[
              {
                title: 'User',
                wide: true,
                show: ({ user_id: id }) => <a href={hrefOf(table, `as=${encodeURIComponent(id)}`)}>{userName(id)}</a>,
              },
              { title: 'Rows', number: true, show: ({ rows }) => count(Number(rows)) },
            ]}
          />
          <LimitNote />
          <p>
            <a class="button" href={hrefOf(table, 'everybody')}>
              Latest rows of all users
            </a>
          </p>
        </>
      )}
    </States>
  );
}
