// The loop of a worker: gets messages, hands them to its function, several at a time and in order by key, and
// acknowledges each by itself. What it holds and does not begin, it gives back.
import {
  core, type Client, type ConsumeResponse as Answer, type KalamError, type SqlStatement, type TopicRenewResponse,
} from '@kalamdb/client';
import { readMessage, startOnWire, type ConsumeMessage, type ConsumeRequest, type ConsumeResponse }
  from './messages.js';
import { insist } from './retry.js';
import { createTransaction, type Transaction } from './sql.js';

export interface ConsumerRequest<T = Record<string, unknown>> extends ConsumeRequest {
  /** Acknowledge a message when the function's promise has resolved. Otherwise the function does. */
  auto_ack?: boolean;
  /**
   * So many messages at a time; those of one key stay in order. When it is not given there is one at a time, and its
   * `ack` is for all that came before it too.
   */
  concurrency?: number;
  /** The older name of `concurrency`. */
  concurrency_per_partition?: number;
  /** What stays in order, in place of the row's key: `(m) => m.payload.room`. */
  order_by?: (message: ConsumeMessage<T>) => unknown;
}

export interface ConsumeContext<T = Record<string, unknown>> {
  readonly user: string;
  readonly message: ConsumeMessage<T>;
  /** The group does not get the message again. */
  ack(): Promise<void>;
  /** Gives the message back, to be handed out again after a time; `reason` is for who looks after the group. */
  nack(delaySeconds?: number, reason?: unknown): Promise<void>;
  /**
   * Acknowledges the message in one transaction with the statements that `work` adds: all of it happens, once, or
   * nothing. Resolves when it has happened, be it by another worker.
   */
  once(work: (tx: Transaction) => void | Promise<void>): Promise<void>;
}

export type ConsumerHandler<T = Record<string, unknown>> = (context: ConsumeContext<T>) => void | Promise<void>;

export interface ConsumerHandle<T = Record<string, unknown>> {
  /** Resolves after `stop()`, when what was begun is done; rejects when the function or the server fails. */
  run(handler: ConsumerHandler<T>, hooks?: { onBatchSuccess?(): void }): Promise<void>;
  stop(): void;
}

/** A consumer's name in its group: messages are held for it alone. */
export const consumerName = () => `${Date.now().toString(36)}-${Math.random().toString(36).slice(2)}`;

/** A request that may arrive twice: where there are several servers, it goes on to the next one. */
const ask = <T>(client: Client, what: string, body: object, signal?: AbortSignal) =>
  client[core].request<T>(`/v1/api/topics/${what}`, body, { signal, repeatable: client[core].servers.others > 0 });

export async function consumeBatch<T>(client: Client, consumer: string, request: ConsumeRequest, signal?: AbortSignal):
  Promise<ConsumeResponse<T>> {
  const { topic, group_id, start, batch_size = 10, partition_id, timeout_seconds = 0 } = request;
  const { messages, next_offset, has_more } = await ask<Answer>(client, 'consume', {
    topic_id: topic, group_id, consumer_id: consumer, start: startOnWire(start), limit: batch_size, partition_id,
    timeout_seconds,
  }, signal);
  return { messages: messages.map((message) => readMessage<T>(group_id, message)), next_offset, has_more };
}

const quoteName = (text: string) => `"${text.replaceAll('"', '""')}"`;
const quote = (text: string) => `'${text.replaceAll("'", "''")}'`;
const ACKNOWLEDGED = '55000';

// `Statement 2 failed` is about the first one that `work` has added.
function countFromWork(error: Error): Error {
  const count = (text = '') =>
    text.replace(/Statement (\d+) failed: /, (_, n) => n > 1 ? `Statement ${n - 1} failed: ` : '');
  return Object.assign(error, { message: count(error.message), stack: count(error.stack) });
}

// Anything can be thrown, also what has no text.
function textOf(error: unknown): string | undefined {
  try {
    return error instanceof Error || typeof error !== 'object' ? String(error) : JSON.stringify(error);
  } catch {
    return undefined;
  }
}

interface Holder {
  client: Client;
  /** Its name in the group. */
  consumer: string;
  /** Each message is acknowledged by itself. */
  alone: boolean;
  /** Nobody waits for an acknowledgement for long any more. */
  stopped: AbortSignal;
  /** The message is acknowledged, or given back. */
  settled(context: object): void;
}

function hold<T>({ client, consumer, alone, stopped, settled }: Holder, message: ConsumeMessage<T>): ConsumeContext<T> {
  const { topic, group_id, partition_id, offset, user } = message;
  const tell = (what: 'ack' | 'nack', which: object) => ask(client, what,
    { topic_id: topic, group_id, consumer_id: consumer, partition_id, ...which });
  const context: ConsumeContext<T> = {
    user,
    message,
    async ack() {
      await insist(() => tell('ack', alone ? { offset } : { upto_offset: offset }), stopped);
      settled(context);
    },
    async nack(delay_seconds = 0, why?: unknown) {
      settled(context);
      const reason = why === undefined ? undefined : textOf(why);
      await tell('nack', { offset, delay_seconds, reason }).catch(() => undefined); // the lease ends by itself
    },
    async once(work) {
      // The acknowledgement comes first: when an answer got lost and all is sent again, that is what says so.
      const statements: SqlStatement[] = [{
        sql: `ACK ${topic.split('.').map(quoteName).join('.')} GROUP $1 CONSUMER ${quote(consumer)}
          PARTITION ${partition_id} OFFSET ${offset}`,
        params: [group_id],
      }];
      await work(createTransaction(statements));
      await insist(() => client.transaction(statements), stopped).catch((error: KalamError) => {
        if (error.sqlstate !== ACKNOWLEDGED) {
          throw countFromWork(error);
        }
      });
      settled(context);
    },
  };
  return context;
}

