// A stand-in that demonstrates streaming, a tool call and an approval until .env configures a model.
import { type LanguageModel, simulateReadableStream } from 'ai';

type Model = Extract<LanguageModel, { specificationVersion: 'v4' }>;
type Chunk = Awaited<ReturnType<Model['doStream']>>['stream'] extends ReadableStream<infer T> ? T : never;

const SCRIPT = [
  {
    text: '**This reply is scripted,** because no language model is configured yet. First, I search your notes.',
    call: { toolName: 'search_notes', input: '{"query":"spare key"}' },
  },
  {
    text: 'A tool that writes needs your approval. You can reload the page first, or decide on another device.',
    call: { toolName: 'add_memory', input: '{"body":"I am trying KalamDB"}' },
  },
  {
    text: 'To connect a model, copy `.env.example` to `.env`, set `OPENAI_MODEL` and the key, and restart the backend.',
  },
];

export const scriptedModel: Model = {
  specificationVersion: 'v4',
  provider: 'scripted',
  modelId: 'scripted',
  supportedUrls: {},
  doGenerate: () => Promise.reject(new Error('the scripted model only streams')),
  async doStream({ prompt }) {
    const reply = prompt.slice(prompt.findLastIndex(({ role }) => role === 'user'));
    const { text, call } = SCRIPT[reply.filter(({ role }) => role === 'assistant').length] ?? SCRIPT.at(-1);
    const usage = {
      inputTokens: { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0 },
      outputTokens: { total: 1, text: 1, reasoning: 0 },
    };
    const chunks: Chunk[] = [
      { type: 'text-start', id: '0' },
      ...text.split(/(?= )/).map((delta): Chunk => ({ type: 'text-delta', id: '0', delta })),
      { type: 'text-end', id: '0' },
      ...(call ? [{ type: 'tool-call' as const, toolCallId: crypto.randomUUID(), ...call }] : []),
      { type: 'finish', finishReason: { unified: call ? 'tool-calls' : 'stop', raw: undefined }, usage },
    ];
    return { stream: simulateReadableStream({ chunks, chunkDelayInMs: 30 }) };
  },
};
