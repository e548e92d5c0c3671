// The Web Locks API of the simulated browser. A suspended tab retains its locks, and a killed one loses them.
import type { Owner, Scheduler } from './scheduler.js';

type Callback = (lock: object | null) => unknown;

interface LockRequest {
  tab: Owner;
  name: string;
  mode: LockMode;
  isHeld: boolean;
  grant(): void;
  reject(error: unknown): void;
}

export class Locks {
  /** The held locks and the waiting requests, in the order in which they are granted. */
  private requests: LockRequest[] = [];

  constructor(private readonly scheduler: Scheduler) {}

  /** Returns `navigator.locks` of a tab. */
  manager(tab: Owner): object {
    const list = (isHeld: boolean) =>
      this.requests
        .filter((request) => request.isHeld === isHeld)
        .map((request) => ({ name: request.name, mode: request.mode, clientId: request.tab.name }));
    return {
      request: (name: string, ...rest: [Callback] | [LockOptions, Callback]) =>
        rest.length === 1 ? this.request(tab, name, {}, rest[0]) : this.request(tab, name, ...rest),
      query: () => this.scheduler.io(tab, async () => ({ held: list(true), pending: list(false) })),
    };
  }

  /** Releases the locks and the requests of a killed tab. */
  release(tab: Owner): void {
    this.remove((request) => request.tab === tab);
  }

  private request(tab: Owner, name: string, options: LockOptions, callback: Callback): Promise<unknown> {
    const { mode = 'exclusive', signal, steal, ifAvailable } = options;
    const inTab = (run: () => void) => this.scheduler.after(1, run, tab);
    return new Promise((done, fail) => {
      if ((signal && (steal || ifAvailable)) || (steal && ifAvailable)) {
        throw new DOMException('The options cannot be used together', 'NotSupportedError');
      }
      signal?.throwIfAborted();
      const release = () => this.remove((other) => other === request);
      const abort = () => {
        release();
        fail(signal!.reason);
      };
      const call = async (lock: object | null) => {
        signal?.removeEventListener('abort', abort);
        return signal?.aborted ? undefined : callback(lock);
      };
      const request: LockRequest = {
        tab,
        name,
        mode,
        isHeld: false,
        grant: () => inTab(() => call({ name, mode }).finally(release).then(done, fail)),
        reject: (error) => inTab(() => fail(error)),
      };
      signal?.addEventListener('abort', abort);

      if (steal) {
        this.scheduler.log(tab.name, 'steals a lock');
        const holders = this.requests.filter((other) => other.name === name && other.isHeld);
        holders.forEach((holder) => holder.reject(new DOMException('The lock was stolen', 'AbortError')));
        this.requests.unshift(request);
        this.remove((other) => holders.includes(other));
      } else if (ifAvailable && conflicts(request, this.requests)) {
        inTab(() => call(null).then(done, fail));
      } else {
        this.requests.push(request);
        this.grant();
      }
    });
  }

  private remove(matches: (request: LockRequest) => boolean): void {
    this.requests = this.requests.filter((request) => !matches(request));
    this.grant();
  }

  private grant(): void {
    this.requests.forEach((request, i) => {
      if (!request.isHeld && !conflicts(request, this.requests.slice(0, i))) {
        request.isHeld = true;
        request.grant();
      }
    });
  }
}

const conflicts = ({ name, mode }: LockRequest, earlier: LockRequest[]) =>
  earlier.some((other) => other.name === name && (mode === 'exclusive' || other.mode === 'exclusive'));
