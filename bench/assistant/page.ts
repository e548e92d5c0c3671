// A user's page, which checks everything that either side shows. Any deviation ends the run.
import assert from 'node:assert/strict';
import { addExchange, type Connection, fail, type Side, type StoredMessage, type User } from './workload.js';

const EXCHANGE_TIMEOUT_MS = 60_000;

/** The newest WebSocket of each token. The clients of both sides send the token in their first message. */
const sockets = new Map<string, WebSocket>();
globalThis.WebSocket = class extends WebSocket {
  #isKnown = false;
  override send(data: string): void {
    if (!this.#isKnown) sockets.set(JSON.parse(data).token, this);
    this.#isKnown = true;
    super.send(data);
  }
};

export interface Exchange {
  firstTokenMs: number;
  /** True if the page lost its connection in the middle of the reply. */
  wasResumed: boolean;
}

export interface ExchangeOptions {
  /** Closes the page's socket once the reply has begun. */
  interrupt?: boolean;
  /** Runs once the reply has begun, with the id of its prompt. */
  meanwhile?: (prompt: string) => Promise<void>;
}

export class Page {
  /** The number of replies that all pages have received. An incomplete one counts with its share. */
  static received = 0;

  #connection!: Connection;
  #shown: readonly StoredMessage[] = [];
  #connects = 0;
  #onChange?: () => void;

  private constructor(readonly user: User) {}

  /** Opens a page, and checks that it shows the user's whole conversation. */
  static async open(side: Side, user: User): Promise<Page> {
    const page = new Page(user);
    page.#connection = await side.open(user, {
      show: (messages) => page.#show(messages),
      connected: () => page.#connects++,
    });
    assert.equal(page.#shown.length, user.messages.length, `the page of ${user.name} lacks messages`);
    return page;
  }

  #show(messages: readonly StoredMessage[]): void {
    const { name, messages: expected } = this.user;
    const isRight = messages.every(({ role, body }, i) => role === expected[i]?.role && body === expected[i].body);
    if (!isRight || messages.length < this.#shown.length) fail(new Error(`the page of ${name} has wrong messages`));
    this.#shown = messages;
    this.#onChange?.();
  }

  /** Sends a prompt. Resolves when the page has received every token, and shows the stored reply. */
  async exchange({ interrupt, meanwhile }: ExchangeOptions = {}): Promise<Exchange> {
    const { name, messages } = this.user;
    const position = messages.length;
    const { prompt, reply } = addExchange(this.user);
    const until = (isTrue: () => unknown) =>
      new Promise<void>((done) => {
        this.#onChange = () => isTrue() && done();
        this.#onChange();
      });
    let text = '';
    let firstTokenMs = 0;
    const timeout = setTimeout(() => {
      const state = `${text.length} of ${reply.length} characters, and ${this.#shown.length - position} of 2 messages`;
      fail(new Error(`the exchange of ${name} timed out with ${state}`));
    }, EXCHANGE_TIMEOUT_MS);

    const connects = this.#connects;
    const start = performance.now();
    const sent = this.#connection.send(prompt).catch(fail);
    await until(() => this.#shown[position]);
    const { id } = this.#shown[position];
    const ended = new AbortController();
    const onText = (longer: string) => {
      if (longer.length <= text.length || !reply.startsWith(longer)) {
        fail(new Error(`the page of ${name} has missed, repeated or reordered a token`));
      }
      firstTokenMs ||= performance.now() - start;
      Page.received += (longer.length - text.length) / reply.length;
      text = longer;
      this.#onChange?.();
    };
    this.#connection.follow(id, onText, ended.signal);
    await Promise.all([sent, until(() => text)]);

    const wasResumed = Boolean(interrupt) && text !== reply;
    if (wasResumed) sockets.get(this.#connection.token)!.close();
    await meanwhile?.(id);
    await until(() => text === reply && this.#shown.length === messages.length);
    ended.abort();
    clearTimeout(timeout);
    assert.equal(this.#connects - connects, Number(wasResumed), `the page of ${name} reconnected unexpectedly`);
    return { firstTokenMs, wasResumed };
  }

  close(): void {
    this.#connection.close();
  }
}