/** A worker takes no more ahead than it does in this time: others may have nothing to do. */
const AHEAD_MS = 5000;
/** The first renewal of leases: before the shortest can end. Then the server has said how long they last. */
const RENEW_MS = 300;

export function createConsumer<T>(client: Client, request: ConsumerRequest<T>): ConsumerHandle<T> {
  const { batch_size = 10, auto_ack } = request;
  const given = request.concurrency ?? request.concurrency_per_partition;
  const concurrency = given ?? 1;
  const { order_by = ({ user, key, offset }) => key === undefined ? offset : JSON.stringify([user, key]) } = request;
  const consumer = consumerName();
  const stopped = new AbortController(); // by stop()
  const stopping = new AbortController(); // by that, or a failure
  const { signal } = stopping;

  async function run(handler: ConsumerHandler<T>, hooks?: { onBatchSuccess?(): void }): Promise<void> {
    let waiting: ConsumeContext<T>[] = [];
    const held = new Set<ConsumeContext<T>>(); // those that wait, and those that are worked on
    let renewal: ReturnType<typeof setTimeout> | undefined;
    let renewMs = RENEW_MS;
    const busy = new Set<unknown>(); // what must stay in order and is worked on
    let ahead = 1;
    let failure: { error: unknown } | undefined;
    let wake = () => {};
    const change = () => new Promise<void>((done) => (wake = done));
    const fail = (error: unknown) => {
      failure ??= { error };
      stopping.abort();
    };

    const holder: Holder = {
      client, consumer, alone: given !== undefined, stopped: stopped.signal,
      settled: (context) => void held.delete(context as ConsumeContext<T>),
    };

    // Leases end after a time, and messages may wait here for longer, or take longer: they are renewed while this
    // process lives. What somebody else has got all the same is not begun.
    async function renew(): Promise<void> {
      const messages = [...held].map(({ message: { partition_id, offset } }) => ({ partition_id, offset }));
      const { topic: topic_id, group_id } = request;
      const answer = messages.length > 0 && await ask<TopicRenewResponse>(client, 'renew',
        { topic_id, group_id, consumer_id: consumer, messages }).catch(() => undefined);
      if (answer) {
        renewMs = answer.visibility_timeout_seconds * 1000 / 3;
        const isLost = ({ message }: ConsumeContext<T>) => answer.lost.some((lost) =>
          lost.partition_id === message.partition_id && lost.offset === message.offset);
        waiting = waiting.filter((context) => !isLost(context) || !held.delete(context));
        wake();
      }
      planRenewal();
    }
    function planRenewal(): void {
      renewal = held.size > 0 ? setTimeout(() => void renew(), renewMs) : undefined;
    }

    async function work(context: ConsumeContext<T>, key: unknown): Promise<void> {
      const begun = Date.now();
      try {
        await handler(context);
        await (auto_ack && context.ack());
      } catch (error) {
        fail(error);
        await context.nack(0, error);
      }
      ahead = AHEAD_MS / (Date.now() - begun + 1);
      held.delete(context);
      busy.delete(key);
      begin();
      wake();
    }

    function begin(): void {
      while (!signal.aborted && busy.size < concurrency) {
        const next = waiting.findIndex(({ message }) => !busy.has(order_by(message)));
        if (next < 0) {
          return;
        }
        const [context] = waiting.splice(next, 1);
        const key = order_by(context!.message);
        busy.add(key);
        void work(context!, key);
      }
    }

    while (!signal.aborted) {
      const taken = busy.size + waiting.length;
      const most = Math.max(concurrency, Math.min(batch_size, Math.floor(concurrency * ahead)));
      if (taken >= concurrency && taken > most / 2) {
        await change();
        continue;
      }
      try {
        const timeout_seconds = Math.min(request.timeout_seconds || 20, 20);
        const wanted = { ...request, batch_size: most - taken, timeout_seconds };
        const { messages } = await consumeBatch<T>(client, consumer, wanted, signal);
        hooks?.onBatchSuccess?.();
        for (const message of messages) {
          const context = hold(holder, message);
          waiting.push(context);
          held.add(context);
        }
        if (renewal === undefined) {
          planRenewal();
        }
        begin();
      } catch (error) {
        if (!signal.aborted) {
          fail(error);
        }
      }
    }
    await Promise.all(waiting.map((context) => context.nack()));
    while (busy.size > 0) {
      await change();
    }
    clearTimeout(renewal);
    if (failure) {
      throw failure.error;
    }
  }
  const stop = () => {
    stopped.abort();
    stopping.abort();
  };
  return { run, stop };
}
