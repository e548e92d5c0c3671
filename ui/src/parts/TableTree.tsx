// The namespace tree that the SQL and Data sidebars share. User namespaces are listed before system namespaces.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { isSystem, type Table } from '../data/catalog.js';
import { Icon } from './Icon.js';

function Namespace({
  name,
  inside,
  open: opened,
  children,
}: {
  name: string;
  inside: Table[];
  open: boolean;
  children: (table: Table) => ComponentChildren;
}) {
  const [open, setOpen] = useState(opened);
  const kind = inside.every(isSystem) ? 'branch system' : 'branch';
  return (
    <li>
      <button type="button" class={kind} aria-expanded={open} onClick={() => setOpen(!open)}>
        <Icon name={open ? 'down' : 'right'} />
        <span title={name}>{name}</span>
      </button>
      {open && (
        <ul>
          {inside.map((table) => (
            <li key={table.name}>{children(table)}</li>
          ))}
        </ul>
      )}
    </li>
  );
}

export function TableTree({
  tables,
  isOpen = () => false,
  children,
}: {
  tables: readonly Table[];
  /**
   * Returns true if a system namespace with these tables should start expanded. User namespaces always start expanded.
   */
  isOpen?: (inside: Table[]) => boolean;
  children: (table: Table) => ComponentChildren;
}) {
  const spaces = [...new Set(tables.map(({ namespace }) => namespace))]
    .map((name) => {
      const inside = tables.filter(({ namespace }) => namespace === name);
      return { name, inside, ours: !inside.every(isSystem) };
    })
    .sort((a, b) => Number(b.ours) - Number(a.ours));
  return (
    <ul>
      {spaces.map(({ name, inside, ours }) => {
        const open = ours || isOpen(inside);
        return (
          <Namespace key={`${name} ${open}`} name={name} inside={inside} open={open}>
            {children}
          </Namespace>
        );
      })}
    </ul>
  );
}

/** Shows a table's icon, name and type. */
export function TableName({ table: { name, kind } }: { table: Table }) {
  return (
    <>
      <Icon name={kind === 'view' ? 'view' : 'table'} />
      <span title={name}>{name}</span>
      {kind !== 'system' && <small>{kind}</small>}
    </>
  );
}
