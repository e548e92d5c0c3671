// Calls the language model and the embedding model that .env configures.

const { OPENAI_BASE_URL, OPENAI_API_KEY, OPENAI_MODEL } = process.env;
export const EMBEDDING_MODEL = process.env.OPENAI_EMBEDDING_MODEL || null;
const TIMEOUT_MS = 60_000;

export type Prompt = { role: 'system' | 'user' | 'assistant'; content: string }[];

const NOT_CONFIGURED = `**No language model is configured yet,** so this is a fixed text from the TypeScript worker.

Copy \`.env.example\` to \`.env\`, set these variables, and restart the backend:

\`\`\`sh
OPENAI_API_KEY=your-key
OPENAI_MODEL=gpt-4.1-mini
\`\`\`
`;

const REASONS: Record<number, string> = {
  401: 'The model provider rejected the API key',
  404: 'The model provider does not have the configured model',
  429: "The model provider's rate limit or budget is exhausted",
};

/** A failure whose message users may see. The provider's own message is only logged, as it can quote the key. */
export class ModelError extends Error {}

/** Sends a request to the provider. Rejects with a ModelError unless the status is 2xx. */
async function post(path: string, body: object, signal: AbortSignal): Promise<Response> {
  const base = (OPENAI_BASE_URL || 'https://api.openai.com/v1').replace(/\/$/, '');
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${OPENAI_API_KEY || 'none'}` };
  const response = await fetch(base + path, { method: 'POST', headers, body: JSON.stringify(body), signal });
  if (!response.ok) {
    const reason = REASONS[response.status] ?? 'The model provider reported an error';
    throw new ModelError(`${reason} (HTTP ${response.status}).`, { cause: await response.text() });
  }
  return response;
}

/** Yields the JSON objects of a response with server-sent events. Closes the response if the caller stops early. */
async function* events(response: Response) {
  let rest = '';
  for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + text).split('\n');
    rest = lines.pop()!;
    for (const line of lines.filter((one) => /^data: ?\{/.test(one))) {
      yield JSON.parse(line.slice('data:'.length));
    }
  }
}

/**
 * Yields the pieces of the model's reply, until `signal` is aborted. Throws a ModelError if the reply is missing or
 * incomplete. Node ends a request that receives nothing for five minutes.
 */
export async function* complete(messages: Prompt, signal: AbortSignal): AsyncGenerator<string> {
  if (!OPENAI_MODEL) {
    yield NOT_CONFIGURED;
    return;
  }

  let finish: string | undefined;
  try {
    const response = await post('/chat/completions', { model: OPENAI_MODEL, messages, stream: true }, signal);
    for await (const { choices } of events(response)) {
      const choice = choices?.[0];
      finish = choice?.finish_reason ?? finish;
      if (choice?.delta?.content) {
        yield choice.delta.content;
      }
    }
  } catch (error) {
    if (signal.aborted) {
      return;
    }
    console.error('the model failed:', error);
    throw error instanceof ModelError ? error : new ModelError('The connection to the model failed.');
  }
  if (!finish || finish === 'length' || finish === 'content_filter') {
    throw new ModelError('The model stopped before the end of its reply.');
  }
}

/** Returns a vector for each text. Returns null if there is no model or it fails, so that callers use only words. */
export async function embed(texts: string[]): Promise<number[][] | null> {
  if (!EMBEDDING_MODEL) {
    return null;
  }

  const vectors: number[][] = [];
  try {
    // Some providers accept no larger batches.
    for (let start = 0; start < texts.length; start += 32) {
      const body = { model: EMBEDDING_MODEL, input: texts.slice(start, start + 32) };
      const response = await post('/embeddings', body, AbortSignal.timeout(TIMEOUT_MS));
      const { data } = (await response.json()) as { data: { embedding: number[] }[] };
      vectors.push(...data.map((item) => item.embedding));
    }
  } catch (error) {
    console.error('the embedding model failed:', error);
    return null;
  }
  return vectors;
}
