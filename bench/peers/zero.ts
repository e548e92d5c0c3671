// The chat on Zero, which needs PostgreSQL, zero-cache and the application's API server (zero_app.mjs).
import assert from 'node:assert/strict';
import { copyFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { Postgres } from '../../tests/it/lib/pg.js';
import { makeTempDir } from '../../tests/it/lib/server.js';
import { INSTALLED, startServer } from './processes.js';
import { BODY, type Data, PAGE_ROWS, type Product, tablesSql } from './workload.js';

const API = 'http://127.0.0.1:3000';
const CACHE = 'http://127.0.0.1:4848';

export async function startZero(data: Data): Promise<Product> {
  const postgres = await Postgres.start(['listen_addresses=127.0.0.1', 'wal_level=logical', 'fsync=on']);
  const admin = await postgres.connect();
  // The separate databases keep Zero's own records out of the changes that PostgreSQL decodes.
  for (const sql of [tablesSql('public', data), 'ANALYZE', 'CREATE DATABASE cvr', 'CREATE DATABASE change']) {
    assert.equal((await admin.query(sql)).error, undefined);
  }

  const dir = makeTempDir();
  const app = join(dir, 'zero_app.mjs');
  copyFileSync(join(import.meta.dirname, 'zero_app.mjs'), app);
  symlinkSync(join(INSTALLED, 'zero/node_modules'), join(dir, 'node_modules'));
  const env = {
    NODE_ENV: 'production',
    DO_NOT_TRACK: '1',
    ZERO_ENABLE_TELEMETRY: 'false',
    ZERO_LOG_LEVEL: 'error',
    ZERO_ADMIN_PASSWORD: crypto.randomUUID(),
    ZERO_UPSTREAM_DB: 'postgres://postgres@127.0.0.1/postgres',
    ZERO_CVR_DB: 'postgres://postgres@127.0.0.1/cvr',
    ZERO_CHANGE_DB: 'postgres://postgres@127.0.0.1/change',
    ZERO_QUERY_URL: `${API}/query`,
    ZERO_MUTATE_URL: `${API}/mutate`,
    ZERO_ENABLE_CRUD_MUTATIONS: 'false',
  };
  const [{ openPage }] = await Promise.all([
    import(app),
    startServer([process.execPath, app, 'serve', new URL(API).port], dir, API, env),
    startServer([process.execPath, 'node_modules/.bin/zero-cache'], dir, CACHE, env),
  ]);
  return { open: (member, listener) => openPage({ url: CACHE, limit: PAGE_ROWS, body: BODY, ...member }, listener) };
}
