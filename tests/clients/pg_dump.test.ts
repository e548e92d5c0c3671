// Tests pg_dump 18, whose output is loaded into PostgreSQL 18 with pgvector.
import { execFileSync } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { describe } from 'node:test';
import { testPgDump } from '../it/lib/pgdump.js';
import { installed, missing } from './example.js';

describe('pg_dump 18', { skip: missing('postgres18') }, () => {
  // The server may run as the user "postgres", which cannot read a checkout in root's home directory.
  const copy = mkdtempSync('/tmp/kalamdb-pg18-');
  process.on('exit', () => rmSync(copy, { recursive: true, force: true }));
  chmodSync(copy, 0o755);
  execFileSync('cp', ['-a', installed('postgres18', 'env'), copy]);
  testPgDump(`${copy}/env/bin`, true);
});
