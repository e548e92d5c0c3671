// `@kalamdb/react/agents`: a hook for the changes of a user's agents that are pending review.
import type { Client } from '@kalamdb/client';
import { createAgents, type Agents, type PendingOptions, type PendingSnapshot } from '@kalamdb/client/agents';
import { useEffect, useMemo, useRef, useSyncExternalStore } from 'react';
import { useKalamClient } from './context.js';

export interface PendingChangesOptions extends PendingOptions {
  /** The client to use instead of the one from `KalamProvider`. */
  client?: Client;
  /**
   * Refreshes immediately whenever this value changes. Pass the `rows` of a live query on a table that agents write to.
   */
  refreshOn?: unknown;
}

export interface PendingChanges extends PendingSnapshot {
  /** The agent methods. `pending` is refreshed immediately after their `keep`, `undo` and `undoAll`. */
  agents: Agents;
}

/**
 * Returns the pending changes of the user's agents, and the methods that keep or undo them:
 *
 *     const { pending, agents } = usePendingChanges({ refreshOn: notes.rows });
 *     return pending.map((seen) => (
 *       <p key={seen.tokenId}>
 *         {seen.changes} changes by {seen.tokenName}
 *         <button onClick={() => agents.keep(seen)}>Keep</button>
 *         <button onClick={() => agents.undoAll({ token: seen.tokenId })}>Undo</button>
 *       </p>
 *     ));
 */
export function usePendingChanges({ client: own, everyMs, refreshOn }: PendingChangesOptions = {}): PendingChanges {
  const client = useKalamClient(own);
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
