// Named constants for the strings in subscription events, and the `UserId` type.

export const MessageType = {
  SubscriptionAck: 'subscription_ack',
  InitialDataBatch: 'initial_data_batch',
  Change: 'change',
  Error: 'error',
} as const;
export type MessageType = (typeof MessageType)[keyof typeof MessageType];

export const ChangeType = { Insert: 'insert', Update: 'update', Delete: 'delete' } as const;
export type ChangeType = (typeof ChangeType)[keyof typeof ChangeType];

/** A user id. The type is branded so that other strings cannot be passed by mistake. */
export type UserId = string & { readonly __brand: 'UserId' };
export const UserId = (id: string): UserId => id as UserId;
