// An OpenAI-compatible endpoint whose responses a test sends piece by piece.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { eventually } from '../../../tests/it/lib/random.js';

/** A request for a streamed chat completion, which stays open until the test ends it. */
class Completion {
  constructor(
    readonly body: { model: string; messages: { role: string; content: string }[] },
    readonly response: ServerResponse,
  ) {}

  write(content: string, finish_reason: string | null = null): void {
    this.response.write(`data: ${JSON.stringify({ choices: [{ index: 0, delta: { content }, finish_reason }] })}\n\n`);
  }

  end(content: string): void {
    this.write(content, 'stop');
    this.response.end('data: [DONE]\n\n');
  }

  fail(status: number, message: string): void {
    this.response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify({ error: { message } }));
  }
}

/** A stand-in for an embedding model. Each dimension is a subject, and is 1 if the text has one of its words. */
const SUBJECTS = [/radiator|heating/, /invoice|bill/];
const embed = (text: string) => [...SUBJECTS.map((subject) => Number(subject.test(text))), 0.1];

export async function startModel() {
  const waiting: Completion[] = [];
  const http = createServer(async (request, response) => {
    if (request.url === '/v1/embeddings') {
      const { model, input } = (await json(request)) as { model: string; input: string[] };
      response.writeHead(model === 'missing' ? 404 : 200, { 'content-type': 'application/json' });
      response.end(JSON.stringify({ data: input.map((text, index) => ({ index, embedding: embed(text) })) }));
      return;
    }
    assert.equal(request.url, '/v1/chat/completions');
    response.setHeader('content-type', 'text/event-stream');
    waiting.push(new Completion((await json(request)) as Completion['body'], response));
  }).listen(0, '127.0.0.1');
  await once(http, 'listening');
  return {
    url: `http://127.0.0.1:${(http.address() as AddressInfo).port}/v1`,
    /** Waits for the next request. */
    next: () => eventually(() => waiting.shift() ?? assert.fail('the model was not called'), 120_000),
    stop: () => http.close().closeAllConnections(),
  };
}
