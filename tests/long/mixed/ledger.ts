// Collects the errors that the clients of the mixed load receive, and decides which of them are defects.
//
// A retryable error is acceptable, unless it reports a timeout or an internal error. A permanent one needs a cause: an
// action of the load, such as a KILL or an erasure, that concerned the same subject while the request was in progress.
import type { SqlError } from '../../it/lib/http.js';

/** An action that makes the requests of other clients fail. */
export type Cause =
  'killed query' | 'killed transaction' | 'killed live query' | 'changed claims' | 'erased user' | 'deleted message';

export interface Failure {
  /** A SQLSTATE, or else the code of a subscription's error or of a closed socket. */
  code: string;
  message: string;
  isRetryable: boolean;
}

/** The permanent errors that a request may have. Each entry has their codes, their cause and its subject. */
export type Excuses = [code: RegExp, cause: Cause, subject: string][];

interface Period {
  from: number;
  to: number;
}

export class Ledger {
  /** The violations that have been found so far. */
  readonly problems: string[] = [];
  private readonly counts = new Map<string, number>();
  private readonly periods = new Map<string, Period[]>();

  /** Runs an action that ends the requests of `subject` that are in progress meanwhile. */
  async during<T>(cause: Cause, subject: string, action: () => Promise<T>): Promise<T> {
    const period = this.begin(cause, subject);
    try {
      return await action();
    } finally {
      period.to = performance.now();
    }
  }

  /** Records the start of an action whose effect is permanent, such as a deletion. */
  begin(cause: Cause, subject: string): Period {
    const [key, period] = [`${cause} ${subject}`, { from: performance.now(), to: Infinity }];
    this.periods.set(key, [...(this.periods.get(key) ?? []), period]);
    return period;
  }

  /** Records the error of an operator's statement, which nothing excuses. */
  operatorFailed(what: string, { sqlstate, message, retryable }: SqlError): void {
    this.failed(what, 0, { code: sqlstate, message, isRetryable: retryable === true || sqlstate === '40003' });
  }

  /** Records the failure of a request that began at `began`, a time of performance.now(). */
  failed(what: string, began: number, { code, message, isRetryable }: Failure, excuses: Excuses = []): void {
    const excuse = excuses.find(
      ([codes, cause, subject]) =>
        codes.test(code) && this.periods.get(`${cause} ${subject}`)?.some(({ to }) => to >= began),
    );
    const verdict = isRetryable ? 'retryable' : excuse?.[1];
    const isTimeout = isRetryable && code === '57014';
    if (verdict === undefined || isTimeout || /^XX|^INTERNAL/.test(code)) {
      this.problems.push(`${what}: ${code} ${message}`);
    }
    this.count(`${what}: ${code} ${message.replace(/[\da-f-]{8,}|\d+/g, 'N').slice(0, 120)} (${verdict})`);
  }

  count(event: string): void {
    this.counts.set(event, this.countOf(event) + 1);
  }

  countOf(event: string): number {
    return this.counts.get(event) ?? 0;
  }

  /** Returns one line for each kind of event, with its count. */
  summary(): string {
    const lines = [...this.counts.keys()]
      .sort()
      .map((event) => `${String(this.counts.get(event)).padStart(7)} ${event}`);
    return lines.join('\n');
  }
}
