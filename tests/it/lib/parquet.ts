// Reads Parquet files with DuckDB's own reader, independently of the server.
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { makeTempDir } from './server.js';

interface Duck {
  open(path: string): Promise<unknown>;
  connect(db: unknown): Promise<unknown>;
  query(connection: unknown, sql: string): Promise<unknown>;
}

/** Runs `select` on the Parquet data, which is available as the view `file`. Returns CSV lines, header first. */
export async function parquet(content: Buffer, select = 'SELECT * FROM file'): Promise<string[]> {
  const duck = createRequire(import.meta.url)('../../../build/deps/duckdb/duckdb.node') as Duck;
  const dir = makeTempDir();
  writeFileSync(join(dir, 'in.parquet'), content);
  const connection = await duck.connect(await duck.open(':memory:'));
  await duck.query(connection, `CREATE VIEW file AS FROM read_parquet('${dir}/in.parquet')`);
  await duck.query(connection, `COPY (${select}) TO '${dir}/out.csv' (FORMAT csv, HEADER)`);
  return readFileSync(join(dir, 'out.csv'), 'utf8').trimEnd().split('\n');
}
