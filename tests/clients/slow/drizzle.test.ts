// Tests Drizzle and drizzle-kit: two migrations, queries, and schema introspection.
import assert from 'node:assert/strict';
import { missing, testExample } from '../example.js';

testExample('Drizzle', { skip: missing('node') }, async (example) => {
  example.usePackages('node');
  await example.run();
  const kit = (command: string) => example.shell(`node_modules/.bin/drizzle-kit ${command}`);

  // Run a second migration, which alters existing tables.
  example.write('schema.mjs', example.read('schema.mjs').replace('title: text()', 'likes: integer().default(0), $&'));
  await kit('generate');
  await kit('migrate');
  assert.equal(await example.shell(`psql -Atc 'SELECT count(*) FROM drizzle.__drizzle_migrations'`), '2');

  // The schema that drizzle-kit reads from the catalog must match the one that it created.
  await example.shell(`psql -c 'DROP TABLE books'`);
  assert.match(await kit('push --verbose'), /No changes detected/);
  await kit('pull');
  assert.match(example.read('drizzle/schema.ts'), /likes: integer\(\)\.default\(0\)[^]*onDelete\("cascade"\)/);
});
