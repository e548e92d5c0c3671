// Hooks for writes, which track the writes in progress and the last error.
import { quoteTable, type Client, type Watch } from '@kalamdb/client';
import { useMemo, useReducer, type Dispatch } from 'react';
import { useKalamClient } from './context.js';
import { tableName, toColumns, type DrizzleTable } from './drizzle.js';

export type RowKey = string | number;

export interface MutationState {
  inserting: boolean;
  updating: Set<RowKey>;
  deleting: Set<RowKey>;
  /** The error of the last failed write. It is cleared when the next write starts. */
  error?: Error;
}

export type MutationAction =
  | { type: 'insert:start' | 'insert:finish' }
  | { type: 'update:start' | 'update:finish' | 'delete:start' | 'delete:finish'; rowKey: RowKey }
  | { type: 'error'; error?: Error };

type Columns = Record<string, unknown>;

/** Write methods. A table is either a name or a Drizzle table. */
export interface MutationActions {
  insert(table: string, row: Columns): Promise<void>;
  insert<T extends DrizzleTable>(table: T): { values(row: T['$inferInsert']): Promise<void> };
  update(table: string, key: RowKey, changes: Columns): Promise<void>;
  update<T extends DrizzleTable>(table: T, key: RowKey): { set(changes: Partial<T['$inferInsert']>): Promise<void> };
  remove(table: string | DrizzleTable, key: RowKey): Promise<void>;
  clearError(): void;
}

interface Running extends MutationState {
  readonly writes: readonly { kind: string; rowKey?: RowKey }[];
}

const none: Running = { writes: [], inserting: false, updating: new Set(), deleting: new Set() };

function reduce(state: Running, action: MutationAction): Running {
  if (action.type === 'error') {
    return { ...state, error: action.error };
  }
  const [kind, step] = action.type.split(':') as [string, string];
  const { rowKey } = action as { rowKey?: RowKey };
  const at = state.writes.findIndex((write) => write.kind === kind && write.rowKey === rowKey);
  const writes = step === 'start' ? [...state.writes, { kind, rowKey }] : state.writes.filter((_, i) => i !== at);
  const keysOf = (of: string) => new Set(writes.filter((write) => write.kind === of).map((write) => write.rowKey!));
  return {
    writes,
    inserting: keysOf('insert').size > 0,
    updating: keysOf('update'),
    deleting: keysOf('delete'),
    error: step === 'start' ? undefined : state.error,
  };
}

export function useMutationState(): [MutationState, Dispatch<MutationAction>] {
  return useReducer(reduce, none);
}

/**
 * Returns write methods and their state. A write to the table of one of the `watches` is shown there optimistically.
 */
export function useMutationActions(
  explicit?: Client,
  watches?: readonly Watch<Columns>[],
): MutationState & MutationActions {
  const client = useKalamClient(explicit);
  const [state, dispatch] = useMutationState();

  const actions = useMemo(() => {
    async function run(kind: string, rowKey: RowKey, write: () => Promise<unknown>): Promise<void> {
      dispatch({ type: `${kind}:start`, rowKey } as MutationAction);
      try {
        await write();
      } catch (error) {
        dispatch({ type: 'error', error: error as Error });
        throw error;
      } finally {
        dispatch({ type: `${kind}:finish`, rowKey } as MutationAction);
      }
    }
    const watchOf = (table: string) =>
      watches?.find((watch) => watch.table && quoteTable(watch.table) === quoteTable(table));
    return {
      insert(table: string | DrizzleTable, row?: Columns) {
        const name = tableName(table);
        const values = (fields: Columns) =>
          run('insert', '', () => {
            const columns = toColumns(table, fields);
            return watchOf(name)?.insert(columns) ?? client.insert(name, columns);
          });
        return row ? values(row) : { values };
      },
      update(table: string | DrizzleTable, key: RowKey, changes?: Columns) {
        const name = tableName(table);
        const set = (fields: Columns) =>
          run('update', key, () => {
            const columns = toColumns(table, fields);
            return watchOf(name)?.update(key, columns) ?? client.update(name, key, columns);
          });
        return changes ? set(changes) : { set };
      },
      remove(table: string | DrizzleTable, key: RowKey) {
        const name = tableName(table);
        return run('delete', key, () => watchOf(name)?.remove(key) ?? client.delete(name, key));
      },
      clearError: () => dispatch({ type: 'error' }),
    } as MutationActions;
  }, [client, watches]);

  return useMemo(() => ({ ...state, ...actions }), [state, actions]);
}
