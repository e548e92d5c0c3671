// Runs the unmodified Durable Streams conformance suite, client and AI SDK transport against /v1/streams/.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { promisify } from 'node:util';
import { findLeader, startOneOrThree } from '../it/lib/cluster.js';
import type { Client } from '../it/lib/http.js';
import type { Server } from '../it/lib/server.js';
import { project, runConformance, SET } from './conformance.js';
import { installed, missing, root } from './example.js';

const run = promisify(execFile);
const load = (name: string) => createRequire(installed(SET, 'package.json'))(`@durable-streams/${name}`);

describe('Durable Streams', { skip: missing(SET), concurrency: true }, () => {
  let nodes: Server[];
  let alice: Client;
  let streams: string;

  before(async () => {
    nodes = await startOneOrThree({ config: { 'durable_streams.long_poll_seconds': 1 } });
    const leader = nodes.length > 1 ? await findLeader(nodes) : nodes[0];
    alice = await leader.createUser('alice');
    streams = `${(nodes.find((node) => node !== leader) ?? leader).url}/v1/streams`;
    await leader.root().all(`CREATE NAMESPACE chat;
      CREATE USER TABLE chat.messages (id TEXT PRIMARY KEY, body TEXT, parts JSON)`);
  });
  after(() => Promise.all(nodes.map((node) => node.stop())));

  test('the conformance suite passes, excluding the slow tests that run in slow/', async (t) => {
    const slow = 'Property-Based|chunk-size pagination|TTL Expiration Behavior|Fork - TTL';
    assert.ok((await runConformance(t, streams, alice.token, `^(?!.*(${slow}))`)).passed.length >= 290);
  });

  test("readers receive a producer's words with all whitespace intact, and the stream is stored in a row", async () => {
    const { DurableStream, IdempotentProducer, stream } = load('client');
    const url = `${streams}/into/chat.messages/body/m1`;
    const headers = { authorization: `Bearer ${alice.token}` };
    const words = ['Once', ' upon', '  a', ' time,\n', '\n', ' in', ' Zürich', ' 🌍', '.'];
    const handle = await DurableStream.create({ url, headers, contentType: 'text/plain' });
    const followed = ['sse', 'long-poll'].map(async (live) => {
      let text = '';
      for await (const piece of (await stream({ url, headers, live })).textStream()) {
        text += piece;
      }
      return text;
    });
    const producer = new IdempotentProducer(handle, 'model');
    for (const word of words) {
      producer.append(word);
      await producer.flush();
    }
    await producer.close();
    assert.deepEqual(await Promise.all(followed), [words.join(''), words.join('')]);
    assert.equal(await alice.value("SELECT body FROM chat.messages WHERE id = 'm1'"), words.join(''));
  });

  test('the AI SDK transport streams a response, and resumes it with a login cookie', async () => {
    const dir = project();
    writeFileSync(
      join(dir, 'chat.mjs'),
      `
      import { createDurableChatTransport, toDurableStreamResponse } from '@durable-streams/aisdk-transport';
      const plain = globalThis.fetch; // a browser adds the cookie by itself
      globalThis.fetch = (url, init = {}) => plain(url,
        { ...init, headers: { ...init.headers, cookie: 'kalamdb_auth=' + process.env.TOKEN } });
      let goOn;
      const reloaded = new Promise((resolve) => { goOn = resolve; });
      async function* answer() {
        yield { type: 'text-delta', id: 't', delta: 'Hello' };
        await reloaded;
        yield { type: 'text-delta', id: 't', delta: ' again' };
      }
      const writeUrl = process.env.STREAMS + '/into/chat.messages/parts/m2';
      const stream = { writeUrl, headers: { authorization: 'Bearer ' + process.env.TOKEN } };
      const transport = createDurableChatTransport({ api: '/chat', fetchClient: async (_, { method }) =>
        method === 'POST' ? toDurableStreamResponse({ source: answer(), stream })
                          : Response.json({ streamUrl: writeUrl }) });
      const page = new AbortController();
      const first = await transport.sendMessages({ chatId: 'c', messages: [], abortSignal: page.signal });
      console.log((await first.getReader().read()).value.delta);
      page.abort();
      const again = await transport.reconnectToStream({ chatId: 'c' });
      goOn();
      for await (const part of again) console.log(part.delta);`,
    );
    const env = { TOKEN: alice.token, STREAMS: streams };
    assert.equal((await run(process.execPath, ['chat.mjs'], { cwd: dir, env })).stdout, 'Hello\nHello\n again\n');
    assert.equal(await alice.value("SELECT parts -> 1 ->> 'delta' FROM chat.messages WHERE id = 'm2'"), ' again');
  });

  test('the program in docs/guides/durable-streams.md prints the documented output', async () => {
    const dir = project();
    const page = readFileSync(join(root, 'docs/guides/durable-streams.md'), 'utf8');
    const [, program, printed] = /^```js\n([^]*?)^```\n[^]*?^```text\n([^]*?)^```/m.exec(page)!;
    writeFileSync(join(dir, 'answer.mjs'), program.replaceAll('http://127.0.0.1:8080/v1/streams', streams));
    const { stdout } = await run(process.execPath, ['answer.mjs'], { cwd: dir, env: { TOKEN: alice.token } });
    assert.equal(stdout, printed);
    assert.equal(await alice.value("SELECT body FROM chat.messages WHERE id = 'answer-1'"), printed.trim());
  });
});
