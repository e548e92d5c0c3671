// The writes that the server has not committed: those that wait for a connection, and those that it has rejected.
import type { KalamError } from '@kalamdb/client';
import type { QueuedWrite, RefusedWrite } from '@kalamdb/client/offline';
import { useSyncExternalStore } from 'react';
import { queue } from './client';
import { Alert } from './ui';

interface Values {
  id?: string;
  conversation?: string;
  edit_of?: string;
  parts?: { text: string }[];
  name?: string;
  body?: string;
}

export const useWaitingWrites = () => useSyncExternalStore(queue.subscribe, () => queue.waiting);

/** Returns the columns of an inserted prompt, note or memory. Any other write has none. */
export const valuesOf = ({ row }: QueuedWrite): Values => row?.values ?? {};

/** Returns the text that represents a write on the page. */
export function textOf(write: QueuedWrite): string {
  const { parts, name, body } = valuesOf(write);
  return parts ? parts[0].text || 'An image' : (name ?? body ?? 'Not saved');
}

/** All errors of a quota have the same text on the page. */
const reasonOf = (error: Error) => ((error as KalamError).code === 'QUOTA_EXCEEDED' ? 'quota' : error.message);

interface Props {
  writes: readonly RefusedWrite[];
  /** The error of the user's latest action. */
  error?: Error;
  retry?(write: RefusedWrite): Promise<void>;
}

/** Lists rejected writes until the user decides, and shows each reason once. A rejection can come long after a write. */
export function Refused({ writes, error, retry = queue.retry }: Props) {
  const errors = [...writes.map((write) => write.error), ...(error ? [error] : [])];
  const reasons = new Map(errors.map((one) => [reasonOf(one), one]));
  return (
    <>
      {[...reasons].map(([reason, newest]) => (
        <Alert key={reason} error={newest} />
      ))}
      {writes.length > 0 && (
        <div className="refused">
          {writes.map((write) => (
            <div className="actions" key={write.key}>
              <blockquote>{textOf(write)}</blockquote>
              <button onClick={() => retry(write).catch(console.warn)}>Retry</button>
              <button onClick={() => queue.discard(write)}>Discard</button>
            </div>
          ))}
        </div>
      )}
    </>
  );
}
