import { toBigInt } from './convert.js';

/**
 * A `_seq` value: the position of a change among all changes on the server, from which a live query can resume. From
 * the highest bits down, it contains a timestamp in milliseconds, a 10-bit node id and a 12-bit counter.
 */
export class SeqId {
  /** The epoch of the timestamp, 2024-01-01, in milliseconds since 1970. */
  static readonly EPOCH = 1704067200000n;

  private constructor(private readonly value: bigint) {}

  /** Throws a `TypeError` if `value` is not an integer or a string that contains one. */
  static from(value: SeqId | bigint | number | string): SeqId {
    const raw = value instanceof SeqId ? value.value : value;
    const n = typeof raw === 'bigint' ? raw : toBigInt(raw);
    if (n === null) {
      throw new TypeError(`not a _seq: ${String(value)}`);
    }
    return new SeqId(n);
  }

  static zero(): SeqId {
    return new SeqId(0n);
  }

  toBigInt(): bigint {
    return this.value;
  }
  /** Returns the value as a number. Current values exceed 2^53 and are rounded, so do not resume from the result. */
  toNumber(): number {
    return Number(this.value);
  }
  toString(): string {
    return String(this.value);
  }
  /** Returns a number if that is exact, and otherwise a string. */
  toJSON(): string | number {
    return Number.isSafeInteger(this.toNumber()) ? this.toNumber() : this.toString();
  }

  timestampMillis(): number {
    return Number((this.value >> 22n) + SeqId.EPOCH);
  }
  timestampSeconds(): number {
    return Math.floor(this.timestampMillis() / 1000);
  }
  toDate(): Date {
    return new Date(this.timestampMillis());
  }
  ageSeconds(): number {
    return Math.floor((Date.now() - this.timestampMillis()) / 1000);
  }
  workerId(): number {
    return Number((this.value >> 12n) & 1023n);
  }
  sequence(): number {
    return Number(this.value & 4095n);
  }

  equals(other: SeqId): boolean {
    return this.value === other.value;
  }
  compareTo(other: SeqId): number {
    if (this.value < other.value) {
      return -1;
    }
    return this.value > other.value ? 1 : 0;
  }
}
