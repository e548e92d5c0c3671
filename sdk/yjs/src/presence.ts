// Shares Yjs awareness states through a STREAM table, with one row for each open editor. The table's policies decide
// which users see a cursor, and its time to live removes the cursor of a client that has disappeared.
//
// The column `document` has the row's key, for the policies. Documents in different tables or columns can share a key,
// so `state` starts with `table/column` and a NUL byte.
import { core, quoteTable, tablePath, type Client, type KalamError } from '@kalamdb/client';
import { applyAwarenessUpdate, encodeAwarenessUpdate, removeAwarenessStates, Awareness } from 'y-protocols/awareness';
import type { Doc } from 'yjs';
import type { DocumentTarget } from './stream.js';

const HEARTBEAT_MS = 4000;
const THROTTLE_MS = 100;

interface Cursor {
  client: string;
  state: Uint8Array | null;
}

const latest = new WeakMap<Doc, Awareness>();

/** Creates an awareness that continues the document's previous clock, because other editors ignore older states. */
export function createAwareness(doc: Doc): Awareness {
  const awareness = new Awareness(doc);
  awareness.meta.get(doc.clientID)!.clock = (latest.get(doc)?.meta.get(doc.clientID)?.clock ?? 0) + 1;
  latest.set(doc, awareness);
  return awareness;
}

/** Starts sharing the states of a document, and returns a function that removes the local state and stops. */
export function sharePresence(
  client: Client,
  table: string,
  target: DocumentTarget,
  awareness: Awareness,
  onError: (error: KalamError) => void,
): () => void {
  const { request, tokens, namespace } = client[core];
  const key = String(target.key);
  const prefix = new TextEncoder().encode(`${tablePath(target.table, namespace)}/${target.column}\0`.toLowerCase());
  const user = tokens.me;
  const name = quoteTable(table);
  let timer: ReturnType<typeof setTimeout> | undefined;
  let known = new Set<Cursor>();

  // The request bypasses the offline queue, because an old cursor is useless.
  function publish(): void {
    clearTimeout(timer);
    timer = undefined;
    if (tokens.me !== user) {
      return;
    }
    const state = { type: 'Buffer', data: [...prefix, ...encodeAwarenessUpdate(awareness, [awareness.clientID])] };
    const keepalive = awareness.getLocalState() === null;
    request(
      '/v1/api/sql',
      {
        sql: `INSERT INTO ${name} (document, client, state) VALUES ($1, $2, $3)`,
        params: [key, awareness.clientID, state],
        namespace_id: namespace,
      },
      { fetch: (url, init) => fetch(url, { ...init, keepalive }) },
    ).catch((error: KalamError) => error.retryable || onError(error));
  }

  function onUpdate(_changes: unknown, origin: unknown): void {
    if (origin === 'local') {
      timer ??= setTimeout(publish, THROTTLE_MS);
    }
  }

  function receive(all: readonly Cursor[]): void {
    const rows = all.filter(({ state }) => prefix.every((byte, i) => state?.[i] === byte));
    for (const row of rows.filter((one) => !known.has(one))) {
      try {
        applyAwarenessUpdate(awareness, row.state!.slice(prefix.length), table);
      } catch {
        // A malformed state of one client must not hide the others.
      }
    }
    const present = new Set([awareness.clientID, ...rows.map((row) => Number(row.client))]);
    const gone = [...known].map((row) => Number(row.client)).filter((id) => !present.has(id));
    removeAwarenessStates(awareness, gone, table);
    known = new Set(rows);
  }

  function leave(event?: PageTransitionEvent): void {
    if (!event?.persisted) {
      // a page in the back-forward cache may return
      awareness.setLocalState(null);
      publish();
    }
  }

  const unsubscribe = client
    .watch<Cursor>(`SELECT * FROM ${name} WHERE document = $1`, [key])
    .subscribe(({ rows, error }) => (error ? onError(error) : receive(rows)));
  const renew = () => awareness.setLocalState(awareness.getLocalState());
  const heartbeat = setInterval(renew, HEARTBEAT_MS);
  awareness.on('update', onUpdate);
  globalThis.addEventListener?.('pagehide', leave);
  renew();

  return () => {
    clearInterval(heartbeat);
    awareness.off('update', onUpdate);
    globalThis.removeEventListener?.('pagehide', leave);
    unsubscribe();
    receive([]);
    leave();
  };
}
