// A sortable list table. Each row can link to a URL that opens its details in a side panel.
import { Fragment, type ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { useKeys } from '../app/keys.js';
import { go } from '../app/route.js';
import { Button } from './controls.js';
import { Icon } from './Icon.js';

export interface TableColumn<T> {
  title: string;
  show: (row: T) => ComponentChildren;
  /** If true, the column is numeric and right-aligned. */
  number?: boolean;
  /** If true, the column takes the remaining width, and text that does not fit is truncated. */
  wide?: boolean;
  /** If true, the column is hidden on narrow screens. */
  spare?: boolean;
  /** Returns the sort key of a row. If it is set, clicking the column header sorts the table. */
  sort?: (row: T) => string | number;
}

interface TableProps<T> {
  /** Accessible name of the table. */
  label: string;
  columns: TableColumn<T>[];
  rows: readonly T[];
  keyOf: (row: T) => string;
  /** Returns the URL of a row's detail panel. */
  hrefOf?: (row: T) => string;
  /** Key of the row whose detail panel is open. */
  open?: string;
  /** Returns the heading of a row's group. Group headings are hidden while the user sorts by a column. */
  group?: (row: T) => string;
  /** Returns the time in milliseconds at which a row arrived, if the row should be highlighted. */
  changedAt?: (row: T) => number | undefined;
}

export function Table<T>({ label, columns, rows, keyOf, hrefOf, open, group, changedAt }: TableProps<T>) {
  const [order, setOrder] = useState<{ by: number; down: boolean }>();
  const sort = order && columns[order.by]?.sort;
  const sorted = sort
    ? [...rows].sort((a, b) => {
        const [x, y] = [sort(a), sort(b)];
        return (x < y ? -1 : Number(x > y)) * (order.down ? -1 : 1);
      })
    : rows;
  const kind = ({ number, wide, spare }: TableColumn<T>) =>
    [number && 'number', wide && 'wide', spare && 'spare'].filter(Boolean).join(' ') || undefined;

  return (
    <table class="list" aria-label={label}>
      <thead>
        <tr>
          {columns.map((column, i) => {
            const down = order?.by === i ? order.down : undefined;
            const direction = down ? 'descending' : 'ascending';
            return (
              <th
                key={column.title}
                scope="col"
                class={kind(column)}
                aria-sort={down === undefined ? undefined : direction}
              >
                {!column.sort ? (
                  column.title
                ) : (
                  <button type="button" onClick={() => setOrder({ by: i, down: !(down ?? !column.number) })}>
                    {column.title}
                  </button>
                )}
              </th>
            );
          })}
        </tr>
      </thead>
      <tbody>
        {sorted.map((row, i) => (
          <Fragment key={keyOf(row)}>
            {group && !sort && (i === 0 || group(row) !== group(sorted[i - 1]!)) && (
              <tr class="group">
                <th scope="rowgroup" colSpan={columns.length}>
                  {group(row)}
                </th>
              </tr>
            )}
            <tr
              class={changedAt?.(row) ? 'wet' : undefined}
              data-opens={Boolean(hrefOf)}
              aria-current={keyOf(row) === open ? 'true' : undefined}
              onClick={(event) => hrefOf && !(event.target as Element).closest('a, button') && go(hrefOf(row))}
            >
              {columns.map((column, i) => (
                <td key={column.title} class={kind(column)}>
                  {i === 0 && hrefOf ? <a href={hrefOf(row)}>{column.show(row)}</a> : column.show(row)}
                </td>
              ))}
            </tr>
          </Fragment>
        ))}
      </tbody>
    </table>
  );
}

/** The detail panel on the right of a list. Closing it navigates to the URL `back`. */
export function Panel({ title, back, children }: { title: string; back: string; children: ComponentChildren }) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => heading.current!.focus(), [title]);
  useKeys('Detail', [{ keys: 'Escape', label: 'Close panel', run: () => go(back) }]);
  return (
    <aside class="panel" aria-label={title}>
      <header>
        <h2 tabIndex={-1} ref={heading}>
          {title}
        </h2>
        <Button icon="close" bare keys="Escape" onClick={() => go(back)}>
          Close
        </Button>
      </header>
      {children}
    </aside>
  );
}

/** A search field that filters a list. The `/` key focuses it. */
export function Filter({ label, value, set }: { label: string; value: string; set: (value: string) => void }) {
  const input = useRef<HTMLInputElement>(null);
  useKeys('List', [{ keys: '/', label: 'Filter', run: () => input.current!.focus() }]);
  return (
    <span class="filter">
      <Icon name="find" />
      <input
        ref={input}
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        spellcheck={false}
        onInput={(event) => set(event.currentTarget.value)}
        onKeyDown={(event) => {
          if (event.key === 'Escape') {
            event.preventDefault();
            set('');
            input.current!.blur();
          }
        }}
      />
    </span>
  );
}

/** A list of labels and values. Entries whose value is null or undefined are omitted. */
export function Properties({ of: entries }: { of: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts">
      {Object.entries(entries)
        .filter(([, value]) => value !== undefined && value !== null)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}
