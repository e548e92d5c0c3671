// The public API of `@kalamdb/react`.
export { KalamProvider, useKalamClient, type KalamProviderProps } from './context.js';
export { useLiveQuery, type LiveQueryOptions, type LiveQueryResult } from './live_query.js';
export { useRefusedWrites, useUser } from './state.js';
export { WhenVisible, type WhenVisibleProps } from './visible.js';
