// The public API of `@kalamdb/react`.
export { KalamProvider, useKalamClient, type KalamProviderProps } from './context.js';
export { useLiveQuery, type LiveQueryOptions, type LiveQueryResult } from './live_query.js';
export { useRefusedWrites, useUser } from './state.js';
export { WhenVisible, type WhenVisibleProps } from './visible.js';
export { LiveQueries, LiveQuery, useLiveQueries, useLiveSelection } from './contexts.js';
export {
  useMutationActions,
  useMutationState,
  type MutationActions,
  type MutationState,
  type RowKey,
} from './mutations.js';
export type { LiveQueryContext, LiveQueryDefinition, LiveQueriesContext } from './contexts.js';
