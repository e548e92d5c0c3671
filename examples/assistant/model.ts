// Calls a model through the chat completions API, which llama.cpp, Ollama, OpenAI, Anthropic and most others support.
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import type { ReadableStream } from 'node:stream/web';

export type ToolCall = { id: string; type: 'function'; function: { name: string; arguments: string } };
export type Message = { role: string; content: string; tool_calls?: ToolCall[]; tool_call_id?: string };
export type Tool = { name: string; description: string; inputSchema: object };

const { MODEL_URL, MODEL, MODEL_KEY } = process.env;

/** Returns the model's next message. `onText` receives its text in chunks as they arrive. */
export async function think(messages: Message[], tools: Tool[], onText: (text: string) => void) {
  const response = await fetch(`${MODEL_URL!.replace(/\/$/, '')}/chat/completions`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...(MODEL_KEY && { authorization: `Bearer ${MODEL_KEY}` }) },
    body: JSON.stringify({
      model: MODEL,
      messages,
      stream: true,
      tools: tools.map(({ name, description, inputSchema: parameters }) => ({
        type: 'function',
        function: { name, description, parameters },
      })),
    }),
  }).catch((error) => {
    throw new Error(`cannot reach the model at MODEL_URL, ${MODEL_URL}: ${error.cause?.code ?? error.message}`);
  });
  if (!response.ok) {
    throw new Error(`the model returned status ${response.status}: ${await response.text()}`);
  }

  const message: Message = { role: 'assistant', content: '' };
  for await (const line of createInterface(Readable.fromWeb(response.body as ReadableStream))) {
    const delta = line.startsWith('data: {') && JSON.parse(line.slice(6)).choices?.[0]?.delta;
    if (delta?.content) {
      message.content += delta.content;
      onText(delta.content);
    }
    for (const { index = 0, id, function: part } of delta?.tool_calls ?? []) {
      const call = ((message.tool_calls ??= [])[index] ??= {
        id,
        type: 'function',
        function: { name: part.name, arguments: '' },
      });
      call.function.arguments += part?.arguments ?? '';
    }
  }
  return message;
}
