// Verifies at compile time that every type exported by the three earlier client versions still exists.
import type {
  AuthCredentials, AuthProvider, AuthProviderRetryOptions, BasicAuthCredentials, BatchControl, BatchStatus,
  ChangeTypeRaw, ClientOptions, ConnectionError, DisconnectReason, ErrorDetail, FieldFlag, FieldFlags, FileRefContext,
  FileRefData, HealthCheckResponse, HttpVersion, JsonValue, JwtAuthCredentials, KalamDataType, LiveCallback,
  LiveCheckpoint, LiveEventsCallback, LiveEventsOptions, LiveGetKey, LiveOptions, LiveRowsCallback, LiveRowsOptions,
  LiveStreamOptions, LogEntry, LogListener, LoginResponse, LoginUserInfo, OnConnectCallback, OnDisconnectCallback,
  OnErrorCallback, OnReceiveCallback, OnSendCallback, QueryResponse, QueryResult, ResponseStatus, Role, RowData,
  SchemaField, ServerMessage, SubscriptionCallback, SubscriptionErrorEvent, SubscriptionHandle, SubscriptionInfo,
  SubscriptionOptions, TimestampFormat, TypedLiveEventsCallback, TypedSubscriptionCallback, Unsubscribe, UploadProgress,
} from 'kalam-link';

export type All = [
  AuthCredentials, AuthProvider, AuthProviderRetryOptions, BasicAuthCredentials, BatchControl, BatchStatus,
  ChangeTypeRaw, ClientOptions, ConnectionError, DisconnectReason, ErrorDetail, FieldFlag, FieldFlags, FileRefContext,
  FileRefData, HealthCheckResponse, HttpVersion, JsonValue, JwtAuthCredentials, KalamDataType, LiveCallback<RowData>,
  LiveCheckpoint, LiveEventsCallback, LiveEventsOptions, LiveGetKey<RowData>, LiveOptions<RowData>,
  LiveRowsCallback<RowData>, LiveRowsOptions<RowData>, LiveStreamOptions, LogEntry, LogListener, LoginResponse,
  LoginUserInfo, OnConnectCallback, OnDisconnectCallback, OnErrorCallback, OnReceiveCallback, OnSendCallback,
  QueryResponse, QueryResult, ResponseStatus, Role, RowData, SchemaField, ServerMessage, SubscriptionCallback,
  SubscriptionErrorEvent, SubscriptionHandle, SubscriptionInfo, SubscriptionOptions, TimestampFormat,
  TypedLiveEventsCallback<RowData>, TypedSubscriptionCallback<RowData>, Unsubscribe, UploadProgress,
];

// Checks that values which applications construct themselves still match the exported types.
const response: QueryResponse = {
  status: 'success',
  results: [{ schema: [{ name: 'id', data_type: 'BigInt', index: 0 }], rows: [[1]], row_count: 1 }],
};
const failure: QueryResponse = { status: 'error', results: [], error: { code: 'NOT_FOUND', message: 'No such table' } };
const onEvent: TypedSubscriptionCallback<{ id: string }> = (event) => {
  if (event.type === 'change' && event.rows) {
    const ids: string[] = event.rows.map((row) => row.id);
    console.log(ids);
  }
};
export const examples = [response, failure, onEvent];
