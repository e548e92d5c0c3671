// The model that .env configures. Any other provider of the AI SDK can replace this one.
import { createOpenAICompatible } from '@ai-sdk/openai-compatible';
import { APICallError, type FinishReason } from 'ai';

const { OPENAI_BASE_URL, OPENAI_API_KEY, OPENAI_MODEL } = process.env;
const baseURL = OPENAI_BASE_URL || 'https://api.openai.com/v1';
// OpenAI's newer models reject the older name of the output limit, and other servers can ignore the newer one.
const LIMIT = new URL(baseURL).host === 'api.openai.com' ? 'max_completion_tokens' : 'max_tokens';

export const provider = createOpenAICompatible({
  name: 'provider',
  baseURL,
  apiKey: OPENAI_API_KEY || 'none', // A local model needs no key.
  includeUsage: true,
  transformRequestBody: ({ max_tokens, ...body }) => ({ ...body, [LIMIT]: max_tokens }),
});
export const configuredModel = OPENAI_MODEL ? provider(OPENAI_MODEL) : undefined;

export const INCOMPLETE = 'The model stopped before the end of its reply.';
export const isComplete = (reason: FinishReason) => !['length', 'content-filter', 'error'].includes(reason);

const REASONS: Record<number, string> = {
  401: 'The model provider rejected the API key',
  404: 'The model provider does not have the configured model',
  429: "The model provider's rate limit or budget is exhausted",
};

/** Logs a provider's error, which can quote the key, and returns a message that users may see. */
export function explain(error: unknown): string {
  console.error('the model failed:', error instanceof Error ? error.message : error);
  const status = (APICallError.isInstance(error) && error.statusCode) || 0;
  return status >= 400
    ? `${REASONS[status] ?? 'The model provider reported an error'} (HTTP ${status}).`
    : 'The connection to the model failed.';
}
