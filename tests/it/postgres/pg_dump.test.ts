// Tests pg_dump 15. tests/clients/pg_dump.test.ts tests a current version, with pgvector.
import { describe } from 'node:test';
import { Postgres, pgBin } from '../lib/pg.js';
import { testPgDump } from '../lib/pgdump.js';

describe('pg_dump 15', { skip: Postgres.missing() }, () => testPgDump(pgBin, false));
