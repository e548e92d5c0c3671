// The interface through which a worker calls a language model.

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
