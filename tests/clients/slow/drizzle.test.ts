// Drizzle and its kit: two migrations, queries, and reading the catalog.
import assert from 'node:assert/strict';
import { missing, testExample } from '../example.js';

testExample('Drizzle', { skip: missing('node') }, async (example) => {
  example.usePackages('node');
  await example.run();
  const kit = (command: string) => example.shell(`node_modules/.bin/drizzle-kit ${command}`);

  // A second migration, over tables that are there.
  example.write('schema.mjs', example.read('schema.mjs').replace('title: text()', 'likes: integer().default(0), $&'));
  await kit('generate');
  await kit('migrate');
  assert.equal(await example.shell(`psql -Atc 'SELECT count(*) FROM drizzle.__drizzle_migrations'`), '2');

  // What it reads from the catalog is what it has made.
  await example.shell(`psql -c 'DROP TABLE books'`);
  assert.match(await kit('push --verbose'), /No changes detected/);
  await kit('pull');
  assert.match(example.read('drizzle/schema.ts'), /likes: integer\(\)\.default\(0\)[^]*onDelete\("cascade"\)/);
});
