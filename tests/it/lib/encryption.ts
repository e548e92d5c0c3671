// Helpers for tests of encryption at rest.
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

export const masterKey = (digit: string): string => `hex:${digit.repeat(64)}`;

/** Returns the paths of all files below the directory, in order. */
export const filesBelow = (dir: string): string[] =>
  readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .sort();

/** Returns the files whose path or contents include the text. No server may be writing to the directory. */
export const filesWith = (dir: string, text: string): string[] =>
  filesBelow(dir).filter((file) => file.includes(text) || readFileSync(file).includes(text));

/** Returns a value that changes if any file below the directory does. */
export const digestFiles = (dir: string): string[] =>
  filesBelow(dir).map((file) => `${file} ${createHash('md5').update(readFileSync(file)).digest('hex')}`);

/** Inverts one bit of a file. A negative offset counts from the end. */
export function flipBit(file: string, offset: number): void {
  const bytes = readFileSync(file);
  bytes[offset < 0 ? bytes.length + offset : offset]! ^= 1;
  writeFileSync(file, bytes);
}
