// The rules of a strict model provider, and a form of its requests in which the two workers can be compared.
import assert from 'node:assert/strict';
import { textOf, type WireMessage } from './openai.js';

export const NO_ANSWER = '[This reply ended without an answer.]';

/** The roles that may follow each role. */
const FOLLOWERS: Record<string, string[]> = {
  system: ['user'],
  user: ['assistant'],
  assistant: ['user', 'tool'],
  tool: ['tool', 'assistant'],
};

/** Fails for a request that some provider rejects. */
export function assertStrict(messages: WireMessage[]): void {
  const context = (rule: string) => `${rule}: ${JSON.stringify(messages, null, 1)}`;
  const ids = new Set<string>();
  let unanswered: string[] = [];
  for (const [i, message] of messages.entries()) {
    const { role, tool_calls: calls = [] } = message;
    assert.ok(i === 0 ? role === 'system' : FOLLOWERS[messages[i - 1].role].includes(role), context('roles alternate'));
    assert.ok(textOf(message).trim() !== '' || calls.length > 0, context('no message is empty'));
    if (role === 'tool') {
      assert.equal(message.tool_call_id, unanswered.shift(), context('a result follows its call'));
      continue;
    }

    assert.deepEqual(unanswered, [], context('each call has a result'));
    unanswered = calls.map(({ id }) => id);
    for (const { id, function: call } of calls) {
      assert.ok(id && !ids.has(id), context('each call has its own id'));
      ids.add(id);
      assert.match(call.name, /^[\w-]{1,64}$/, context('a name is valid'));
      assert.match(JSON.stringify(JSON.parse(call.arguments)), /^\{/, context('the arguments are an object'));
    }
  }
  assert.deepEqual(unanswered, [], context('each call has a result'));
  assert.notEqual(messages.at(-1)!.role, 'assistant', context('the model has something to respond to'));
}

/** One of the model's responses, with the results of its calls. */
export interface SentResponse {
  text: string;
  reasoning: string;
  calls: { id: string; name: string; input: unknown; result?: unknown }[];
}

export interface SentExchange {
  prompt: string;
  responses: SentResponse[];
}

/** Returns a result without the differences between the languages' JSON encoders and validators. */
function parseResult(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text.replace(/(?<=^The input is invalid).*/s, '');
  }
}

/** Returns the exchanges of a request that `assertStrict` accepts. */
export function exchangesOf(messages: WireMessage[]): SentExchange[] {
  const exchanges: SentExchange[] = [];
  for (const message of messages) {
    const responses = exchanges.at(-1)?.responses ?? [];
    if (message.role === 'user') {
      exchanges.push({ prompt: textOf(message), responses: [] });
    } else if (message.role === 'assistant') {
      const calls = (message.tool_calls ?? []).map(({ id, function: { name, arguments: text } }) => ({
        id,
        name,
        input: JSON.parse(text),
      }));
      responses.push({ text: textOf(message), reasoning: message.reasoning_content ?? '', calls });
    } else if (message.role === 'tool') {
      responses.at(-1)!.calls.find(({ id }) => id === message.tool_call_id)!.result = parseResult(textOf(message));
    }
  }
  return exchanges;
}

/** Returns the part of an exchange that the page also shows: its prompt, its texts and the number of its calls. */
export const visiblePart = ({ prompt, responses }: SentExchange) => ({
  prompt,
  texts: responses.map(({ text }) => text).filter((text) => text !== '' && text !== NO_ANSWER),
  calls: responses.flatMap(({ calls }) => calls).length,
});
