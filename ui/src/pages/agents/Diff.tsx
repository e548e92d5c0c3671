// Shows the rows of a change as a diff of their old and new values.
import type { Agents, ChangedRow } from '@kalamdb/client/agents';
import { useState } from 'preact/hooks';
import { useLoad } from '../../data/load.js';
import { count, escapeBidi } from '../../data/format.js';
import { States } from '../../parts/States.js';
import { difference } from './difference.js';

const ROWS = 10;
const CHARS = 300;
/** Number of unchanged characters that are shown on each side of a difference. */
const CONTEXT_CHARS = 60;

/**
 * Renders untrusted text from an agent. Bidirectional control characters are escaped, and long text is truncated until
 * the user expands it.
 */
export function SafeText({ text }: { text: string }) {
  const [isExpanded, setExpanded] = useState(false);
  const isCut = !isExpanded && text.length > CHARS;
  return (
    <>
      <bdi>{escapeBidi(isCut ? text.slice(0, CHARS) : text)}</bdi>
      {isCut && (
        <button type="button" class="agent-link" onClick={() => setExpanded(true)}>
          … {count(text.length - CHARS)} more characters
        </button>
      )}
    </>
  );
}

export function RowName({ row: { tableName, key } }: { row: Pick<ChangedRow, 'tableName' | 'key'> }) {
  return (
    <span class="agent-row">
      <span class="quiet">{tableName ?? 'dropped table'}</span> <SafeText text={Object.values(key ?? {}).join(', ')} />
    </span>
  );
}

function textOf(value: unknown = null): string | null {
  if (value === null) {
    return null;
  }
  return typeof value === 'string' ? value || "''" : JSON.stringify(value);
}

/** Returns true if the string contains words. Other values, such as numbers and times, are compared as a whole. */
const hasWords = (text: string | null): text is string => /\p{L}{2}/u.test(text ?? '');

function Changed({ before, after }: { before: string | null; after: string | null }) {
  const { head, removed, added, tail } =
    hasWords(before) && hasWords(after)
      ? difference(before, after)
      : { head: '', removed: before, added: after ?? 'NULL', tail: '' };
  return (
    <>
      <SafeText text={head.length > CONTEXT_CHARS ? `…${head.slice(-CONTEXT_CHARS)}` : head} />
      {removed && (
        <del>
          <SafeText text={removed} />
        </del>
      )}
      {added && (
        <ins>
          <SafeText text={added} />
        </ins>
      )}
      <SafeText text={tail.length > CONTEXT_CHARS ? `${tail.slice(0, CONTEXT_CHARS)}…` : tail} />
    </>
  );
}

const signs = { insert: ['+', 'added'], update: ['~', 'changed'], delete: ['−', 'deleted'] };

function CellDiff({
  operation,
  old,
  now,
}: {
  operation: ChangedRow['operation'];
  old: string | null;
  now: string | null;
}) {
  if (operation === 'insert') {
    return (
      <ins>
        <SafeText text={now!} />
      </ins>
    );
  }
  if (operation === 'delete') {
    return (
      <del>
        <SafeText text={old!} />
      </del>
    );
  }
  return old === now ? (
    <span class="quiet">
      <SafeText text={now!} />
    </span>
  ) : (
    <Changed before={old} after={now} />
  );
}

function Row({ row }: { row: ChangedRow }) {
  const { operation, before, after } = row;
  const cells = Object.keys({ ...before, ...after }).map((name) => {
    const [old, now] = [textOf(before?.[name]), textOf(after?.[name])];
    return { name, key: Object.hasOwn(row.key ?? {}, name), old, now };
  });
  const changed = cells.filter(({ old, now, key }) => old !== now && !(key && operation !== 'update'));
  /** An updated row also shows its first text column, which identifies it to a reader better than its key does. */
  const title = operation === 'update' && cells.find(({ key, now }) => !key && hasWords(now));
  const [sign, words] = signs[operation];
  return (
    <li data-operation={operation}>
      <b title={words} aria-hidden="true">
        {sign}
      </b>
      <p>
        <span class="said">{words} </span>
        <RowName row={row} />
      </p>
      <dl>
        {(title && !changed.includes(title) ? [title, ...changed] : changed).map(({ name, old, now }) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>
              <CellDiff operation={operation} old={old} now={now} />
            </dd>
          </div>
        ))}
      </dl>
    </li>
  );
}

export function Diff({ agents, changeId }: { agents: Agents; changeId: string }) {
  const found = useLoad((signal) => agents.rowsOf(changeId, { signal }), [changeId]);
  const [limit, setLimit] = useState(ROWS);
  return (
    <States of={found} empty={<p class="quiet">The rows of this change are no longer available.</p>}>
      {(rows) => (
        <>
          <ul class="agent-diff" aria-label="Changed rows">
            {rows.slice(0, limit).map((row, i) => (
              <Row key={i} row={row} />
            ))}
          </ul>
          {rows.length > limit && (
            <button type="button" class="agent-link" onClick={() => setLimit(limit + 10 * ROWS)}>
              {count(rows.length - limit)} more
            </button>
          )}
        </>
      )}
    </States>
  );
}
