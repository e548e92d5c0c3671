// Releases features of the team chat that have never run, from fresh clones, and uses them on a production server.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { createProject } from '../it/lib/project.js';
import { Server } from '../it/lib/server.js';
import { test } from '../it/lib/test.js';

const GIT = 'git -c user.name=Ada -c user.email=ada@example.org';

/** Creates a repository with the template, and a server with its first release. */
async function start(t: TestContext) {
  const p = createProject(t, {}, process.env);
  const server = await Server.start({ config: { 'security.user_statements': 'listed' } });
  t.after(() => server.stop());
  await server.createUser('backend', 'service');
  const commit = () => p.run(`cd app && git add -A && ${GIT} commit -qm change`);

  // This ssh does what activate.sh does to the database, with the options that release.sh passes to it.
  p.write(
    'bin/ssh',
    `#!/bin/sh -e
    cd "$(mktemp -d)" && tar xz
    KALAMDB_URL=${server.url} KALAMDB_TOKEN=${server.rootToken()} kalam migrate \${2##*activate.sh}`,
  );
  const release = (options = '', status = 0) =>
    p.run(
      `rm -rf clone && git clone -q app clone && PATH=$PWD/bin:$PATH sh clone/deploy/release.sh ${options} root@host`,
      status,
    );

  await p.run(`chmod +x bin/ssh && kalam init --template team-chat app && cd app && git init -qb main &&
    sed -i s/example.com/example.org/ deploy/*`);
  await commit();
  await release();
  const client = createClient({ url: server.url, auth: Auth.jwt((await server.createUser('ada')).token!) });
  t.after(() => client.disconnect());
  return { p, client, commit, release };
}

test('a release names each statement that production would reject, and works after the remedies', async (t) => {
  const { p, client, commit, release } = await start(t);
  const COUNT = 'SELECT count(*) AS n FROM team.drafts';
  const page = `import { client } from './client'; import { COUNT } from './queries';
    export async function use() {
      await client.insert('team.drafts', { body: 'a', scan: new File(['a'], 'a.txt') });
      await client.update('team.drafts', 1, { body: 'b' });
      const drafts = client.watch('team.drafts');
      await drafts.remove(drafts.getSnapshot().rows[0]);
      await client.call('team.shout', { word: 'a' });
      await client.sql(COUNT);
    }`;
  p.write('app/web/src/drafts.ts', page);
  p.write('app/web/src/queries.ts', `export const COUNT = '${COUNT}';\n${p.read('app/web/src/queries.ts')}`);
  p.write(
    'app/migrations/20300101000000_drafts.sql',
    `CREATE USER TABLE team.drafts (id SERIAL PRIMARY KEY, body TEXT, scan FILE);
    CREATE FUNCTION team.shout(word TEXT) RETURNS TEXT LANGUAGE sql AS $$SELECT upper(word)$$;\n`,
  );

  /** Applies the printed remedies to a migration, and releases the result. */
  async function followErrors(output: string, migration: string) {
    const entries = new Set(output.match(/ALLOW [A-Z]+ [^"'\n;]*(?=["'\n;])/g));
    p.write(migration, p.read(migration) + [...entries].map((entry) => `${entry};\n`).join(''));
    await p.run('cd app && kalam allow');
    await commit();
    await release();
  }
  await commit();
  const output = await release('', 1);
  console.log(output);
  assert.match(output, /^unlisted web\/src\/queries.ts:1: SELECT count/m);
  assert.deepEqual([...new Set(output.match(/(?<=^src\/drafts.ts\()\d+/gm))], ['3', '4', '5', '6', '7']);
  await followErrors(output, 'app/migrations/20300101000000_drafts.sql');

  await client.insert('team.drafts', { body: 'a', scan: new File(['a'], 'a.txt') });
  await client.update('team.drafts', 1, { body: 'b' });
  const drafts = client.watch('team.drafts');
  await drafts.ready();
  await drafts.remove(drafts.getSnapshot().rows[0]);
  assert.equal(await client.call('team.shout', { word: 'a' }), 'A');
  assert.equal(Number((await client.sql(COUNT))[0].n), 0);

  // The second release adds a column. Both the old and the new page can insert, with and without a file.
  p.write('app/web/src/drafts.ts', page.replace("{ body: 'a',", "{ body: 'a', urgent: true,"));
  p.write('app/migrations/20300102000000_urgent.sql', 'ALTER TABLE team.drafts ADD urgent BOOLEAN;\n');
  await commit();
  await followErrors(await release('', 1), 'app/migrations/20300102000000_urgent.sql');
  for (const more of [{}, { urgent: true }]) {
    await client.insert('team.drafts', { body: 'a', ...more });
    await client.insert('team.drafts', { body: 'a', scan: new File(['a'], 'a.txt'), ...more });
  }
});

for (const [first, second] of [
  ['early', 'late'],
  ['late', 'early'],
]) {
  test(`two branches change one query, and the ${first} migration is released first`, async (t) => {
    const { p, client, commit, release } = await start(t);
    const QUERIES = 'app/web/src/queries.ts';
    const original = p.read(QUERIES);
    const profile = (...columns: string[]) =>
      `SELECT ${['id', 'name', ...columns].join(', ')} FROM team.people WHERE id = CURRENT_USER()`;
    const select = (...columns: string[]) => p.write(QUERIES, original.replace(profile(), profile(...columns)));
    for (const [day, name] of ['early', 'late'].entries()) {
      await p.run(`cd app && git checkout -qb ${name} main`);
      p.write(`app/migrations/2030010${day + 1}000000_${name}.sql`, `ALTER TABLE team.people ADD ${name} INT;`);
      select(name);
      await p.run('cd app && kalam allow && kalam migrate --check');
      await commit();
    }
    await p.run(`cd app && git checkout -q main && git merge -q ${first}`);
    await release();

    // The developer resolves only the conflict in the source.
    assert.match(await p.run(`cd app && ${GIT} merge ${second}`, 1), /CONFLICT.*allowed.sql/);
    select(first, second);
    await p.run('cd app && kalam allow');
    await commit();
    if (second === 'early') {
      assert.match(await release('', 1), /--out-of-order/);
    }
    await release(second === 'early' ? '--out-of-order' : '');
    for (const columns of [[], [first], [first, second]]) {
      await client.watch(profile(...columns)).ready();
    }

    await release('--prune');
    await assert.rejects(client.sql(profile(first)), { sqlstate: '42501' });
  });
}
