// One user's threads in the tables of threads.sql.
//
// Only the process that has begun a run writes its events, and it renews the run's lease with each write. Any reader
// ends a run whose lease has expired. That changes the run's status, so the function `append` rejects all later writes.
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, KalamError } from '@kalamdb/client';

export const RENEW_MS = 1000;
const LEASE_SECONDS = 4;
/** An expired lease must stay expired for this long, so that its process can renew it after an outage of the database. */
const GRACE_MS = 2500;
const POLL_MS = 500;
/** A longer time between two reads indicates an outage, during which the lease could not be renewed either. */
const STALL_MS = 1500;
/** A new run has no row until the previous run's lease has expired, so a stop waits this long for it. */
const BEGIN_MS = 10_000;
/** The interval between one user's statements, because all users share the rate limit of the client's account. */
const PACE_MS = 5;
const RETRY_MS = 250;
const OUTAGE_MS = 60_000;
const BATCHES_PER_READ = 200;
const UNDEFINED_OBJECT = '42704';

export interface Run {
  id: string;
  client_run: string;
  status: 'running' | 'ended' | 'interrupted';
}

/** A run's row, with one of its batches or with none. */
interface Progress extends Pick<Run, 'status'> {
  stopping: boolean;
  renewed_at: string;
  is_expired: boolean;
  events: string | null;
}

/** The new batches of a run, each as JSON, and its state at the same snapshot. */
export type Update = Omit<Progress, 'events'> & { batches: string[] };

const quote = (text: string) => `'${text.replaceAll("'", "''")}'`;
const hasState = (error: unknown, sqlstate: string) => error instanceof KalamError && error.sqlstate === sqlstate;
const isTransient = (error: unknown) => error instanceof KalamError && (error.retryable || (error.status ?? 0) >= 500);

export class ThreadStore {
  #nextStatementAt = 0;

  constructor(
    private readonly client: Client,
    private readonly user: string,
  ) {}

  #asUser = (statement: string) => `EXECUTE AS USER ${quote(this.user)} STRICT (${statement})`;

  /** Runs an idempotent statement, and repeats it during an outage. */
  async #retry<T>(statement: string, params: unknown[] = []): Promise<T[]> {
    const deadline = performance.now() + OUTAGE_MS;
    while (true) {
      const wait = Math.max(0, this.#nextStatementAt - performance.now());
      this.#nextStatementAt = performance.now() + wait + PACE_MS;
      await sleep(wait);
      try {
        return await this.client.sql<T>(statement, params);
      } catch (error) {
        if (!isTransient(error) || performance.now() > deadline) {
          throw error;
        }
      }
      await sleep(RETRY_MS);
    }
  }

