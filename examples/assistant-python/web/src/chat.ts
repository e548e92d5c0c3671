// A chat for `useChat({ chat })`. Its messages are a live query of the stored prompts and replies, plus the stream of
// the current step, so they are equal on every device. You need not change this file to add a tool.
import { Chat } from '@ai-sdk/react';
import type { Client, RowOf } from '@kalamdb/client';
import { readStream } from '@kalamdb/client/streams';
import { type FileUIPart, readUIMessageStream, type UIMessage, type UIMessageChunk } from 'ai';
import type { Schema } from './kalam';
import { parseParts } from './parts';
import { EXCHANGES, EXPIRE } from './queries';

const EXPIRE_CHECK_MS = 10_000;

type Exchange = RowOf<typeof EXCHANGES>;
type Draft = { path: string; parts: Message['parts']; ended: AbortController };

/** The metadata has the reply's columns. The status is null until the prompt has committed. */
export type Message = UIMessage<Pick<Exchange, 'status' | 'error'>>;

function unsupported(feature: string): never {
  throw new Error(`KalamChat does not support ${feature}`);
}

export class KalamChat extends Chat<Message> {
  readonly #client;
  readonly #url;
  readonly #watch;
  /** Keeps the messages of an unchanged row identical, so that React can skip them. */
  readonly #cache = new WeakMap<Exchange, Message[]>();
  #draft?: Draft;

  /** `url` is the address of the database, and `id` is the UUID of a new or existing conversation. */
  constructor(client: Client<Schema>, url: string, id: string) {
    super({ id });
    const watch = client.watch(EXCHANGES, [id], { table: 'app.prompts' });
    this.#client = client;
    this.#url = url;
    this.#watch = watch;

    // This resolves when the prompt commits. With an offline queue, that can be much later.
    this.sendMessage = async (message) => {
      if (!message || !('text' in message) || !message.text || message.messageId) {
        return unsupported('editing, or a message without `text`');
      }
      const [image, ...others] = Array.from<File | FileUIPart>(message.files ?? []);
      if (others.length > 0 || (image && !(image instanceof File))) {
        return unsupported('attachments other than a FileList with one image');
      }
      const parts = [{ type: 'text', text: message.text }];
      const prompt = { id: this.generateId(), conversation: id, parts, ...(image && { image }) };
      await watch.insert(prompt);
    };
    this.stop = async () => {
      if (this.#last) {
        await client.call('app.stop', { prompt_id: this.#last.id });
      }
    };
    this.regenerate = async ({ messageId } = {}) => {
      const last = this.#last;
      if (!last || (messageId && messageId !== last.id && messageId !== last.reply)) {
        return unsupported('regenerating any reply but the last');
      }
      await client.call('app.regenerate', { prompt_id: last.id, new_id: this.generateId() });
    };
    this.addToolApprovalResponse = async (response) => {
      const [reply, step] = response.id.split('/');
      await client.call('app.decide', { reply_id: reply, at_step: Number(step), allow: response.approved });
    };
    this.addToolOutput = this.addToolResult = () => unsupported('client-side tools');
    this.resumeStream = async () => {}; // A connected chat always follows the current step.
  }

  override get messages(): Message[] {
    return super.messages;
  }
  override set messages(_: Message[]) {
    unsupported('setMessages');
  }

  /** The live query, whose status shows whether the messages are current. */
  get watch() {
    return this.#watch;
  }

  /** Starts to follow the conversation. Returns a function that disconnects, which does not stop a reply. */
  connect(): () => void {
    const update = () => {
      this.#follow();
      this.#publish();
    };
    const unsubscribe = this.#watch.subscribe(update);
    update();
    return () => {
      unsubscribe();
      this.#dropDraft();
    };
  }

  get #last(): Exchange | undefined {
    return this.#watch.getSnapshot().rows.at(-1);
  }

  #dropDraft() {
    this.#draft?.ended.abort();
    this.#draft = undefined;
  }

  /** Follows the stream of the current step. A stopped reply keeps its draft until the worker has stored the text. */
  #follow() {
    const path = `replies/${this.#last?.reply}/${this.#last?.step}`;
    if (path === this.#draft?.path) {
      return;
    }
    this.#dropDraft();
    if (this.#last?.status === 'running') {
      this.#draft = { path, parts: [], ended: new AbortController() };
      this.#read(this.#draft).catch(() => {}); // The stream is only a preview, and is deleted after its step.
      this.#expireWhenOverdue(this.#last.id, this.#draft.ended.signal);
    }
  }

  /** Lets the database fail the reply if no worker finishes its step. Unlike `call`, `sql` is not queued offline. */
  #expireWhenOverdue(prompt: string, stepEnded: AbortSignal) {
    const timer = setInterval(() => {
      if (this.#watch.getSnapshot().status === 'live') {
        this.#client.sql(EXPIRE, [prompt]).catch(console.warn);
      }
    }, EXPIRE_CHECK_MS);
    stepEnded.addEventListener('abort', () => clearInterval(timer));
  }

  async #read(draft: Draft) {
    let seen = '';
    let chunks: ReadableStreamDefaultController<UIMessageChunk> | undefined;
    const restart = async () => {
      chunks?.close();
      const stream = new ReadableStream<UIMessageChunk>({ start: (controller) => void (chunks = controller) });
      const own = chunks;
      seen = '';
      draft.parts = [];
      this.#publish();
      for await (const { parts } of readUIMessageStream<Message>({ stream })) {
        if (chunks === own) {
          // The user's agents can append to the stream, so calls and approvals come only from the stored reply.
          draft.parts = parts.filter((part) => part.type === 'text');
          this.#publish();
        }
      }
    };

    try {
      for await (const text of readStream(this.#client, draft.path, { signal: draft.ended.signal })) {
        if (!chunks || !text.startsWith(seen)) {
          restart().catch(console.warn);
        }
        const complete = text.slice(0, text.lastIndexOf('\n') + 1);
        for (const line of complete.slice(seen.length).split('\n').filter(Boolean)) {
          chunks!.enqueue(JSON.parse(line));
        }
        seen = complete;
      }
    } finally {
      chunks?.close();
    }
  }

  #messagesOf(row: Exchange): Message[] {
    let messages = this.#cache.get(row);
    if (!messages) {
      const metadata = { status: row.status, error: row.error };
      const [{ text }] = row.parts as { text: unknown }[];
      const prompt: Message = { id: row.id, role: 'user', parts: [{ type: 'text', text: String(text) }], metadata };
      if (row.link) {
        prompt.parts.unshift({ type: 'file', mediaType: 'image/*', url: new URL(row.link, this.#url).href });
      }
      const parts = parseParts(row.reply_parts ?? '[]', row.approved) as Message['parts'];
      messages = row.reply ? [prompt, { id: row.reply, role: 'assistant', parts, metadata }] : [prompt];
      this.#cache.set(row, messages);
    }
    return messages;
  }

  #publish() {
    const { rows, error } = this.#watch.getSnapshot();
    const messages = rows.flatMap((row) => this.#messagesOf(row));
    if (this.#draft?.parts.length) {
      const reply = messages.pop()!;
      messages.push({ ...reply, parts: [...reply.parts, ...this.#draft.parts] });
    }
    this.state.messages = messages;

    const last = this.#last;
    if (error || last?.error) {
      this.setStatus({ status: 'error', error: error ?? new Error(last!.error!) });
    } else if (last?.status === 'running') {
      this.setStatus({ status: messages.at(-1)!.parts.length > 0 ? 'streaming' : 'submitted' });
    } else {
      this.setStatus({ status: last && !last.reply ? 'submitted' : 'ready' });
    }
  }
}
