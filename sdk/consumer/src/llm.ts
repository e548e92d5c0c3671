// The interface through which a worker calls a language model, and an adapter for LangChain models.

export interface LLMMessage {
  role: 'system' | 'user' | 'assistant';
  content: string;
}
export interface LLMInput {
  messages?: LLMMessage[];
  /** A user message that is appended to `messages`. */
  prompt?: string;
  systemPrompt?: string;
  /** The `runKey` of the topic message that is being processed. */
  runKey?: string;
  change?: unknown;
}
export interface LLMAdapter {
  complete(input: LLMInput): Promise<string>;
  stream?(input: LLMInput): AsyncIterable<string>;
}
/** A worker's model. It adds the worker's system prompt to every input. */
export interface LLM {
  complete(input: string | LLMInput): Promise<string>;
  /** Yields the response in chunks, or as a single chunk if the model does not support streaming. */
  stream(input: string | LLMInput): AsyncIterable<string>;
}

export function createLLM(model: LLMAdapter, known: LLMInput): LLM {
  const full = (input: string | LLMInput) => ({ ...known, ...(typeof input === 'string' ? { prompt: input } : input) });
  return {
    complete: (input) => model.complete(full(input)),
    async *stream(input) {
      if (model.stream) {
        yield* model.stream(full(input));
      } else {
        yield await model.complete(full(input));
      }
    },
  };
}

type Content = string | { text?: string }[];
type Output = string | { content: unknown };
export interface LangChainModel {
  invoke(messages: [role: string, content: string][]): Promise<Output>;
  stream?(messages: [role: string, content: string][]): AsyncIterable<Output> | Promise<AsyncIterable<Output>>;
}

function textOf(output: Output): string {
  const content = (typeof output === 'string' ? output : output.content) as Content;
  return typeof content === 'string' ? content : content.map((part) => part.text ?? '').join('');
}

/** Adapts a LangChain chat model for the `llm` option of a worker. */
export function createLangChainAdapter(model: LangChainModel): LLMAdapter {
  const tuples = ({ systemPrompt, messages = [], prompt }: LLMInput): [string, string][] => [
    ...(systemPrompt ? [['system', systemPrompt] as [string, string]] : []),
    ...messages.map(({ role, content }): [string, string] => [role, content]),
    ...(prompt ? [['user', prompt] as [string, string]] : []),
  ];
  return {
    complete: async (input) => textOf(await model.invoke(tuples(input))),
    stream:
      model.stream &&
      async function* (input) {
        for await (const piece of await model.stream!(tuples(input))) {
          yield textOf(piece);
        }
      },
  };
}