  /** Returns the rows of a statement that runs as the user. A user without an account has no rows. */
  #rows<T>(statement: string, ...params: unknown[]): Promise<T[]> {
    return this.#retry<T>(this.#asUser(statement), params).catch((error) =>
      hasState(error, UNDEFINED_OBJECT) ? [] : Promise.reject(error),
    );
  }

  /** Returns the runs of a thread, oldest first. */
  runs(thread: string): Promise<Run[]> {
    return this.#rows('SELECT id, client_run, status FROM agui.runs WHERE thread = $1 ORDER BY position', thread);
  }

  /** Returns the keys that the runs of a thread have stored. */
  async keys(thread: string): Promise<Set<string>> {
    const rows = await this.#rows<{ keys: string[] }>('SELECT keys FROM agui.runs WHERE thread = $1', thread);
    return new Set(rows.flatMap(({ keys }) => keys));
  }

  async isRunning(thread: string): Promise<boolean> {
    const query = `SELECT id FROM agui.runs WHERE thread = $1 AND status = 'running'
      AND renewed_at > now() - $2 * interval '1 second'`;
    return (await this.#rows(query, thread, LEASE_SECONDS)).length > 0;
  }

  /** Requests a stop of the thread's active run. If `clientRun` is set, the run must have that id, and may still begin. */
  async requestStop(thread: string, clientRun?: string): Promise<boolean> {
    const deadline = performance.now() + (clientRun === undefined ? 0 : BEGIN_MS);
    while (true) {
      const run = (await this.runs(thread)).findLast(({ client_run }) => client_run === (clientRun ?? client_run));
      if (run) {
        // The statement names the run, so that a retry cannot stop the next one.
        const statement = "UPDATE agui.runs SET stopping = true WHERE id = $1 AND status = 'running' RETURNING id";
        return (await this.#rows(statement, run.id)).length > 0;
      }
      if (performance.now() >= deadline) {
        return false;
      }
      await sleep(POLL_MS);
    }
  }

  /**
   * Begins the run `id`, and creates the user's account if necessary. Returns the id of the thread for the agent, or
   * undefined if another run of the thread is in progress.
   */
  async begin(id: string, thread: string, clientRun: string, title: string): Promise<string | undefined> {
    const previous = (await this.runs(thread)).find(({ status }) => status === 'running');
    if (previous && (await this.#continues(previous.id))) {
      return undefined;
    }

    const insert = () =>
      this.#retry<{ thread: string }>(this.#asUser('SELECT agui.begin($1, $2, $3, $4) AS thread'), [
        id,
        thread,
        clientRun,
        title,
      ]);
    try {
      const [row] = await insert().catch(async (error) => {
        if (!hasState(error, UNDEFINED_OBJECT)) {
          throw error;
        }
        await this.#retry(`CREATE USER IF NOT EXISTS ${quote(this.user)}`);
        return await insert();
      });
      return row.thread;
    } catch (error) {
      if (error instanceof KalamError && error.constraint === 'one_run_at_a_time') {
        return undefined;
      }
      throw error;
    }
  }

  /** Waits until a run ends or proves that it continues. A run that is stopping, or whose process has died, ends soon. */
  async #continues(run: string): Promise<boolean> {
    let first: string | undefined;
    for await (const { status, stopping, renewed_at } of this.follow(run, new AbortController().signal)) {
      first ??= renewed_at;
      if (status === 'running' && !stopping && renewed_at !== first) {
        return true;
      }
    }
    return false;
  }

  /**
   * Stores the batch at `position`, or only renews the lease if `events` is null. Returns true if the user has requested
   * a stop. Rejects if the run was interrupted or deleted.
   */
  async append(
    run: string,
    position: number,
    events: string | null,
    keys: string[],
    isLast: boolean,
  ): Promise<boolean> {
    const statement = this.#asUser('SELECT agui.append($1, $2, $3, $4::text::jsonb, $5) AS must_stop');
    const [row] = await this.#retry<{ must_stop: boolean }>(statement, [
      run,
      position,
      events,
      JSON.stringify(keys),
      isLast,
    ]);
    return row.must_stop;
  }

  /** Yields the stored batches of a run, and then the new ones, until the run ends or is deleted, or `signal` aborts. */
  async *follow(run: string, signal: AbortSignal): AsyncGenerator<Update> {
    let position = 0;
    let expiredSince = Infinity;
    let readAt = performance.now();
    let changes: ReturnType<ThreadStore['watchRun']> | undefined;
    try {
      while (!signal.aborted) {
        const update = await this.#read(run, position);
        if (!update) {
          return;
        }
        position += update.batches.length;
        yield update;
        if (update.batches.length === BATCHES_PER_READ) {
          continue;
        }
        if (update.status !== 'running') {
          return;
        }

        const now = performance.now();
        const hasStalled = now - readAt > STALL_MS;
        readAt = now;
        expiredSince = update.is_expired && !hasStalled ? Math.min(expiredSince, now) : Infinity;
        if (now - expiredSince > GRACE_MS) {
          await this.#interrupt(run, update.renewed_at);
        }
        changes ??= this.watchRun(run);
        await changes.next();
      }
    } finally {
      changes?.stop();
    }
  }

  async #read(run: string, position: number): Promise<Update | undefined> {
    const query = `SELECT r.status, r.stopping, r.renewed_at::text AS renewed_at,
        r.renewed_at < now() - $3 * interval '1 second' AS is_expired, b.events
      FROM agui.runs r LEFT JOIN agui.batches b ON b.run = r.id AND b.position >= $2 AND b.position < $2 + $4
      WHERE r.id = $1 ORDER BY b.position`;
    const rows = await this.#rows<Progress>(query, run, position, LEASE_SECONDS, BATCHES_PER_READ);
    return rows.length > 0 ? { ...rows[0], batches: rows.flatMap(({ events }) => events ?? []) } : undefined;
  }

  /** Ends a run, unless its lease was renewed after all. */
  #interrupt(run: string, renewedAt: string): Promise<unknown> {
    const statement = `UPDATE agui.runs SET status = 'interrupted'
      WHERE id = $1 AND status = 'running' AND renewed_at::text = $2`;
    return this.#rows(statement, run, renewedAt);
  }

  /** `next` resolves if the run has changed since its last call, and otherwise after a time. The timer checks the lease. */
  private watchRun(run: string) {
    let changed = new AbortController();
    const watch = this.client.watch(this.#asUser('SELECT batches, status FROM agui.runs WHERE id = $1'), [run]);
    const stop = watch.subscribe(() => changed.abort());
    async function next() {
      await sleep(POLL_MS, undefined, { signal: changed.signal }).catch(() => {});
      changed = new AbortController();
    }
    return { next, stop };
  }
}
