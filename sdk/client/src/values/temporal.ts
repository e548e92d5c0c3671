// Temporal values as parameters. They are recognized by `Symbol.toStringTag`, and this file never refers to the global
// `Temporal` or its types, so it works with a polyfill, and where Temporal is missing.

interface TemporalValue<Class extends string> {
  readonly [Symbol.toStringTag]: `Temporal.${Class}`;
}

/** The Temporal values that can replace a `Date`. */
export type TemporalTimestamp = TemporalValue<'Instant' | 'ZonedDateTime' | 'PlainDateTime' | 'PlainDate'>;

/** The Temporal values that can replace a `T`. Rows have strings for DATE, TIME and INTERVAL columns. */
type TemporalFor<T> = T extends Date
  ? TemporalTimestamp
  : string extends T
    ? TemporalValue<'PlainDate' | 'PlainTime' | 'Duration'>
    : never;

type TemporalArrayFor<T> = T extends readonly (infer Item)[]
  ? [TemporalFor<Item>] extends [never]
    ? never
    : readonly (Item | TemporalFor<Item>)[]
  : never;

/** A row or a list of parameters, whose members also accept Temporal values. */
export type WithTemporal<T> = { [Key in keyof T]: T[Key] | TemporalFor<T[Key]> | TemporalArrayFor<T[Key]> };

/** Returns the class of a Temporal value, such as `Instant`, or undefined for any other value. */
export function temporalClassOf(value: unknown): string | undefined {
  const tag = typeof value === 'object' && (value as Partial<TemporalValue<string>> | null)?.[Symbol.toStringTag];
  return typeof tag === 'string' ? /^Temporal\.(\w+)$/.exec(tag)?.[1] : undefined;
}

/**
 * Returns a Temporal value as the server reads it: in ISO 8601, without annotations, and truncated to microseconds.
 * Returns undefined if no SQL type corresponds to its class.
 */
export function formatTemporal(value: unknown): string | undefined {
  const name = temporalClassOf(value)!;
  if (!/^(Instant|(Zoned|Plain)DateTime|PlainDate|PlainTime|Duration)$/.test(name)) {
    return undefined;
  }
  // In every calendar, the string has the ISO date, followed by an annotation such as `[u-ca=hebrew]`.
  return String(name === 'ZonedDateTime' ? (value as { toInstant(): unknown }).toInstant() : value)
    .replace(/\[.*/, '')
    .replace(/(\.\d{6})\d+/, '$1');
}
