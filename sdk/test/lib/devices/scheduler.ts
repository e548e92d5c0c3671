// The virtual time of the device simulator, and its trace.
//
// Everything that happens in a simulation is a task of one queue. The next task starts only when the previous one has
// finished its real I/O and all microtasks have run, so the speed of the machine does not affect the schedule.
import { setImmediate } from 'node:timers/promises';
import type { Random } from '../../../../tests/it/lib/random.js';

/** A tab, as the scheduler sees it. Its tasks wait while it is suspended, and are dropped after it has been killed. */
export interface Owner {
  readonly name: string;
  readonly state: 'running' | 'suspended' | 'killed';
}

export interface Task {
  at: number;
  run(): unknown;
  owner?: Owner;
  isCanceled?: boolean;
}

/** A violated property. `property` is the same for all seeds that violate it. */
export class Violation extends Error {
  constructor(
    readonly property: string,
    detail: string,
  ) {
    super(`${property}: ${detail}`);
  }
}

const MAX_TASKS = 500_000;

export class Scheduler {
  /** The milliseconds since the start, without the time for which the device has slept. */
  now = 0;
  /** The milliseconds for which the device has slept. Timers stand still during a sleep. */
  sleptMs = 0;
  readonly trace: string[] = [];
  private readonly tasks: Task[] = [];
  private parked: Task[] = [];
  private nTasks = 0;
  private violation?: Violation;

  /** `startedAt` is the server's time at the start, in milliseconds since 1970. */
  constructor(
    readonly random: Random,
    private readonly startedAt: number,
  ) {}

  /** The correct time in milliseconds since 1970, which the server's clock follows. */
  get trueTime(): number {
    return this.startedAt + this.sleptMs + this.now;
  }

  log(subject: string, text: string): void {
    this.trace.push(`${(this.now / 1000).toFixed(3).padStart(8)} ${subject.padEnd(8)} ${text}`);
  }

  /** Ends the simulation after the current task. Only the first violation is reported. */
  fail(property: string, detail: string): void {
    this.violation ??= new Violation(property, detail);
  }

  /** Schedules a task. Tasks of the same time run in order. If `run` returns a promise, time stops until it settles. */
  after(ms: number, run: () => unknown, owner?: Owner): Task {
    const task = { at: this.now + ms, run, owner };
    this.tasks.splice(this.tasks.findLastIndex(({ at }) => at <= task.at) + 1, 0, task);
    return task;
  }

  /** Runs real I/O for a tab, and settles in a task of that tab. */
  io<T>(owner: Owner, work: () => Promise<T>): Promise<T> {
    return new Promise((done, fail) =>
      this.after(0, () =>
        work().then(
          (result) => this.after(0, () => done(result), owner),
          (error) => this.after(0, () => fail(error), owner),
        ),
      ),
    );
  }

  /** Schedules the tasks that became due while `owner` was suspended. */
  unpark(owner: Owner): void {
    const due = this.parked.filter((task) => task.owner === owner);
    this.parked = this.parked.filter((task) => task.owner !== owner);
    due.forEach((task) => (task.at = this.now));
    this.tasks.unshift(...due);
  }

  /** Runs the tasks of the next `ms` milliseconds. Throws the first `Violation`. */
  async advance(ms: number): Promise<void> {
    const end = this.now + ms;
    await setImmediate();
    while (!this.violation && this.tasks.length > 0 && this.tasks[0].at <= end) {
      const task = this.tasks.shift()!;
      this.now = task.at;
      if (task.isCanceled || task.owner?.state === 'killed') {
        continue;
      }
      if (task.owner?.state === 'suspended') {
        this.parked.push(task);
        continue;
      }
      if (++this.nTasks > MAX_TASKS) {
        this.fail('busy loop', `more than ${MAX_TASKS} tasks have run`);
      }
      await this.runTask(task);
      await setImmediate();
    }
    if (this.violation) {
      throw this.violation;
    }
    this.now = end;
  }

  private async runTask({ run, owner }: Task): Promise<void> {
    if (!owner) {
      await run();
      return;
    }
    try {
      run(); // A promise of the SDK may wait for later tasks, so it is not awaited.
    } catch (error) {
      this.fail('uncaught exception', `${owner.name}: ${(error as Error).stack}`);
    }
  }
}

type Listener = (event: object) => void;

/** An EventTarget that also calls its `on...` handlers, and lets their exceptions reach the scheduler. */
export class Emitter {
  private readonly listeners = new Map<string, Set<Listener>>();

  addEventListener = (type: string, listener: Listener): void => {
    this.listeners.set(type, (this.listeners.get(type) ?? new Set()).add(listener));
  };

  removeEventListener = (type: string, listener: Listener): void => {
    this.listeners.get(type)?.delete(listener);
  };

  fire(type: string, fields: object = {}): void {
    const event = { type, target: this, ...fields };
    (Reflect.get(this, `on${type}`) as Listener | undefined)?.(event);
    [...(this.listeners.get(type) ?? [])].forEach((listener) => listener(event));
  }
}
