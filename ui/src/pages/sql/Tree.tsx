// The schema tree next to the SQL editor. Clicking a table expands its columns, and also shows its rows if the editor
// is empty. Clicking a column inserts its name into the editor.
import { useState } from 'preact/hooks';
import { fullName, quoteName, tables, type Table } from '../../data/catalog.js';
import { typeName } from '../../data/values.js';
import { TableTree, TableName } from '../../parts/TableTree.js';
import { Button } from '../../parts/controls.js';
import { Skeleton } from '../../parts/States.js';
import { current } from './studio.js';

interface TreeProps {
  /** Inserts text into the editor at the cursor. */
  insert: (text: string) => void;
  /** Runs a query that shows the first rows of a table. */
  preview: (table: Table) => void;
}

function Branch({ table, insert, preview }: { table: Table } & TreeProps) {
  const [open, setOpen] = useState(false);
  function toggle(): void {
    setOpen(!open);
    if (!open && !current.peek().text.trim()) {
      preview(table);
    }
  }
  return (
    <>
      <button type="button" class="branch" aria-expanded={open} onClick={toggle}>
        <TableName table={table} />
      </button>
      <Button bare icon="right" class="look" onClick={() => preview(table)}>{`Rows of ${fullName(table)}`}</Button>
      {open && (
        <ul>
          {table.columns
            .filter(({ name }) => !/^_(seq|deleted)$/.test(name))
            .map(({ name, type, key }) => (
              <li key={name}>
                <button type="button" class="column" onClick={() => insert(quoteName(name))}>
                  <span title={name}>{name}</span>
                  <small>{key ? 'key' : typeName(type)}</small>
                </button>
              </li>
            ))}
        </ul>
      )}
    </>
  );
}

export function Tree(props: TreeProps) {
  const all = tables.value;
  return (
    <nav class="tree" aria-label="Tables">
      {!all && <Skeleton />}
      {all && <TableTree tables={all}>{(table) => <Branch table={table} {...props} />}</TableTree>}
    </nav>
  );
}
