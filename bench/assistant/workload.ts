// The workload that both sides implement: the users' conversations, the stand-in for a model, and a side's interface.
import { setTimeout as sleep } from 'node:timers/promises';
import { crc32 } from 'node:zlib';

/** The number of messages that the worker reads. Each conversation starts with as many. */
export const HISTORY = 20;
const PROMPT_TOKENS = 20;
const REPLY_TOKENS = 200;
/** The model produces 100 tokens per second, which are appended at the interval of the SDK's `writeStream`. */
const BATCH_TOKENS = 10;
const BATCH_MS = 100;
export const REPLY_MS = (REPLY_TOKENS / BATCH_TOKENS) * BATCH_MS;
/** A stream is deleted this long after its reply was stored, so that even a slow page must receive every token. */
export const STREAM_GRACE_SECONDS = 5;
export const MAX_RATE = 200;
/** The number of replies that the worker can write at once. */
export const CONCURRENCY = 500;

export interface Message {
  role: 'user' | 'assistant';
  body: string;
}

export interface StoredMessage extends Message {
  id: string;
}

export interface User {
  name: string;
  conversation: number;
  /** The messages that the conversation must have, oldest first. */
  messages: Message[];
}

export interface Listener {
  /** Receives the whole conversation after each change. */
  show(messages: readonly StoredMessage[]): void;
  /** Called each time that the page has connected. */
  connected(): void;
}

/** The connection of one page. */
export interface Connection {
  /** The token with which the page's WebSocket authenticates. */
  token: string;
  /** Resolves when the prompt is durable. */
  send(body: string): Promise<unknown>;
  /** Passes the whole text of the reply to a prompt to `onText` after each change, until `signal` aborts. */
  follow(prompt: string, onText: (text: string) => void, signal: AbortSignal): void;
  close(): void;
}

export interface Side {
  /** The servers whose CPU time and memory count, by their names in the report. */
  servers: Record<string, { processName: string; version: string }>;
  /** The argument of the side's `runWorker`. */
  address: string;
  /** Opens a page, and resolves when it shows the conversation. */
  open(user: User, listener: Listener): Promise<Connection>;
  /** Fails if `outsider` can read or write the data of `owner`, who is receiving the reply to `prompt`. */
  checkIsolation(outsider: User, owner: User, prompt: string): Promise<void>;
}

/** Returns a generator of reproducible numbers from 0 to 1. */
function createRandom(seed: string): () => number {
  let state = crc32(seed);
  return () => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return state / 2 ** 32;
  };
}

const LETTERS = 'eeeeetttaaaooiinnsshrrdlcumwfgypbvk';
const VOCABULARY = Array.from({ length: 5000 }, (_, i) => {
  const random = createRandom(`word ${i}`);
  return ` ${Array.from({ length: 2 + (i % 5) }, () => LETTERS[Math.floor(random() * LETTERS.length)]).join('')}`;
});

/** Returns tokens of five bytes on average, whose frequencies follow Zipf's law, like those of a natural language. */
function createTokens(seed: string, count: number): string[] {
  const random = createRandom(seed);
  return Array.from({ length: count }, () => VOCABULARY[Math.floor(VOCABULARY.length ** random()) - 1]);
}

/** The reply depends on every message that the worker has read, so a page detects a wrong history. */
const replyTokens = (history: Message[]) =>
  createTokens(history.map(({ role, body }) => role + body).join(), REPLY_TOKENS);

/** Adds the user's next prompt and its expected reply to `user.messages`, and returns their texts. */
export function addExchange({ name, messages }: User): { prompt: string; reply: string } {
  const prompt = createTokens(`${name} ${messages.length}`, PROMPT_TOKENS).join('');
  messages.push({ role: 'user', body: prompt });
  const reply = replyTokens(messages.slice(-HISTORY)).join('');
  messages.push({ role: 'assistant', body: reply });
  return { prompt, reply };
}

export const createUsers = (count: number): User[] =>
  Array.from({ length: count }, (_, i) => {
    const user: User = { name: `user${i}`, conversation: i + 1, messages: [] };
    while (user.messages.length < HISTORY) addExchange(user);
    return user;
  });

/**
 * Streams the reply to the messages, which are given newest first, and returns its text. Each append is awaited, so
 * both sides write the same batches, however slow they are.
 */
export async function generate(newest: Message[], append: (text: string, index: number) => Promise<unknown>) {
  const tokens = replyTokens(newest.toReversed());
  for (let at = 0; at < tokens.length; at += BATCH_TOKENS) {
    await Promise.all([append(tokens.slice(at, at + BATCH_TOKENS).join(''), at / BATCH_TOKENS), sleep(BATCH_MS)]);
  }
  return tokens.join('');
}

/** Calls `work` for each item, for a few items at a time. */
export async function forEachConcurrently<T>(items: T[], work: (item: T) => Promise<unknown>): Promise<void> {
  const remaining = items.values();
  const runLane = async () => {
    for (const item of remaining) await work(item);
  };
  await Promise.all(Array.from({ length: 8 }, runLane));
}

/** Ends the process with an error that no caller awaits. */
export function fail(error: unknown): never {
  console.error(error);
  process.exit(1);
}
