// The React context through which hooks find their client.
import type { Client, PageSchema } from '@kalamdb/client';
import { createContext, createElement, useContext, type ReactElement, type ReactNode } from 'react';

const Context = createContext<Client | undefined>(undefined);

export interface KalamProviderProps {
  client: Client;
  children?: ReactNode;
}

/** Provides a client to the components inside it. It does not connect or disconnect the client. */
export function KalamProvider({ client, children }: KalamProviderProps): ReactElement {
  return createElement(Context.Provider, { value: client }, children);
}

/**
 * Returns `explicit` if it is set, and otherwise the client of the nearest `KalamProvider`. Throws if there is neither.
 */
export function useKalamClient(explicit?: Client): Client<PageSchema> {
  return useAnyClient(explicit) as never;
}

/** Works like `useKalamClient`, but the result is not restricted to the page's schema. */
export function useAnyClient(explicit?: Client): Client {
  const client = useContext(Context);
  if (!(explicit ?? client)) {
    throw new Error('no client; wrap the component in <KalamProvider client={…}>');
  }
  return explicit ?? client!;
}
