// Lists the holders of the locks that statements are waiting for, and lets an administrator end them.
import { useState } from 'preact/hooks';
import { href } from '../../app/route.js';
import { quoteText } from '../../data/catalog.js';
import { count, duration } from '../../data/format.js';
import { useSql } from '../../data/load.js';
import { userName } from '../../data/users.js';
import { Button } from '../../parts/controls.js';
import { StepForm, type Step } from '../../parts/StepForm.js';
import { Table } from '../../parts/Table.js';

/** A transaction, a request outside a transaction, or a connection with an advisory lock. */
interface Holder {
  transaction_id: string | null;
  query_id: string | null;
  user_id: string | null;
  pid: string | null;
  node_id: string;
  /** Null while the holder runs a statement. */
  idle_ms: string | null;
  lock_types: string;
  /** Number of waiting statements. */
  waiters: string;
  /** The account of one of them. */
  waiting_user: string | null;
  waited_ms: string;
}

/** Short waits are normal, and are omitted. */
const HOLDERS = `SELECT blocking_transaction_id AS transaction_id, blocking_query_id AS query_id,
    blocking_user AS user_id, blocking_pid AS pid, node_id, max(blocking_idle_ms) AS idle_ms,
    string_agg(DISTINCT lock_type, ', ') AS lock_types, count(*) AS waiters, min(waiting_user) AS waiting_user,
    max(waited_ms) AS waited_ms
  FROM system.lock_waits WHERE waited_ms > 500 GROUP BY 1, 2, 3, 4, 5 ORDER BY max(waited_ms) DESC LIMIT 10`;

function describe({ transaction_id: transaction, query_id: query, pid }: Holder): string {
  const parts = [transaction && `transaction ${transaction}`, query && `request ${query}`, pid && `connection ${pid}`];
  return parts.filter(Boolean).join(', ');
}

/** The state of a connection with an advisory lock is unknown. */
function stateOf({ idle_ms: ms, transaction_id: transaction, query_id: query }: Holder): string | null {
  return ms ? `idle for ${duration(Number(ms))}` : (transaction ?? query) && 'active';
}

function waitersOf({ waiters, waiting_user: user }: Holder): string {
  if (user === null) {
    return count(Number(waiters));
  }
  return waiters === '1' ? userName(user) : `${userName(user)} and ${count(Number(waiters) - 1)} more`;
}

function end({ transaction_id: transaction, query_id: query, pid }: Holder): Step {
  if (transaction === null && query === null) {
    return {
      title: 'End connection',
      danger: true,
      about: 'The PostgreSQL connection is closed, which releases its advisory locks and rolls back its transaction.',
      sql: () => `SELECT pg_terminate_backend(${pid})`,
    };
  }
  if (transaction === null) {
    return {
      title: 'Kill statement',
      danger: true,
      about: 'The statement fails with a cancellation error, which releases its locks.',
      sql: () => `KILL QUERY ${quoteText(query!)}`,
    };
  }
  return {
    title: 'Kill transaction',
    danger: true,
    about:
      'The transaction is rolled back, which releases its locks. If it is running a statement, that finishes first.',
    sql: () => `KILL TRANSACTION ${quoteText(transaction)}`,
  };
}

export function Locks() {
  const { value: holders = [], error } = useSql<Holder>(HOLDERS, [], { live: true });
  const [step, setStep] = useState<Step>();
  return (
    <>
      {error && error.code !== 'NETWORK' && <p class="bad">Cannot list the locks: {error.message}</p>}
      {holders.length > 0 && (
        <section>
          <h2>Blocking locks</h2>
          <Table
            label="Blocking locks"
            rows={holders}
            keyOf={(one) => `${one.node_id} ${describe(one)}`}
            columns={[
              { title: 'Holder', show: ({ user_id: id }) => id && <a href={href('users', id)}>{userName(id)}</a> },
              {
                title: 'Transaction or request',
                wide: true,
                spare: true,
                show: (one) => (
                  <span class="quiet" title={describe(one)}>
                    {describe(one)}
                  </span>
                ),
              },
              { title: 'State', spare: true, show: stateOf },
              { title: 'Lock', spare: true, show: (one) => one.lock_types },
              { title: 'Blocks', show: waitersOf },
              { title: 'Longest wait', number: true, show: (one) => duration(Number(one.waited_ms)) },
              {
                title: '',
                show: (one) =>
                  (one.transaction_id ?? one.query_id ?? one.pid) && (
                    <Button bare icon="close" onClick={() => setStep(end(one))}>
                      Kill holder
                    </Button>
                  ),
              },
            ]}
          />
        </section>
      )}
      {step && <StepForm step={step} close={() => setStep(undefined)} />}
    </>
  );
}
