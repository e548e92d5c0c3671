// Pushes a schema with arrays and several kinds of index twice with drizzle-kit, uses it, and pulls it.
import { execSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { arrayContains, arrayOverlaps } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { pool, show } from './common.mjs';

writeFileSync(
  'schema.mjs',
  `import { index, integer, pgTable, serial, text } from 'drizzle-orm/pg-core';
  export const posts = pgTable(
    'posts',
    { id: serial().primaryKey(), title: text(), likes: integer(), tags: text().array().notNull().default(['new']) },
    (t) => [index('popular').on(t.title, t.likes.desc()), index('tagged').using('gin', t.tags)],
  );`,
);
const kit = (command) =>
  execSync(`node_modules/.bin/drizzle-kit ${command} --dialect postgresql --url "$DATABASE_URL"`, { encoding: 'utf8' });
for (const run of ['first', 'second']) {
  show(`${run} push`, /Changes applied|No changes detected/.exec(kit('push --schema schema.mjs')));
}
const { posts } = await import('./schema.mjs');
const db = drizzle(pool);
await db.insert(posts).values([{ title: 'Emma', tags: ['old', 'a, b'] }, { title: 'Dune' }]);
show(
  'contains',
  await db
    .select()
    .from(posts)
    .where(arrayContains(posts.tags, ['new'])),
);
show(
  'deleted',
  await db
    .delete(posts)
    .where(arrayOverlaps(posts.tags, ['old', 'rare']))
    .returning(),
);
kit('pull');
// The operator classes that drizzle-kit reports depend on the order of an unsorted result.
console.log(
  readFileSync('drizzle/schema.ts', 'utf8')
    .replace(/^import.*\s+|\.op\("\w+"\)/gm, '')
    .trim(),
);
