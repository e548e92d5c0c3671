// `@kalamdb/react/agents`: the changes of a user's agents that wait for a look.
import type { Client } from '@kalamdb/client';
import { createAgents, type Agents, type PendingOptions, type PendingSnapshot } from '@kalamdb/client/agents';
import { useEffect, useMemo, useRef, useSyncExternalStore } from 'react';
import { useKalamClient } from './context.js';

export interface PendingChangesOptions extends PendingOptions {
  /** In place of the provider's. */
  client?: Client;
  /** Asks at once whenever this is another value: give it the `rows` of a live query that agents write to. */
  refreshOn?: unknown;
}

export interface PendingChanges extends PendingSnapshot {
  /** `pending` follows its `keep`, `undo` and `undoAll` at once. */
  agents: Agents;
}

/**
 *     const { pending, agents } = usePendingChanges({ refreshOn: notes.rows });
 *     return pending.map((seen) => (
 *       <p key={seen.tokenId}>
 *         {seen.changes} changes by {seen.tokenName}
 *         <button onClick={() => agents.keep(seen)}>Keep</button>
 *         <button onClick={() => agents.undoAll({ token: seen.tokenId })}>Undo</button>
 *       </p>
 *     ));
 */
export function usePendingChanges({ client: given, everyMs, refreshOn }: PendingChangesOptions = {}): PendingChanges {
  const client = useKalamClient(given);
  const agents = useMemo(() => createAgents(client), [client]);
  const watch = useMemo(() => agents.watchPending({ everyMs }), [agents, everyMs]);
  const snapshot = useSyncExternalStore(watch.subscribe, watch.getSnapshot, watch.getSnapshot);
  const seen = useRef(refreshOn);
  useEffect(() => {
    if (seen.current !== refreshOn) {
      seen.current = refreshOn;
      watch.refresh();
    }
  }, [watch, refreshOn]);
  return useMemo(() => ({ ...snapshot, agents }), [snapshot, agents]);
}
