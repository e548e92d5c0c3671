// Runs an agent, and stores its events in batches.
import { setTimeout as sleep } from 'node:timers/promises';
import type { AbstractAgent, BaseEvent, Message, RunAgentInput } from '@ag-ui/client';
import { createRunEventFinalizer, type FinalizeRunOptions } from '@copilotkit/runtime/v2';
import { RENEW_MS, type ThreadStore } from './store.js';

const BATCH_MS = 50; // Otherwise, each token would become a commit.

type Fields = { type: string; messageId?: string; parentMessageId?: string; toolCallId?: string; messages?: Message[] };

const isTerminal = ({ type }: Fields) => type === 'RUN_FINISHED' || type === 'RUN_ERROR';

/** Returns the keys of the user's messages, the calls and the results that an event adds to its thread. */
function keysOf({ type, toolCallId, messages = [] }: Fields): string[] {
  if (type === 'TOOL_CALL_START' || type === 'TOOL_CALL_RESULT') {
    return [`${type === 'TOOL_CALL_START' ? 'call' : 'result'}:${toolCallId}`];
  }
  return messages.flatMap((message) => {
    const calls = message.role === 'assistant' ? (message.toolCalls ?? []) : [];
    return message.role === 'tool' ? [`result:${message.toolCallId}`] : calls.map(({ id }) => `call:${id}`);
  });
}

/**
 * Returns the messages of a request that the thread lacks, and adds their keys to `known`. A page sends the whole
 * conversation, and can forge any of it. Only the user's own words, and the results of open calls, become history.
 */
function takeNewMessages(messages: Message[], known: Set<string>): Message[] {
  return messages.filter((message) => {
    const key = message.role === 'tool' ? `result:${message.toolCallId}` : `user:${message.id}`;
    const isOwn = message.role === 'user' || (message.role === 'tool' && known.has(`call:${message.toolCallId}`));
    return isOwn && !known.has(key) && known.add(key);
  });
}

export class Recorder {
  readonly #finalizer = createRunEventFinalizer();
  #pending: BaseEvent[] = [];
  #keys: string[] = [];
  #bytes = 0;
  #hasEnded = false;

  constructor(
    private readonly store: ThreadStore,
    private readonly run: string,
    private readonly input: RunAgentInput,
    private readonly maxBytes: number,
  ) {}

  /** Runs the agent in its own thread, until it ends, is stopped or exceeds the limit. Rejects if a write fails. */
  async record(agent: AbstractAgent, agentThread: string): Promise<void> {
    const { threadId, runId } = this.input;
    const known = await this.store.keys(threadId);
    const count = known.size;
    const messages = takeNewMessages(this.input.messages, known);
    // The request's other fields can contain credentials, so they are not stored.
    const input = { threadId, runId, messages, tools: [], context: [], state: {}, forwardedProps: {} };
    this.#add({ type: 'RUN_STARTED', threadId, runId, input } as BaseEvent, [...known].slice(count));

    let isAgentRunning = !this.#hasEnded;
    if (isAgentRunning) {
      agent.threadId = agentThread;
      agent
        .runAgent({ ...this.input, threadId: agentThread } as RunAgentInput, {
          onEvent: ({ event }) => this.#receive(event),
        })
        .finally(() => (isAgentRunning = false))
        .then(
          () => this.#end({}),
          (error) => this.#end({ interruptionMessage: error instanceof Error ? error.message : String(error) }),
        );
    }
    try {
      await this.#write();
    } finally {
      this.#hasEnded = true;
      if (isAgentRunning) {
        agent.abortRun();
      }
    }
  }

  /** Adds an event of the agent. The run has already started, and has the page's ids. */
  #receive(event: BaseEvent): void {
    const { threadId, runId } = this.input;
    if (event.type === 'RUN_STARTED') {
      // An agent may run several times in a row, which is recorded as one run.
      this.#pending = this.#pending.filter((earlier) => !isTerminal(earlier));
    } else {
      this.#add(event.type === 'RUN_FINISHED' ? { ...event, threadId, runId } : event, keysOf(event as Fields));
    }
  }

  #add(event: BaseEvent, keys: string[]): void {
    if (this.#hasEnded) {
      return;
    }
    // The agent's client may change an event later, so this stores a copy.
    const json = JSON.stringify(event);
    this.#bytes += Buffer.byteLength(json);
    if (this.#bytes > this.maxBytes) {
      this.#end({ interruptionMessage: `The run exceeded its limit of ${this.maxBytes} bytes.` });
      return;
    }
    this.#pending.push(JSON.parse(json));
    this.#keys.push(...keys);
    if (!isTerminal(event)) {
      this.#finalizer.observe(event);
    }
  }

  /** Closes the open messages and calls, unless the agent has ended its run itself. */
  #end(options: FinalizeRunOptions): void {
    if (!this.#hasEnded && !this.#pending.some(isTerminal)) {
      const closing = this.#finalizer.finalize({ ...options, protocolVersion: this.input.protocolVersion });
      this.#pending.push(...closing);
      this.#keys.push(...closing.flatMap((event) => keysOf(event as Fields)));
    }
    this.#hasEnded = true;
  }

  /** Stores the pending events until the last one, and meanwhile renews the lease. */
  async #write(): Promise<void> {
    let renewedAt = -Infinity;
    for (let position = 0; ; await sleep(BATCH_MS)) {
      // A page starts its next run as soon as it receives a terminal event, so that event commits with the run's end.
      const isLast = this.#hasEnded;
      const held = isLast ? -1 : this.#pending.findIndex(isTerminal);
      const events = this.#pending.splice(0, held < 0 ? Infinity : held);
      if (events.length === 0 && performance.now() - renewedAt < RENEW_MS) {
        continue;
      }

      renewedAt = performance.now();
      const batch = events.length > 0 ? JSON.stringify(events) : null;
      const mustStop = await this.store.append(this.run, position, batch, this.#keys.splice(0), isLast);
      position += batch ? 1 : 0;
      if (isLast) {
        return;
      }
      if (mustStop) {
        this.#end({ stopRequested: true });
      }
    }
  }
}
