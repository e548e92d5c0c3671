// Tests the Prisma 7 client on tables that Prisma Migrate created.
//
// Version 7 runs migrations with a binary that it downloads from the vendor and that is not in any package registry.
// Version 6 includes the same engine as WebAssembly, so it runs the migrations here. That version cannot introspect any
// database through its adapter, including PostgreSQL, so `db push`, `db pull` and `migrate dev` are not tested.
import assert from 'node:assert/strict';
import { installed, missing, testExample } from '../example.js';

const config = `
  import { PrismaPg } from '@prisma/adapter-pg';
  export default {
    experimental: { adapter: true }, engine: 'js', schema: 'schema.prisma',
    adapter: async () => new PrismaPg({ connectionString: process.env.DATABASE_URL }),
  };`;

testExample('Prisma', { skip: missing('prisma') ?? missing('prisma6') }, async (example) => {
  example.usePackages('prisma');
  // A dummy path prevents Prisma from downloading its engine binaries.
  example.env.PRISMA_SCHEMA_ENGINE_BINARY = example.env.PRISMA_QUERY_ENGINE_LIBRARY = '/bin/false';
  await example.shell(`psql -c 'DROP TABLE books'; mkdir six; ln -s '${installed('prisma6', 'node_modules')}' six`);
  const schema = example.read('schema.prisma').replace('"postgresql"', '$&\n  url = env("DATABASE_URL")');
  example.write('six/schema.prisma', schema);
  example.write('six/prisma.config.mjs', config);
  const prisma = (command: string) => example.shell(`cd six; node_modules/.bin/prisma ${command}`);

  const first = await prisma('migrate diff --from-empty --to-schema-datamodel schema.prisma --script');
  example.write('six/migrations/1_first/migration.sql', first.slice(first.indexOf('-- Create')));
  assert.match(await prisma('migrate deploy'), /successfully applied/);
  await example.run();

  const more = 'name String? @db.VarChar(80)\n@@index([name])';
  example.write('six/next.prisma', schema.replace('posts Post[]', `$&\n${more}`));
  const second = await prisma(
    'migrate diff --from-schema-datamodel schema.prisma --to-schema-datamodel next.prisma --script',
  );
  example.write('six/migrations/2_second/migration.sql', second.slice(second.indexOf('-- Alter')));
  assert.match(await prisma('migrate deploy'), /2_second[^]*successfully applied/);
  assert.match(await prisma('migrate status'), /up to date/);
});
