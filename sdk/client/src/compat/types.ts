// Type names that older applications import. Most are aliases of current types.
import type { Unsubscribe } from '../client.js';
import type { LiveEventsOptions, LiveOptions, SubscriptionEvent as ServerMessage } from '../events.js';
import type { BatchControl, Column, ColumnFlag, DataType, Health, User } from '../messages.js';
import type { QueryResponse } from '../queries.js';
import type { SocketOptions } from '../socket.js';

export type BatchStatus = BatchControl['status'];
export type FieldFlag = ColumnFlag;
export type FieldFlags = ColumnFlag[];
export type KalamDataType = DataType;
export type SchemaField = Column;
export type ErrorDetail = NonNullable<QueryResponse['error']>;
export type ResponseStatus = QueryResponse['status'];
export type HealthCheckResponse = Health;
export type LoginUserInfo = User;
export type Role = User['role'] | 'anonymous';
export type HttpVersion = 'http1' | 'http2' | 'auto';
export type TimestampFormat =
  'iso8601' | 'iso8601-date' | 'iso8601-datetime' | 'unix-ms' | 'unix-sec' | 'relative' | 'rfc2822' | 'rfc3339';

export type OnConnectCallback = NonNullable<SocketOptions['onConnect']>;
export type OnDisconnectCallback = NonNullable<SocketOptions['onDisconnect']>;
export type OnErrorCallback = NonNullable<SocketOptions['onError']>;
export type OnReceiveCallback = NonNullable<SocketOptions['onReceive']>;
export type OnSendCallback = NonNullable<SocketOptions['onSend']>;

export type SubscriptionOptions = LiveEventsOptions;
export type SubscriptionHandle = Unsubscribe;
export type LiveStreamOptions = Pick<LiveEventsOptions, 'batchSize' | 'lastRows' | 'from' | 'autoFetchBatches'>;
export type LiveRowsOptions<T> = LiveOptions<T>;
export type LiveCallback<T> = (rows: T[]) => void;
export type LiveRowsCallback<T> = LiveCallback<T>;

export type LiveEventsCallback = (event: ServerMessage) => void;
export type SubscriptionCallback = LiveEventsCallback;
/** A callback for subscription events whose rows have the type `T`. */
export type TypedLiveEventsCallback<T extends object> = (
  event: Omit<ServerMessage, 'rows' | 'old_values'> & { rows?: T[]; old_values?: T[] },
) => void;
export type TypedSubscriptionCallback<T extends object> = TypedLiveEventsCallback<T>;
