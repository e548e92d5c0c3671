// Follows docs/guides/encryption.md with the released server, with the guide's paths in a temporary directory.
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { readFileSync, rmSync } from 'node:fs';
import { test } from 'node:test';
import { eventually } from '../lib/random.js';
import { makeStorageDir, releaseBinary, Server } from '../lib/server.js';

const dir = makeStorageDir();
const guide = readFileSync(new URL('../../../docs/guides/encryption.md', import.meta.url), 'utf8').replace(
  /\/etc\/kalamdb|\/mnt/g,
  dir,
);
const blocks = (kind: string) =>
  guide
    .split(`\`\`\`${kind}\n`)
    .slice(1)
    .map((text) => text.split('```')[0]!);
const settings = (toml: string) =>
  Object.fromEntries([...toml.matchAll(/^(\w+) = "(.*)"/gm)].map(([, key, value]) => [`encryption.${key}`, value!]));

/** Runs the statements, and waits until their jobs have completed. */
async function run(server: Server, sql: string): Promise<void> {
  await server.root().all(sql);
  await eventually(async () => {
    assert.deepEqual(
      await server.root().rows("SELECT message FROM system.jobs WHERE status NOT ILIKE 'completed'"),
      [],
    );
    assert.equal(await server.root().value('SELECT state FROM system.encryption'), 'on');
  });
}

test('the guide enables encryption, restores on a new machine and rotates the key', async (t) => {
  const [state, backup, restore, ownKeyring, rotate, ...untested] = blocks('sql');
  const [oneKey, twoKeys] = blocks('toml').map(settings);
  assert.deepEqual(untested, []);
  execSync(blocks('sh').join(''));

  const original = await Server.start({ binary: releaseBinary });
  t.after(() => original.kill());
  await original.root().all('CREATE USER TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (7)');
  original.configure(oneKey!);
  await original.restart();
  await run(original, state!);
  await run(original, backup!);

  const recovered = await Server.start({ binary: releaseBinary, config: oneKey });
  t.after(() => recovered.kill());
  await run(recovered, restore!);
  await run(recovered, ownKeyring!);
  recovered.configure(twoKeys!);
  await recovered.restart();
  await run(recovered, rotate!);

  rmSync(`${dir}/master.key`);
  recovered.configure({ ...twoKeys, 'encryption.previous_master_key': '' });
  await recovered.restart();
  assert.equal(await recovered.root().value('SELECT id FROM t'), 7);
});
