// The library with which a page uses the peer's gateway. It reconnects, loads the messages that it has missed, and
// orders the batches of a reply by their index, because those from the channel and from the stream can overlap.
import { type Connection, fail, type Listener, type StoredMessage } from './workload.js';

const RECONNECT_MS = 250; // as in KalamDB's SDK
const PING_MS = 30_000;

export interface Batch {
  prompt: string;
  index: number;
  text: string;
}

export interface GatewayMessage extends Partial<Batch> {
  id?: number;
  error?: string;
  conversation?: number;
  messages?: StoredMessage[];
}

/** Opens a socket, and passes every message to `receive`. Returns the socket and a function that sends a request. */
export async function connect(url: string, token: string, receive: (message: GatewayMessage) => void) {
  const socket = new WebSocket(url);
  const pending = new Map<number, { resolve(): void; reject(error: Error): void }>();
  let lastId = 0;
  socket.addEventListener('message', ({ data }) => {
    const message: GatewayMessage = JSON.parse(data);
    receive(message);
    const caller = pending.get(message.id!);
    pending.delete(message.id!);
    if (message.error) caller?.reject(new Error(message.error));
    else caller?.resolve();
  });
  socket.addEventListener('close', ({ code }) => {
    for (const { reject } of pending.values()) reject(new Error(`the socket closed with code ${code}`));
  });
  await new Promise((opened, failed) => Object.assign(socket, { onopen: opened, onerror: failed }));
  socket.send(JSON.stringify({ token }));

  const request = (fields: object) =>
    new Promise<void>((resolve, reject) => {
      pending.set(++lastId, { resolve, reject });
      socket.send(JSON.stringify({ id: lastId, ...fields }));
    });
  return { socket, request };
}

export async function openPage(url: string, token: string, conversation: number, listener: Listener) {
  let messages: StoredMessage[] = [];
  let link: Awaited<ReturnType<typeof connect>>;
  let isClosed = false;
  /** The batches of each reply, which can arrive before its prompt does. */
  const batches = new Map<string, string[]>();
  let followed: { prompt: string; index: number; text: string; onText(text: string): void } | undefined;

  function showBatches(): void {
    if (!followed) return;
    const received = batches.get(followed.prompt) ?? [];
    const before = followed.index;
    while (received[followed.index] !== undefined) followed.text += received[followed.index++];
    if (followed.index > before) followed.onText(followed.text);
  }

  function receive(message: GatewayMessage): void {
    if (message.prompt) {
      if (!batches.has(message.prompt)) batches.set(message.prompt, []);
      batches.get(message.prompt)![message.index!] = message.text!;
      showBatches();
    } else if (message.conversation === conversation) {
      const byId = new Map([...messages, ...message.messages!].map((stored) => [stored.id, stored]));
      messages = [...byId.values()].sort((a, b) => Number(a.id) - Number(b.id));
      listener.show(messages);
    }
  }

  async function join(): Promise<void> {
    link = await connect(url, token, receive);
    link.socket.addEventListener('close', () => isClosed || setTimeout(() => join().catch(fail), RECONNECT_MS));
    listener.connected();
    await link.request({ type: 'load', conversation, after: messages.at(-1)?.id ?? 0 });
    if (followed) await link.request({ type: 'resume', prompt: followed.prompt, index: followed.index });
  }

  function ping(): void {
    if (link.socket.readyState === WebSocket.OPEN) link.socket.send('{"type":"ping"}');
    timer = setTimeout(ping, PING_MS);
  }

  await join();
  // The pages open within seconds, so a random phase spreads their pings over time.
  let timer = setTimeout(ping, Math.random() * PING_MS);
  return {
    token,
    send: (body) => link.request({ type: 'send', conversation, body }),
    follow(prompt, onText, signal) {
      followed = { prompt, index: 0, text: '', onText };
      signal.addEventListener('abort', () => {
        followed = undefined;
        batches.delete(prompt);
      });
      showBatches();
    },
    close() {
      isClosed = true;
      clearTimeout(timer);
      link.socket.close();
    },
  } satisfies Connection;
}
