// The public API of `@kalamdb/consumer`.
export { Auth, KalamError, type AuthCredentials, type AuthProvider, type ClientOptions } from '@kalamdb/client';
export {
  createConsumerClient,
  KalamConsumerClient,
  KalamConsumerClient as default,
  type ConsumerClient,
} from './client.js';
export type { ConsumeContext, ConsumerHandle, ConsumerHandler, ConsumerRequest } from './consumer.js';
export {
  createLangChainAdapter,
  type LangChainModel,
  type LLM,
  type LLMAdapter,
  type LLMInput,
  type LLMMessage,
} from './llm.js';
export type { ConsumeMessage, ConsumeRequest, ConsumeResponse, ConsumeStart } from './messages.js';
export type { RetryPolicy } from './retry.js';
export {
  runAgent,
  runConsumer,
  type Change,
  type ConsumerClientLike,
  type OlderContext,
  type RunConsumerOptions,
  type RunContext,
} from './run.js';
export type { Sql, Transaction } from './sql.js';
