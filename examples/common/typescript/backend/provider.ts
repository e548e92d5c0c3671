// The model that .env configures. Any other provider of the AI SDK can replace this one.
import { createOpenAICompatible } from '@ai-sdk/openai-compatible';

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
