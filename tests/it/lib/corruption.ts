// Corrupts the files of a running server, and reads the problems that it reports.
import assert from 'node:assert/strict';
import { closeSync, openSync, readFileSync, readSync, rmSync, statSync, truncateSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { filesBelow } from './encryption.js';
import type { Server } from './server.js';

export const MESSAGES = `CREATE NAMESPACE chat; CREATE SHARED TABLE chat.messages (id INT PRIMARY KEY, body TEXT);
  INSERT INTO chat.messages SELECT n, md5(n::text) FROM generate_series(1, 9000) n`;

/** Inverts one bit in the middle of a file, without truncating it for a moment. A second call repairs the file. */
export function toggleBit(file: string): void {
  const fd = openSync(file, 'r+');
  const at = statSync(file).size >> 1;
  const byte = Buffer.alloc(1);
  readSync(fd, byte, 0, 1, at);
  byte[0] ^= 1;
  writeSync(fd, byte, 0, 1, at);
  closeSync(fd);
}

/** Returns the largest table file of the store, which has the rows of MESSAGES after a restart. */
export function largestTableFile(server: Server): string {
  const files = filesBelow(join(server.dataDir, 'rocksdb')).filter((file) => file.endsWith('.sst'));
  assert.ok(files.length > 0);
  const sizeOf = (file: string) => statSync(file, { throwIfNoEntry: false })?.size ?? 0; // compactions delete files
  return files.sort((a, b) => sizeOf(b) - sizeOf(a))[0];
}

const manifestOf = (store: string) => join(store, readFileSync(join(store, 'CURRENT'), 'utf8').trim());

/** Ways in which the directory of a stopped server's store loses data, and the errors of the next start. */
export const LOSSES: Record<string, { inflict: (store: string) => void; error: RegExp }> = {
  CURRENT: { inflict: (store) => rmSync(join(store, 'CURRENT')), error: /CURRENT is missing/ },
  MANIFEST: { inflict: (store) => rmSync(manifestOf(store)), error: /MANIFEST-\d+: the file is missing/ },
  'end of the MANIFEST': {
    inflict: (store) => truncateSync(manifestOf(store), statSync(manifestOf(store)).size >> 1),
    error: /MANIFEST-\d+: the file is truncated/,
  },
  directory: { inflict: (store) => rmSync(store, { recursive: true }), error: /rocksdb is missing/ },
};

/** Returns the names of the critical problems. */
export async function criticalProblems(server: Server): Promise<unknown[]> {
  return (await server.root().rows("SELECT problem FROM system.problems WHERE severity = 'critical'")).flat();
}
