// Tests /storage/v1 through supabase-js. storage_random.test.ts compares its use of policies with PostgreSQL.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes, randomUUID } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { after, before } from 'node:test';
import type { SupabaseClient } from '@supabase/supabase-js';
import { filesWith } from '../lib/files.js';
import { runJob } from '../lib/group_recovery.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, isSanitized, Server } from '../lib/server.js';
import { connect, dataOf, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';

type Storage = SupabaseClient['storage'];
const [adaId, benId] = [randomUUID(), randomUUID()];
let server: Server;
let root: Client;
let ada: Storage, ben: Storage, backend: Storage;

const SCHEMA = `
  CREATE SCHEMA IF NOT EXISTS storage;
  ALTER TABLE storage.objects ENABLE ROW LEVEL SECURITY;
  GRANT ALL ON storage.objects, storage.buckets TO authenticated;
  INSERT INTO storage.buckets (id, name) VALUES ('own', 'own'), ('rooms', 'rooms'), ('inbox', 'inbox');
  INSERT INTO storage.buckets (id, name, public) VALUES ('avatars', 'avatars', true) ON CONFLICT DO NOTHING;
  CREATE TABLE members (room text, member uuid, PRIMARY KEY (member, room));
  CREATE POLICY own ON members FOR SELECT USING (member = auth.uid());
  CREATE POLICY own ON storage.objects TO authenticated
    USING (bucket_id IN ('own', 'avatars') AND owner = auth.uid() AND owner_id = auth.uid()::text);
  CREATE POLICY rooms ON storage.objects USING (bucket_id = 'rooms'
    AND (storage.foldername(name))[1] IN (SELECT room FROM members WHERE member = auth.uid()));
  CREATE POLICY inbox ON storage.objects FOR INSERT
    WITH CHECK (bucket_id = 'inbox' AND path_tokens[1] = 'new' AND storage.extension(name) = 'txt');
  CREATE TABLE received (object uuid PRIMARY KEY REFERENCES storage.objects ON DELETE CASCADE, name text);
  CREATE FUNCTION receive() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
    BEGIN INSERT INTO received VALUES (new.id, storage.filename(new.name)); RETURN NULL; END$$;
  CREATE TRIGGER receive AFTER INSERT ON storage.objects FOR EACH ROW WHEN (new.bucket_id = 'inbox')
    EXECUTE FUNCTION receive()`;

const storageOf = (user: Client) => connect(server, publishableKey, user.token).storage;
const textOf = async (download: PromiseLike<{ data: Blob | null; error: unknown }>) => (await dataOf(download)).text();

/** Asserts the statusCode of a failure, whose HTTP status is 400. */
async function fails(code: number, request: PromiseLike<{ error: unknown }>, message = /./): Promise<void> {
  const error = (await request).error as { status: number; statusCode: string; message: string } | null;
  assert.deepEqual([error?.status, error?.statusCode], [400, String(code)], error?.message ?? 'it succeeded');
  assert.match(error!.message, message);
}

/** Returns the content or the statusCode of a URL, which is requested without credentials. */
async function open(url: string, init?: RequestInit): Promise<string> {
  const response = await fetch(url, init);
  return response.ok ? response.text() : JSON.parse(await response.text()).statusCode;
}

before(async () => {
  server = await Server.start({ config: { ...supabaseConfig, 'files.max_size_bytes': 400 << 20 } });
  root = server.root();
  [ada, ben] = [storageOf(await server.createUser(adaId)), storageOf(await server.createUser(benId))];
  backend = connect(server, secretKey).storage;
  assert.deepEqual(await dataOf(ada.from('own').list()), []);
  await root.all(SCHEMA);
});
after(() => server.stop());

test('errors have the codes of Supabase Storage', async () => {
  async function codeOf(method: string, path: string, body?: object, token = secretKey): Promise<string> {
    const headers = { apikey: publishableKey, authorization: `Bearer ${token}`, 'content-type': 'application/json' };
    const response = await fetch(`${server.url}/storage/v1/${path}`, { method, headers, body: JSON.stringify(body) });
    return JSON.parse(await response.text()).code;
  }
  await dataOf(backend.createBucket('coded', { public: false, fileSizeLimit: 10 }));
  await dataOf(backend.from('coded').upload('a', 'x'));
  assert.equal((await backend.from('coded').exists('b')).data, false);
  assert.equal(await codeOf('GET', 'object/info/coded/b'), 'NoSuchKey');
  assert.equal(await codeOf('GET', 'bucket/missing'), 'NoSuchBucket');
  assert.equal(await codeOf('GET', 'object/info/coded/a', undefined, 'invalid'), 'InvalidJWT');
  assert.equal(await codeOf('POST', 'bucket', { name: 'mine' }, (await server.login(adaId)).token), 'AccessDenied');
  assert.equal(await codeOf('POST', 'bucket', { name: 'coded' }), 'BucketAlreadyExists');
  assert.equal(await codeOf('POST', 'object/coded/a', {}), 'KeyAlreadyExists');
  assert.equal(await codeOf('POST', 'object/coded/b', { too: 'many bytes' }), 'EntityTooLarge');
  assert.equal(await codeOf('DELETE', 'bucket/coded'), 'ResourceNotEmpty');
  assert.equal(await codeOf('POST', 'object/move', {}), 'InvalidRequest');
  await dataOf(backend.emptyBucket('coded'));
  await dataOf(backend.deleteBucket('coded'));
});

test('buckets are rows with policies and limits', async () => {
  assert.deepEqual(await dataOf(ada.listBuckets()), []);
  await fails(403, ada.createBucket('mine'));
  for (const hidden of [ada.getBucket('own'), ada.emptyBucket('own'), ada.deleteBucket('own')]) {
    await fails(404, hidden, /^Bucket not found$/);
  }
  await fails(404, ada.updateBucket('own', { public: true }));

  await dataOf(backend.createBucket('small', { public: false, fileSizeLimit: '0.1kb', allowedMimeTypes: ['image/*'] }));
  await fails(409, backend.createBucket('small'));
  for (const name of ['public', 'sign', 'list']) {
    await fails(400, backend.createBucket(name));
    await server.root().fail(`INSERT INTO storage.buckets (id, name) VALUES ('${name}', 'x')`, undefined, /reserved/);
    await server.root().fail(`UPDATE storage.buckets SET id = '${name}' WHERE id = 'small'`, undefined, /reserved/);
  }
  await dataOf(backend.updateBucket('small', { public: true }));
  const b = await dataOf(backend.getBucket('small'));
  assert.deepEqual([b.owner, b.public, b.file_size_limit, b.allowed_mime_types], ['', true, 100, ['image/*']]);
  const page = { search: 'A', sortColumn: 'name', sortOrder: 'desc', limit: 1 } as const;
  assert.deepEqual(await dataOf(backend.listBuckets(page)), [b]);

  const small = backend.from('small');
  await dataOf(small.upload('a', 'x'.repeat(100), { contentType: 'image/png' }));
  for (const size of [101, 200_000]) {
    await fails(413, small.upload('b', 'x'.repeat(size), { contentType: 'image/png' }));
    await fails(413, small.upload('b', new Blob(['x'.repeat(size)], { type: 'image/png' })));
  }
  await fails(415, small.upload('b', 'x'));
  await fails(415, small.upload('b', new Blob(['x'], { type: 'imagery/png' })));
  await dataOf(backend.updateBucket('small', { public: true, fileSizeLimit: null, allowedMimeTypes: null }));
  await dataOf(small.upload('b', 'x'.repeat(101)));

  await fails(409, backend.deleteBucket('small'));
  await dataOf(backend.emptyBucket('small'));
  await dataOf(backend.deleteBucket('small'));
  await fails(404, small.upload('a', 'x'), /Bucket/);
});

test('raw and multipart uploads keep their content and options', async () => {
  const own = ada.from('own');
  for (const size of [0, 5, 300_000]) {
    const text = 'x'.repeat(size);
    for (const body of [text, new Blob([text], { type: 'text/csv' })]) {
      const name = `${typeof body}/${size} a+b 'é", {$1}.csv`;
      const options = { contentType: 'text/csv', cacheControl: '7', metadata: { note: 'é' } };
      const { id, fullPath } = await dataOf(own.upload(name, body, options));
      assert.deepEqual([fullPath, await textOf(own.download(name))], [`own/${name}`, text]);
      const info = await dataOf(own.info(name));
      assert.deepEqual(
        [info.id, info.size, info.contentType, info.cacheControl, info.metadata],
        [id, size, 'text/csv', 'max-age=7', { note: 'é' }],
      );

      await fails(409, own.upload(name, body), /^The resource already exists$/);
      assert.equal((await dataOf(own.update(name, 'second'))).id, id);
      assert.deepEqual([(await own.exists(name)).data, (await ben.from('own').exists(name)).data], [true, false]);
      assert.equal((await dataOf(own.remove([name, ...Array(999).fill('\\'.repeat(50))])))[0].id, id);
      await fails(404, own.download(name), /^Object not found$/);
    }
  }
});

test('an upload needs only an INSERT policy, and fires triggers', async () => {
  const inbox = ada.from('inbox');
  const { id } = await dataOf(inbox.upload('new/a.b.txt', 'letter'));
  await dataOf(inbox.createSignedUploadUrl('new/unused.txt'));
  assert.deepEqual(await root.rows('SELECT object, name FROM received'), [[id, 'a.b.txt']]);
  await fails(403, inbox.upload('new/a.exe', 'letter'), /row-level security/);
  await fails(403, inbox.update('new/a.b.txt', 'letter'));
  await fails(404, inbox.download('new/a.b.txt'));
});

test('a public bucket allows only downloads by name, and serves no active content', async () => {
  const avatars = ada.from('avatars');
  await dataOf(avatars.upload('a.txt', 'public'));
  await dataOf(avatars.upload('a.html', '<script></script>', { contentType: 'text/html' }));
  await dataOf(ada.from('own').upload('a.txt', 'private'));
  assert.equal(await textOf(ben.from('avatars').download('a.txt')), 'public');
  assert.deepEqual(await dataOf(ben.from('avatars').list()), []);
  await fails(404, ben.from('avatars').info('a.txt'));
  assert.equal(await open(ada.from('own').getPublicUrl('a.txt').data.publicUrl), '404');

  const url = avatars.getPublicUrl('a.txt', { download: 'b.txt' }).data.publicUrl;
  const { headers } = await fetch(url, { method: 'HEAD' });
  assert.match(headers.get('content-disposition')!, /^attachment;.*''b\.txt$/);
  assert.equal(headers.get('cache-control'), 'max-age=3600');
  assert.equal(await open(url, { headers: { range: 'bytes=1-2' } }), 'ub');
  assert.equal((await fetch(url, { headers: { 'if-none-match': headers.get('etag')! } })).status, 304);
  assert.equal((await dataOf(avatars.download('a.html'))).type, 'application/octet-stream');
  await dataOf(backend.updateBucket('avatars', { public: false }));
  assert.equal(await open(url), '404');
});

test('a signed URL covers one operation, object and period', async () => {
  const own = ada.from('own');
  const upload = await dataOf(own.createSignedUploadUrl('signed a'));
  const visitor = connect(server).storage.from('own');
  await dataOf(visitor.uploadToSignedUrl('signed a', upload.token, new Blob(['first'])));
  await fails(409, visitor.uploadToSignedUrl('signed a', upload.token, 'second', { upsert: true }));
  await fails(403, visitor.uploadToSignedUrl('signed b', upload.token, 'second'));
  const upsert = await dataOf(own.createSignedUploadUrl('signed a', { upsert: true }));
  await dataOf(visitor.uploadToSignedUrl('signed a', upsert.token, 'second'));

  const { signedUrl: url } = await dataOf(own.createSignedUrl('signed a', 3650 * 86_400));
  assert.equal(await open(url), 'second');
  const token = new URL(url).searchParams.get('token')!;
  for (const [from, to] of [
    ['signed%20a', 'a.txt'],
    ['/own/', '/rooms/'],
    ['token=', 'token=1'],
    ['token=', 'other='],
    [token, upload.token],
    [token, upload.token.replace('.2.', '.1.')],
    [btoa(adaId), btoa(benId)],
  ]) {
    assert.equal(await open(url.replace(from, to)), '403', to);
  }
  await fails(403, visitor.uploadToSignedUrl('signed a', token, 'third'));
  assert.equal((await connect(server, publishableKey, token).storage.listBuckets()).error?.status, 401);

  const brief = await dataOf(backend.from('own').createSignedUrl('signed a', 1));
  await eventually(async () => assert.equal(await open(brief.signedUrl), '403'));
});

test('a former member receives no file, not even through a signed URL', async () => {
  await root.ok(`INSERT INTO members VALUES ('r', '${adaId}'), ('r', '${benId}')`);
  const room = ben.from('rooms');
  await dataOf(room.upload('r/plan', 'early'));
  const { signedUrl } = await dataOf(room.createSignedUrl('r/plan', 600));
  const { token } = await dataOf(room.createSignedUploadUrl('r/reply'));
  await root.ok(`ALTER USER '${benId}' NOLOGIN`);
  assert.equal(await open(signedUrl), '404');
  await root.ok(`ALTER USER '${benId}' LOGIN`);
  assert.equal(await open(signedUrl), 'early');

  await root.ok(`DELETE FROM members WHERE member = '${benId}'`);
  await dataOf(ada.from('rooms').update('r/plan', 'later'));
  ben = storageOf(await server.login(benId));
  assert.equal(await open(signedUrl), '404');
  await fails(404, ben.from('rooms').download('r/plan'));
  await fails(403, room.uploadToSignedUrl('r/reply', token, 'x'));
  assert.deepEqual(await dataOf(ben.from('rooms').list('r')), []);
});

test('a signed URL does not pass to a new account with the same id', async () => {
  const id = randomUUID();
  const sign = async (user: Client, content: string) => {
    const own = storageOf(user).from('own');
    await dataOf(own.upload('reused', content));
    return (await dataOf(own.createSignedUrl('reused', 600))).signedUrl;
  };
  const old = await sign(await server.createUser(id), 'first');
  await runJob(root, `DROP USER '${id}' IMMEDIATELY`);
  const current = await sign(await server.recreateUser(id), 'second');
  assert.deepEqual([await open(current), await open(old)], ['second', '403']);
});

test('an object stays readable while it is replaced', async () => {
  const own = ada.from('own');
  await dataOf(own.upload('busy', '0'));
  for (let i = 0; i < 20; i++) {
    const before = await textOf(own.download('busy'));
    const versions = [`first ${i}`, `the second of round ${i}`];
    const writes = Promise.all(versions.map((version) => dataOf(own.update('busy', version))));
    const [read] = await Promise.all([Promise.all([1, 2, 3, 4].map(() => textOf(own.download('busy')))), writes]);
    read.forEach((text) => assert.ok([before, ...versions].includes(text), text));
    assert.ok(versions.includes(await textOf(own.download('busy'))));
  }
});

test('invalid and unsupported requests are rejected', async () => {
  const own = ada.from('own');
  const transform = { width: 10 };
  for (const request of [
    own.move('a.txt', 'b'),
    own.copy('a.txt', 'b'),
    own.listV2(),
    own.download('a.txt', { transform }),
    own.createSignedUrl('a.txt', 60, { transform }),
    own.list('', { sortBy: { column: 'name; --' } }),
    own.list('', { filter: 1 } as object),
    backend.createBucket('lake', { public: false, type: 'ANALYTICS' }),
  ]) {
    await fails(400, request, /not supported/);
  }
  for (const name of ['..%2F..%2Fa', 'a%00', 'a%ff', 'a%23', 'a'.repeat(901)]) {
    await fails(400, own.upload(name, 'x'));
  }
  await dataOf(backend.createBucket('b'.repeat(100)));
  await dataOf(backend.from('b'.repeat(100)).upload('a'.repeat(900), 'x'));
  await fails(400, own.upload('form', new FormData()), /no file/);
  await fails(400, own.remove(Array(1001).fill('a')), /1000/);
  await fails(403, connect(server).storage.from('own').list(), /anon/);
  assert.equal((await fetch(`${server.url}/storage/v1/object/authenticated/own/a.txt`)).status, 401);
});

test('a restore brings back objects, and an erasure removes them', { singleGroup: 'server internals' }, async () => {
  const word = randomBytes(12).toString('hex');
  const traces = () => filesWith(server.dataDir, (content) => content.includes(word));
  await root.ok('CREATE POLICY anyone ON storage.buckets FOR INSERT WITH CHECK (true)');
  await dataOf(ben.createBucket('bens'));
  await dataOf(ben.from('own').upload(word, `first ${word}`));
  await dataOf(ben.from('own').update(word, `second ${word}`));
  assert.notDeepEqual(traces(), []);
  assert.equal((await runJob(root, `DROP USER '${benId}' IMMEDIATELY`)).status, 'completed');
  await eventually(() => assert.deepEqual(traces(), []));
  assert.deepEqual(await root.rows("SELECT owner, owner_id FROM storage.buckets WHERE id = 'bens'"), [[null, null]]);

  const { signedUrl } = await dataOf(backend.from('own').createSignedUrl('a.txt', 600));
  await runJob(root, "BACKUP DATABASE TO 'kept'");
  await dataOf(backend.emptyBucket('own'));
  await runJob(root, "RESTORE DATABASE FROM 'kept'");
  await server.restart();
  assert.equal(await open(signedUrl), 'private');
  assert.equal(
    await textOf(
      storageOf(await server.login(adaId))
        .from('own')
        .download('a.txt'),
    ),
    'private',
  );
});

test('a dump loads into a new server that has created the tables', { singleGroup: 'server internals' }, async () => {
  const kalam = (at: Server, ...args: string[]) =>
    execFileSync(cliBinary, ['--url', at.url, '--token', at.rootToken(), ...args], {
      env: cleanEnv(at.dir),
      stdio: 'pipe',
    });
  const target = await Server.start({ config: supabaseConfig });
  const script = join(target.dir, 'dump.sql');
  writeFileSync(script, kalam(server, 'dump', '--without-files'));
  kalam(target, '--file', script);
  assert.throws(() => kalam(target, '--file', script));

  for (const sql of ['SHOW CREATE TABLE storage.objects', 'SELECT id, name, owner, metadata FROM storage.objects']) {
    assert.deepEqual(await target.root().rows(sql), await server.root().rows(sql));
  }
  const own = connect(target, secretKey).storage.from('own');
  await fails(404, own.download('a.txt')); // A dump contains no files.
  await dataOf(own.update('a.txt', 'again'));
  assert.equal(await textOf(own.download('a.txt')), 'again');
  await target.stop();
});

test('an upload of 300 MB needs at most 64 MB of memory', { list: 'test-long' }, async (t) => {
  const peakMb = () => Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) / 1024;
  writeFileSync(`/proc/${server.pid}/clear_refs`, '5'); // resets the peak
  const start = peakMb();
  const piece = randomBytes(1 << 20);
  const own = backend.from('own');
  for (const body of [Readable.from(Array(300).fill(piece)), new Blob(Array(300).fill(new Blob([piece])))]) {
    await dataOf(own.update('large', body));
    let size = 0;
    for await (const chunk of await dataOf(own.download('large').asStream())) {
      size += chunk.length;
    }
    assert.equal(size, 300 << 20);
  }
  t.diagnostic(`the peak grew by ${peakMb() - start} MB`);
  assert.ok(isSanitized || peakMb() - start <= 64);
});
