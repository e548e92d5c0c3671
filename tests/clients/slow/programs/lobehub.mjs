// Runs the migrations of LobeHub twice with Drizzle's migrator, as LobeHub does, and prints the size of the schema.
import { drizzle } from 'drizzle-orm/node-postgres';
import { migrate } from 'drizzle-orm/node-postgres/migrator';
import { pool, show } from './common.mjs';

const migrationsFolder = `${process.env.LOBEHUB}/package/packages/database/migrations`;
await migrate(drizzle(pool), { migrationsFolder });
await migrate(drizzle(pool), { migrationsFolder });
for (const source of [
  'drizzle.__drizzle_migrations',
  "pg_tables WHERE schemaname = 'public'",
  "pg_indexes WHERE schemaname = 'public'",
  "information_schema.columns WHERE table_schema = 'public'",
  "pg_constraint WHERE contype = 'f'",
]) {
  show(source, (await pool.query(`SELECT count(*) FROM ${source}`)).rows[0].count);
}
