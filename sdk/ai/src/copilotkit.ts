// `@kalamdb/ai/copilotkit`: stores the threads of any AG-UI agent, as a runner for CopilotKit (docs/guides/copilotkit.md).
//
// A run is recorded by the process that has started it, and does not depend on its request. Every request reads the
// stored events, even the one that started the run, so a page never shows an event that a failure could lose.
import type { BaseEvent, RunAgentInput } from '@ag-ui/client';
import {
  AgentRunner,
  type AgentRunnerConnectRequest,
  type AgentRunnerIsRunningRequest,
  type AgentRunnerRunRequest,
  type AgentRunnerStopRequest,
  createRunEventFinalizer,
  ThreadAlreadyRunningError,
} from '@copilotkit/runtime/v2';
import type { Client } from '@kalamdb/client';
import { Observable } from 'rxjs';
import { Recorder } from './threads/recorder.js';
import { type Run, ThreadStore } from './threads/store.js';

export interface KalamRunnerOptions {
  /** The size of a run's events as JSON, beyond which the run ends with an error. The default is 4000000. */
  maxRunBytes?: number;
}

export class KalamRunner extends AgentRunner {
  readonly #client: Client;
  readonly #maxRunBytes: number;

  /**
   * The client's account needs the role `service`, and CREATEROLE unless all users have accounts. The runtime's
   * `identifyUser` must return the name of the caller's account.
   */
  constructor(client: Client, { maxRunBytes = 4_000_000 }: KalamRunnerOptions = {}) {
    super();
    this.#client = client;
    this.#maxRunBytes = maxRunBytes;
  }

  /** Each user has separate threads, so no id belongs to another user. */
  override isThreadAccessible(): boolean {
    return true;
  }

  run({ threadId, ownerId, agent, input }: AgentRunnerRunRequest): Observable<BaseEvent> {
    const store = this.#storeOf(ownerId);
    const run: Run = { id: crypto.randomUUID(), client_run: input.runId, status: 'running' };
    // The run starts now, and only once, however often the result is subscribed to.
    const begun = store.begin(run.id, threadId, input.runId, titleOf(input)).then((agentThread) => {
      if (agentThread === undefined) {
        throw new ThreadAlreadyRunningError();
      }
      const recorder = new Recorder(store, run.id, { ...input, threadId }, this.#maxRunBytes);
      // After a failed write, the lease expires, and the readers end the run.
      recorder.record(agent, agentThread).catch((error) => console.error(`could not record run ${run.id}: ${error}`));
    });
    begun.catch(() => {}); // A subscriber receives this error.

    return observe(async function* (signal) {
      await begun;
      yield* eventsOf(store, threadId, run, signal);
    });
  }

  connect({ threadId, ownerId }: AgentRunnerConnectRequest): Observable<BaseEvent> {
    const store = this.#storeOf(ownerId);
    return observe(async function* (signal) {
      // A call of a tool in the page ends a run, and its result starts the next one, so the list can grow meanwhile.
      const sent = new Set<string>();
      for (let runs = await store.runs(threadId); runs.length > 0 && !signal.aborted; ) {
        for (const run of runs) {
          sent.add(run.id);
          yield* eventsOf(store, threadId, run, signal);
        }
        runs = (await store.runs(threadId)).filter(({ id }) => !sent.has(id));
      }
    });
  }

  async isRunning({ threadId, ownerId }: AgentRunnerIsRunningRequest): Promise<boolean> {
    return await this.#storeOf(ownerId).isRunning(threadId);
  }

  async stop({ threadId, ownerId, runId }: AgentRunnerStopRequest): Promise<boolean> {
    return await this.#storeOf(ownerId).requestStop(threadId, runId);
  }

  #storeOf(user: string | undefined): ThreadStore {
    if (!user) {
      throw new Error(
        "the request has no user, and a thread's id is never enough: pass identifyUser to CopilotRuntime",
      );
    }
    return new ThreadStore(this.#client, user);
  }
}

/** Returns the beginning of the user's first message, without the characters that a text column cannot store. */
function titleOf({ messages }: RunAgentInput): string {
  const content = messages.find(({ role }) => role === 'user')?.content ?? '';
  const text = Array.isArray(content) ? content.find((part) => part.type === 'text')?.text : content;
  return typeof text === 'string' ? text.slice(0, 200).replace(/[\p{Cc}\p{Cs}]/gu, ' ') : '';
}

/** Yields the events of a run until it ends. They form a valid run, even if its process has died at any point. */
async function* eventsOf(store: ThreadStore, threadId: string, run: Run, signal: AbortSignal) {
  const finalizer = createRunEventFinalizer();
  const started = { type: 'RUN_STARTED', threadId, runId: run.client_run } as BaseEvent;
  let hasStarted = false;
  for await (const { batches } of store.follow(run.id, signal)) {
    for (const event of batches.flatMap((batch) => JSON.parse(batch) as BaseEvent[])) {
      if (!hasStarted && event.type !== 'RUN_STARTED') {
        yield started;
      }
      hasStarted = true;
      finalizer.observe(event);
      yield event;
    }
  }
  if (!hasStarted) {
    yield started;
  }
  yield* finalizer.finalize({ interruptionMessage: 'The run was interrupted.' });
}

/** Returns an observable of a generator's values. The signal aborts when the subscriber leaves. */
function observe(generate: (signal: AbortSignal) => AsyncGenerator<BaseEvent>): Observable<BaseEvent> {
  return new Observable((subscriber) => {
    const left = new AbortController();
    async function forward() {
      for await (const event of generate(left.signal)) {
        subscriber.next(event);
      }
    }
    forward().then(
      () => subscriber.complete(),
      (error) => subscriber.error(error),
    );
    return () => left.abort();
  });
}
