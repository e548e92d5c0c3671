// Tests files in tables with policies. A file is accessible to any user who can see a row that references it, and
// counts toward the quota of the user who uploaded it.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { download, filesBelow, reference, uploadFails, storedName, uploadOk, type Reference } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client, ann: Client, bob: Client, eve: Client;

const MEMBER = 'room IN (SELECT room FROM f.members WHERE user_id = CURRENT_USER())';

async function post(client: Client, id: number, room: number, content: string): Promise<Reference> {
  await uploadOk(client, `INSERT INTO f.posts (id, room, photo) VALUES (${id}, ${room}, FILE('p'))`, { p: content });
  return await reference(root, `SELECT photo FROM f.posts WHERE id = ${id}`);
}
async function get(client: Client, ref: Reference): Promise<string | number> {
  const reply = await download(client, server.url, 'f.posts', { sub: ref.sub, at: storedName(ref) });
  const text = await reply.text();
  return reply.ok ? text : reply.status;
}
const follow = async (link: unknown) => (await fetch(new URL(String(link), server.url))).status;

describe('files in tables with policies', () => {
  before(async () => {
    server = await Server.start({ config: { 'files.user_bytes': 1000 } });
    root = server.root();
    [ann, bob, eve] = await Promise.all(['ann', 'bob', 'eve'].map((id) => server.createUser(id)));
    await root.all(`CREATE TABLE f.members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
      INSERT INTO f.members VALUES ('ann', 1), ('bob', 1), ('bob', 3), ('eve', 2);
      CREATE TABLE f.posts (id INT PRIMARY KEY, room INT, sender TEXT DEFAULT CURRENT_USER(), photo FILE);
      CREATE TABLE f.own (id INT PRIMARY KEY, photo FILE) WITH (TYPE = 'USER');
      CREATE POLICY members ON f.posts USING (${MEMBER}) WITH CHECK (sender = CURRENT_USER() AND ${MEMBER});
      CREATE POLICY small ON f.posts AS RESTRICTIVE FOR INSERT
        WITH CHECK (photo IS NULL OR room <> 3 OR (photo ->> 'size')::INT < 10)`);
  });
  after(() => server.stop());

  for (const [i, tier] of ['hot', 'archived'].entries()) {
    test(`a file is accessible only while the user can see its ${tier} row`, async () => {
      const id = 10 * i + 1,
        ref = await post(ann, id, 1, tier);
      if (tier === 'archived') {
        await flush(root, 'f.posts');
        await server.restart();
      }
      const link = await bob.value(`SELECT FILE_URL(photo, 600) FROM f.posts WHERE id = ${id}`);
      assert.deepEqual([await get(bob, ref), await get(eve, ref), await follow(link)], [tier, 404, 200]);

      // Eve knows the reference, but gets the same error as for a file that does not exist.
      const stolen = JSON.stringify(ref),
        insert = `INSERT INTO f.posts (id, room, photo) VALUES (${id + 1}, 2, $1)`;
      assert.deepEqual(
        await eve.fail(insert, undefined, /file that is not stored/, [stolen]),
        await eve.fail(insert, undefined, /file that is not stored/, [JSON.stringify({ ...ref, id: '1' })]),
      );
      await eve.ok(insert, [null]);
      await eve.fail(`UPDATE f.posts SET photo = $1 WHERE id = ${id + 1}`, undefined, /file that is not stored/, [
        stolen,
      ]);
      await eve.ok('INSERT INTO f.own (id) VALUES ($1)', [id]);
      assert.equal(await follow(await eve.value('SELECT FILE_URL($1::FILE, 600)', [stolen])), 404);

      // Bob copies the reference to another row, and can then access the file only through that row.
      await bob.ok(`INSERT INTO f.posts (id, room, photo) SELECT ${id + 2}, 3, photo FROM f.posts WHERE id = ${id}`);
      await root.ok("DELETE FROM f.members WHERE user_id = 'bob' AND room = 1");
      assert.equal(await get(bob, ref), tier);
      await bob.ok(`DELETE FROM f.posts WHERE id = ${id + 2}`);
      assert.deepEqual([await get(bob, ref), await follow(link), await get(ann, ref)], [404, 404, tier]);
      await root.ok("INSERT INTO f.members VALUES ('bob', 1)");
    });
  }

  test("a policy checks a file's stored metadata, not the metadata in the reference", async () => {
    const ref = await post(bob, 30, 1, 'more than ten bytes');
    await bob.fail('INSERT INTO f.posts (id, room, photo) VALUES (31, 3, $1)', 'PERMISSION_DENIED', /violates/, [
      JSON.stringify({ ...ref, size: 1 }),
    ]);
  });

  test('identical content is stored separately, and files of a rejected row do not count', async () => {
    const stored = () => filesBelow(join(server.dataDir, 'storage')).filter((path) => path.endsWith('-p.bin')).length;
    const countBefore = stored();
    await post(ann, 40, 1, 'same');
    await post(eve, 41, 2, 'same');
    assert.equal(stored(), countBefore + 2);
    for (let i = 0; i < 3; i++) {
      await uploadFails(
        'PERMISSION_DENIED',
        /violates/,
        eve,
        "INSERT INTO f.posts (id, room, photo) VALUES (42, 1, FILE('p'))",
        { p: 'x'.repeat(900) },
      );
    }
  });

  test("files count toward the uploader's quota together with private files, also after a restore", async () => {
    const assertOverQuota = (sql: string) =>
      uploadFails('FILE_QUOTA_EXCEEDED', /"eve" .* 904 bytes are in use/, eve, sql, { p: 'x'.repeat(100) });
    await post(eve, 50, 2, 'x'.repeat(500));
    await uploadOk(eve, "UPDATE f.own SET photo = FILE('p') WHERE id = 1", { p: 'x'.repeat(400) });
    await assertOverQuota("UPDATE f.own SET photo = FILE('p') WHERE id = 11");
    await assertOverQuota("UPDATE f.posts SET photo = FILE('p') WHERE id = 2");
    await post(ann, 51, 1, 'x'.repeat(900));
    for (const sql of ["BACKUP DATABASE f TO 'all'", 'DROP NAMESPACE f CASCADE', "RESTORE DATABASE f FROM 'all'"]) {
      const job = jobOf(await root.message(sql));
      assert.equal(job ? (await awaitJob(root, job)).status : 'completed', 'completed');
    }
    await assertOverQuota("UPDATE f.posts SET photo = FILE('p') WHERE id = 2");
  });
});
