// Messages of topics: what comes over the wire, and what a worker gets of it.
import { plainValue, type DataType, type TopicMessage } from '@kalamdb/client';

/** Where a group begins that is new; later it goes on where it was. */
export type ConsumeStart = 'latest' | 'earliest' | number | { offset: number } | { Offset: number };

export interface ConsumeRequest {
  /** `namespace.topic` */
  topic: string;
  group_id: string;
  /** `latest` when it is not given: what comes after the group's first request. */
  start?: ConsumeStart;
  /** The most messages of one answer: 10 when it is not given. */
  batch_size?: number;
  /** One partition alone. Without it messages come from all of them. */
  partition_id?: number;
  /** How long the server waits for a message, at most 20; 0 answers at once. */
  timeout_seconds?: number;
}

export interface ConsumeMessage<T = Record<string, unknown>> {
  topic: string;
  group_id: string;
  partition_id: number;
  /** Its place in the partition: 0, 1, 2 … */
  offset: number;
  /** The row's primary key as text, or the key that it was published with. */
  key?: string;
  op: 'Insert' | 'Update' | 'Delete' | 'Publish';
  timestamp_ms: number;
  /** Whose row it is. */
  user: string;
  /** The row, with values as a query gives them; or what was published, parsed when it is JSON. */
  payload: T;
  /** The same as `payload`. */
  value: T;
  /** 1 for the first time that the group gets it. */
  delivery_count: number;
}

/**
 * The payload of a message from a standing query: the columns that it selects, and its name. `op` is `Insert` when the
 * row has entered the answer, `Update` when it has changed there, and `Delete` when it has left.
 *
 *     runConsumer<QueryRow<{ id: string; title: string }>>({ topic: 'app.due', … });
 */
export type QueryRow<T = Record<string, unknown>> = T & { _query: string };

export interface ConsumeResponse<T = Record<string, unknown>> {
  messages: ConsumeMessage<T>[];
  next_offset: number;
  has_more: boolean;
}

export function startOnWire(start: ConsumeStart = 'latest'): 'Latest' | 'Earliest' | { Offset: number } {
  if (typeof start === 'string') {
    return start.toLowerCase() === 'earliest' ? 'Earliest' : 'Latest';
  }
  return { Offset: typeof start === 'number' ? start : 'offset' in start ? start.offset : start.Offset };
}

export function readMessage<T>(group_id: string, message: TopicMessage): ConsumeMessage<T> {
  const { topic_id: topic, payload: base64, types = {}, key, user = '', op, ...rest } = message;
  const payload = parse(base64) as T;
  convert(payload as Row, types);
  return { ...rest, topic, group_id, key: key ?? undefined, user, op: op as 'Insert', payload, value: payload };
}

interface Row {
  [column: string]: unknown;
  _changes?: Record<string, Record<string, unknown>>;
}

/** Gives a row the values that a query would, also in `_changes`. */
function convert(row: Row, types: Record<string, DataType>): void {
  for (const [name, type] of Object.entries(types)) {
    for (const [values, key] of [[row, name], [row._changes?.[name], 'old'], [row._changes?.[name], 'new']] as const) {
      if (values && key in values) {
        values[key] = plainValue(values[key], type);
      }
    }
  }
}

function parse(base64: string): unknown {
  const text = new TextDecoder().decode(Uint8Array.from(atob(base64), (c) => c.charCodeAt(0)));
  const value = plainValue(text, 'Json');
  return value === undefined ? text : value;
}
