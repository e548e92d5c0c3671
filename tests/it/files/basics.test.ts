// Tests FILE columns: uploads in multipart requests, downloads, and access control.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe } from 'node:test';
import { promisify } from 'node:util';
import { download, filesBelow, reference, uploadFails, sha256, storedName, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const png = Buffer.from('89504e470d0a1a0a0000000d49484452', 'hex');
let server: Server;
let root: Client;
let alice: Client;
let bob: Client;
const storage = (...path: string[]) => join(server.dataDir, 'storage', ...path);

before(async () => {
  server = await Server.start({
    config: {
      'files.max_size_bytes': 100_000,
      'files.max_files_per_request': 3,
      'files.max_files_per_folder': 4,
    },
  });
  root = server.root();
  await root.message('CREATE NAMESPACE f');
  await root.message("CREATE TABLE f.docs (id BIGINT PRIMARY KEY, note TEXT, scan FILE) WITH (TYPE='USER')");
  await root.message(
    "CREATE TABLE f.logos (id BIGINT PRIMARY KEY, logo FILE) WITH (TYPE='SHARED', ACCESS_LEVEL='public')",
  );
  await root.message("CREATE TABLE f.hidden (id BIGINT PRIMARY KEY, logo FILE) WITH (TYPE='SHARED')");
  await root.message("CREATE TABLE f.plain (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE='USER')");
  await root.message('CREATE STREAM TABLE f.s (id BIGINT, scan FILE) WITH (TTL_SECONDS=3600)');
  alice = await server.createUser('alice');
  bob = await server.createUser('bob');
});
after(async () => {
  await server.stop();
});

describe('files', { concurrency: false }, () => {
  test('a file is downloaded unchanged from each of its URLs', async () => {
    const photo = new File([png], 'Cat Photo.png', { type: 'image/png' });
    await uploadOk(alice, 'INSERT INTO f.docs (id, note, scan) VALUES ($1, $2, FILE("pic"))', { pic: photo }, [1, 'x']);
    const result = await alice.ok('SELECT scan FROM f.docs WHERE id = 1');
    assert.equal(result.schema![0].data_type, 'File');
    const ref = JSON.parse(result.rows![0][0] as string);
    assert.match(ref.id, /^\d+$/);
    assert.deepEqual(ref, {
      id: ref.id,
      sub: 'f0001',
      name: 'Cat Photo.png',
      size: png.length,
      mime: 'image/png',
      sha256: sha256(png),
    });
    const stored = storedName(ref);
    assert.equal(stored, `${ref.id}-cat-photo.png`);
    assert.deepEqual(readFileSync(storage('user/alice/f/docs/f0001', stored)), png);
    for (const prefix of ['/v1/files', '/api/v1/files']) {
      for (const at of [stored, ref.id]) {
        const reply = await download(alice, server.url, 'f.docs', { sub: 'f0001', at }, { prefix });
        assert.equal(reply.status, 200);
        assert.deepEqual(Buffer.from(await reply.arrayBuffer()), png);
        assert.equal(reply.headers.get('content-type'), 'image/png');
        assert.equal(
          reply.headers.get('content-disposition'),
          `inline; filename="${stored}"; filename*=UTF-8''Cat%20Photo.png`,
        );
        assert.equal(reply.headers.get('x-content-type-options'), 'nosniff');
      }
    }
  });

  test("a user cannot download another user's file", async () => {
    const ref = await reference(alice, 'SELECT scan FROM f.docs WHERE id = 1');
    const at = { sub: ref.sub, at: ref.id };
    const status = async (client: Client | null, query = '') =>
      (await download(client, server.url, 'f.docs', at, { query })).status;
    assert.equal(await status(alice), 200);
    assert.equal(await status(alice, '?user_id=alice'), 200);
    assert.equal(await status(bob), 404);
    assert.equal(await status(root), 404);
    assert.equal(await status(bob, '?user_id=alice'), 403);
    assert.equal(await status(bob, '?user_id=nobody'), 403);
    assert.equal(await status(root, '?user_id=alice'), 200);
    assert.equal(await status(null), 401);
    // A user cannot gain access to another user's file by inserting a row that references it.
    const own = JSON.stringify(ref).replaceAll("'", "''");
    await assert.rejects(bob.ok(`INSERT INTO f.docs VALUES (1, 'stolen', '${own}')`), /file that is not stored/);
    await assert.rejects(bob.ok("INSERT INTO f.docs VALUES (1, 'no file', '{\"a\":1}')"), /accepts only files/);
    assert.equal(await status(bob), 404);
  });

  test('files of a SHARED table require read access to the table', async () => {
    for (const table of ['f.logos', 'f.hidden']) {
      await uploadOk(root, `INSERT INTO ${table} VALUES (1, FILE('a'))`, { a: new File(['text'], 'a.txt') });
      const ref = await reference(root, `SELECT logo FROM ${table}`);
      const at = { sub: ref.sub, at: storedName(ref) };
      assert.equal((await download(alice, server.url, table, at)).status, table === 'f.logos' ? 200 : 403);
      assert.equal((await download(root, server.url, table, at)).status, 200);
      assert.equal((await download(root, server.url, table, at, { query: '?user_id=alice' })).status, 400);
      assert.equal((await download(null, server.url, table, at)).status, 401);
    }
    assert.equal(filesBelow(storage('shared/f/logos')).length, 1);
  });

  test('unknown files return 404, and malformed URLs return 400', async () => {
    const status = async (table: string, sub: string, at: string) => {
      const reply = await download(alice, server.url, table, { sub, at });
      return [reply.status, (await reply.json()) as { error: unknown; code?: string }] as const;
    };
    const missing = [404, { error: 'File not found', code: 'FILE_NOT_FOUND' }];
    assert.deepEqual(await status('f.docs', 'f0001', '12345'), missing);
    assert.deepEqual(await status('f.docs', 'f0001', 'x.png'), missing);
    assert.deepEqual(await status('f.nope', 'f0001', '1'), [404, { error: "Table 'f:nope' not found" }]);
    const wrong = [
      ['f0001', '..%2f1'],
      ['manifest.json', '1'],
      ['f0001', '%00'],
      ['..%2f', '1'],
      ['f1', '1'],
    ];
    for (const [sub, at] of wrong) {
      const [http, body] = await status('f.docs', sub, at);
      assert.equal(http, 400, `${sub}/${at}`);
      assert.equal((body as unknown as { error: { code: string } }).error.code, 'INVALID_INPUT');
    }
    assert.equal((await status('f.s', 'f0001', '1'))[0], 400);
  });

  test('invalid uploads are rejected and leave no files', async () => {
    const before = filesBelow(storage());
    const one = { a: 'one' };
    const insert = "INSERT INTO f.docs VALUES (7, '', FILE('a'))";
    await uploadFails('MISSING_FILE', /file:b/, alice, "INSERT INTO f.docs VALUES (7, '', FILE('b'))", {});
    await uploadFails('MISSING_FILE', /file:b/, alice, "INSERT INTO f.docs VALUES (7, '', FILE('b'))", one);
    await uploadFails('EXTRA_FILE', /\bb\b/, alice, insert, { a: 'x', b: 'y' });
    await uploadFails('TOO_MANY_FILES', /maximum 3 allowed/, alice, insert, { a: '1', b: '2', c: '3', d: '4' });
    await uploadFails('FILE_TOO_LARGE', /'a' exceeds maximum size of 100000 bytes/, alice, insert, {
      a: Buffer.alloc(100_001),
    });
    await uploadFails('FILE_TOO_LARGE', /'a' exceeds maximum size of 100000 bytes/, alice, insert, {
      a: Buffer.alloc(5_000_000),
    });
    await uploadFails('INVALID_INPUT', /single SQL statement/, alice, `${insert}; SELECT 1`, one);
    await uploadFails('INVALID_INPUT', /stream or system/, alice, "INSERT INTO f.s VALUES (1, FILE('a'))", one);
    await uploadFails('INVALID_INPUT', /no FILE column/, alice, "INSERT INTO f.plain VALUES (1, FILE('a'))", one);
    for (const bad of ["INSERT INTO f.docs VALUES (7, FILE('a'))", "UPDATE f.docs SET note = FILE('a') WHERE TRUE"]) {
      await uploadFails('INVALID_INPUT', /does not write to a FILE column/, alice, bad, one);
    }
    await uploadFails('INVALID_INPUT', /require an INSERT or UPDATE/, alice, "SELECT FILE('a')", one);
    await uploadFails('PERMISSION_DENIED', /./, alice, "INSERT INTO f.hidden VALUES (1, FILE('a'))", one);
    const json = await alice.sql(insert);
    assert.equal(json.error?.code, 'INVALID_INPUT');
    assert.match(json.error!.message, /FILE placeholders require multipart\/form-data/);
    // The upload is valid, but the statement fails or writes no row.
    await uploadFails(
      'SQL_EXECUTION_ERROR',
      /already exists/,
      alice,
      "INSERT INTO f.docs VALUES (1, '', FILE('a'))",
      one,
    );
    await uploadOk(alice, "INSERT INTO f.docs VALUES (1, '', FILE('a')) ON CONFLICT DO NOTHING", one);
    await uploadOk(alice, "UPDATE f.docs SET scan = FILE('a') WHERE id = 999", one);
    await eventually(() => assert.deepEqual(filesBelow(storage()), before));
  });

  test('FILE(...) in a string literal or comment is not a placeholder', async () => {
    await alice.ok("INSERT INTO f.plain VALUES (1, 'FILE(''a'') file(\"b\")')");
    assert.equal(await alice.value('SELECT v FROM f.plain WHERE id = 1'), 'FILE(\'a\') file("b")');
    const sql = `INSERT INTO f.docs (id, note, scan) VALUES (20, 'FILE("x")', File ( "a" )) -- FILE("y")`;
    await uploadOk(alice, sql, { a: 'spaces' });
    assert.equal(await alice.value('SELECT note FROM f.docs WHERE id = 20'), 'FILE("x")');
  });

  test('identical content is stored once, and a new directory starts when one is full', {
    pausesMoves: true,
  }, async () => {
    const dir = storage('user/bob/f/docs');
    await Promise.all(
      Array.from({ length: 6 }, (_, i) =>
        uploadOk(bob, "INSERT INTO f.docs VALUES ($1, '', FILE('a'))", { a: new File(['same'], `${i}.txt`) }, [i]),
      ),
    );
    await eventually(() => assert.equal(filesBelow(dir).length, 1));
    const refs = (await bob.rows('SELECT scan FROM f.docs ORDER BY id')).map(([ref]) => JSON.parse(ref as string));
    assert.deepEqual(
      refs.map((ref) => ref.name),
      ['0.txt', '1.txt', '2.txt', '3.txt', '4.txt', '5.txt'],
    );
    assert.deepEqual(new Set(refs.map((ref) => ref.sub)), new Set(['f0001', 'f0002']));
    for (const ref of refs) {
      const reply = await download(bob, server.url, 'f.docs', { sub: ref.sub, at: storedName(ref) });
      assert.equal(await reply.text(), 'same');
    }
  });

  test('a file is unavailable once no row references it', async () => {
    await uploadOk(alice, "INSERT INTO f.docs VALUES (30, '', FILE('a'))", { a: 'first' });
    const first = await reference(alice, 'SELECT scan FROM f.docs WHERE id = 30');
    await uploadOk(alice, "UPDATE f.docs SET scan = FILE('a') WHERE id = 30", { a: 'second' });
    const second = await reference(alice, 'SELECT scan FROM f.docs WHERE id = 30');
    const status = async (ref: { sub: string; id: string }) =>
      (await download(alice, server.url, 'f.docs', { sub: ref.sub, at: ref.id })).status;
    assert.deepEqual([await status(first), await status(second)], [404, 200]);
    // A file that lost its last reference can be referenced again until its retention period ends.
    await alice.ok('INSERT INTO f.docs VALUES (31, $1, $2)', ['again', JSON.stringify(first)]);
    await alice.ok("UPDATE f.docs SET note = 'other' WHERE id = 30");
    assert.deepEqual([await status(first), await status(second)], [200, 200]);
    await alice.ok('DELETE FROM f.docs WHERE id IN (30, 31)');
    assert.deepEqual([await status(first), await status(second)], [404, 404]);
  });

  test('a service account can upload and download files for its users', async () => {
    const service = await server.createUser('uploader', 'service');
    await uploadOk(service, `EXECUTE AS USER 'bob' (INSERT INTO f.docs VALUES (50, '', FILE("a")))`, { a: 'for bob' });
    const ref = await reference(bob, 'SELECT scan FROM f.docs WHERE id = 50');
    assert.equal(await (await download(bob, server.url, 'f.docs', { sub: ref.sub, at: ref.id })).text(), 'for bob');
    const seen = await download(service, server.url, 'f.docs', { sub: ref.sub, at: ref.id }, { query: '?user_id=bob' });
    assert.equal(seen.status, 200);
    await uploadFails(
      'PERMISSION_DENIED',
      /./,
      bob,
      `EXECUTE AS USER 'alice' (INSERT INTO f.docs VALUES (50, '', FILE("a")))`,
      { a: 'x' },
    );
  });

  test('downloads support range requests and conditional requests', async () => {
    await uploadOk(alice, "INSERT INTO f.docs VALUES (60, '', FILE('a'))", { a: new File(['0123456789'], 'a.txt') });
    const ref = await reference(alice, 'SELECT scan FROM f.docs WHERE id = 60');
    const at = { sub: ref.sub, at: ref.id };
    const get = async (headers: Record<string, string>, method?: string) => {
      const reply = await download(alice, server.url, 'f.docs', at, { headers, method });
      return [reply.status, await reply.text(), reply.headers.get('content-range')];
    };
    const tag = `"${ref.sha256}"`;
    assert.equal((await download(alice, server.url, 'f.docs', at)).headers.get('etag'), tag);
    assert.deepEqual(await get({ range: 'bytes=2-4' }), [206, '234', 'bytes 2-4/10']);
    assert.deepEqual(await get({ range: 'bytes=-3' }), [206, '789', 'bytes 7-9/10']);
    assert.deepEqual(await get({ range: 'bytes=10-' }), [416, '', 'bytes */10']);
    assert.deepEqual(await get({ range: 'bytes=2-4', 'if-range': tag }), [206, '234', 'bytes 2-4/10']);
    assert.deepEqual(await get({ range: 'bytes=2-4', 'if-range': '"other"' }), [200, '0123456789', null]);
    assert.deepEqual(await get({ 'if-none-match': `"x", ${tag}` }), [304, '', null]);
    assert.deepEqual(await get({ 'if-none-match': '"x"' }), [200, '0123456789', null]);
    assert.deepEqual(await get({}, 'HEAD'), [200, '', null]);
    await uploadOk(alice, "INSERT INTO f.docs VALUES (61, '', FILE('a'))", { a: '' });
    const empty = await reference(alice, 'SELECT scan FROM f.docs WHERE id = 61');
    assert.equal(await (await download(alice, server.url, 'f.docs', { sub: empty.sub, at: empty.id })).text(), '');
  });

  test('uploaded content is never served as executable, whatever type it declares', async () => {
    const page = '<!DOCTYPE html><script>alert(1)</script>';
    const drawing = '<?xml version="1.0"?><svg xmlns="http://www.w3.org/2000/svg"><script>alert(1)</script></svg>';
    const cases: [File, string, string, boolean][] = [
      [new File([page], 'a.html'), 'text/html', 'application/octet-stream', false],
      [new File([page], 'a.png', { type: 'image/png' }), 'text/html', 'application/octet-stream', false],
      [new File([drawing], 'a.svg', { type: 'image/svg+xml' }), 'image/svg+xml', 'image/svg+xml', false],
      [new File([drawing], 'a.jpg', { type: 'image/jpeg' }), 'image/svg+xml', 'image/svg+xml', false],
      [new File(['alert(1)'], 'a.js'), 'text/javascript', 'application/octet-stream', false],
      [new File(['%PDF-1.7'], 'a.png', { type: 'image/png' }), 'application/pdf', 'application/pdf', true],
      [
        new File(['no image'], 'a.png', { type: 'image/png' }),
        'application/octet-stream',
        'application/octet-stream',
        false,
      ],
      [new File([png], 'a', { type: 'text/html' }), 'image/png', 'image/png', true],
      [
        new File(['plain'], 'a.txt', { type: 'text/plain; charset=latin1' }),
        'text/plain',
        'text/plain; charset=utf-8',
        true,
      ],
      [
        new File([Buffer.from('504b0304', 'hex')], 'a.docx'),
        'application/vnd.openxmlformats-officedocument.wordprocessingml.document',
        'application/vnd.openxmlformats-officedocument.wordprocessingml.document',
        false,
      ],
      [new File(['x'], 'a.txt', { type: 'text/html\r\nx-evil: 1' }), 'text/plain', 'text/plain; charset=utf-8', true],
    ];
    for (const [i, [file, mime, served, shown]] of cases.entries()) {
      await uploadOk(alice, "INSERT INTO f.docs VALUES ($1, '', FILE('a'))", { a: file }, [100 + i]);
      const ref = await reference(alice, 'SELECT scan FROM f.docs WHERE id = $1', [100 + i]);
      assert.equal(ref.mime, mime, file.name);
      const { headers } = await download(alice, server.url, 'f.docs', { sub: ref.sub, at: ref.id });
      assert.deepEqual(
        [
          headers.get('content-type'),
          headers.get('content-disposition')!.startsWith('inline'),
          headers.get('content-security-policy')?.includes('sandbox') ?? false,
          headers.get('x-content-type-options'),
        ],
        [served, shown, !shown, 'nosniff'],
        file.name,
      );
    }
  });

  test("system.user_stats shows a user's uploads and their size", async () => {
    const carl = await server.createUser('carl');
    for (const id of [1, 2]) {
      await uploadOk(carl, "INSERT INTO f.docs (id, scan) VALUES ($1, FILE('a'))", { a: '12345' }, [id]);
    }
    assert.deepEqual(await carl.rows('SELECT table_name, uploads, upload_bytes FROM system.user_stats'), [
      ['docs', '2', '10'],
    ]);
  });

  test('file names with special characters are preserved, and stored paths are sanitized', async () => {
    const names = [
      '../../etc/passwd',
      'C:\\x\\y.TXT',
      'Ünï "quoted" %41 😀.png',
      'a'.repeat(400) + '.txt',
      '.',
      '-- ;.x y',
      "it's; DROP TABLE f.docs; --.pdf",
      'new\nline.txt',
    ];
    for (const [i, name] of names.entries()) {
      const file = new File([`${i}`], name);
      await uploadOk(alice, "INSERT INTO f.docs VALUES ($1, '', FILE('a'))", { a: file }, [200 + i]);
      const ref = await reference(alice, 'SELECT scan FROM f.docs WHERE id = $1', [200 + i]);
      assert.equal(ref.name, name.replace('\n', '').slice(0, 255));
      for (const at of [ref.id, storedName(ref)]) {
        const reply = await download(alice, server.url, 'f.docs', { sub: ref.sub, at });
        assert.equal(await reply.text(), `${i}`, at);
        const [, encodedName] = /filename\*=UTF-8''(.*)$/.exec(reply.headers.get('content-disposition')!)!;
        assert.equal(decodeURIComponent(encodedName!), ref.name);
      }
    }
    assert.ok(filesBelow(storage()).every((path) => /^[\w/.-]+$/.test(path)));
  });

  test('a signed URL works without a login, only for its file and until it expires', async () => {
    const link = 'SELECT FILE_URL(scan, $1) FROM f.docs WHERE id = 60';
    const url = String(await alice.value(link, [60]));
    assert.match(url, /^\/v1\/files\/signed\/\d+-a\.txt\?user=alice&expires=\d+&signature=[\w-]{43}$/);
    const status = async (path: string) => (await fetch(server.url + path)).status;
    assert.equal(await (await fetch(server.url + url)).text(), '0123456789');
    const other = await reference(alice, 'SELECT scan FROM f.docs WHERE id = 61');
    assert.equal(await status(url.replace(/signed\/\d+/, `signed/${other.id}`)), 403);
    assert.equal(await status(url.replace(/expires=(\d+)/, (_, s) => `expires=${Number(s) + 1}`)), 403);
    assert.equal(await status(url.replace('user=alice', 'user=bob')), 403);
    assert.equal(await status(url.replace(/.$/, '')), 403);
    // FILE_URL also works in DuckDB. A user cannot create a working URL for another user's file.
    assert.match(
      String(
        await alice.value(`SELECT max(FILE_URL(d.scan, 60)) FROM f.docs d JOIN f.docs e USING (id)
      WHERE id = 60`),
      ),
      /user=alice/,
    );
    const ref = await alice.value('SELECT scan FROM f.docs WHERE id = 60');
    const stolen = String(await bob.value('SELECT FILE_URL($1, 60)', [ref]));
    assert.equal(await status(stolen), 404);
    await assert.rejects(alice.value(link, [0]), /between 1 and 604800 seconds/);
    const short = String(await alice.value(link, [1]));
    await eventually(async () => assert.equal(await status(short), 403));
    await alice.ok('DELETE FROM f.docs WHERE id = 60');
    assert.equal(await status(url), 404);
  });

  test('a retry with the same Idempotency-Key replays the response and stores no second file', async () => {
    const send = (text: string) =>
      uploadOk(alice, "INSERT INTO f.docs (id, scan) VALUES (65, FILE('a')) RETURNING scan", { a: text }, undefined, {
        'idempotency-key': 'upload-1',
      });
    const [first, second] = [await send('once'), await send('once')];
    assert.equal(second.headers.get('idempotent-replayed'), 'true');
    assert.deepEqual(second.results, first.results);
    const { sub, id } = JSON.parse(first.results[0]!.rows![0]![0] as string);
    assert.equal(await (await download(alice, server.url, 'f.docs', { sub, at: id })).text(), 'once');
    await assert.rejects(send('twice'), /IDEMPOTENCY_KEY_REUSED/);
  });

  test('the CLI and curl can upload files', async () => {
    const path = join(server.dir, "it's a file.txt");
    writeFileSync(path, 'from a file');
    const run = promisify(execFile);
    const env = cleanEnv(server.dir);
    const insert = `INSERT INTO f.docs VALUES (70, 'file(1)', file('${path.replace("'", "''")}', 'text/csv'))`;
    await run(cliBinary, ['-p', String(server.port), '-c', insert], { env });
    const ref = await reference(root, 'SELECT scan FROM f.docs WHERE id = 70');
    assert.deepEqual([ref.name, ref.mime, ref.size], ["it's a file.txt", 'text/csv', 11]);
    const missing = run(
      cliBinary,
      ['-p', String(server.port), '-c', "INSERT INTO f.docs VALUES (71, '', FILE('/no'))"],
      { env },
    );
    await assert.rejects(missing, /\/no: No such file/);

    const text = readFileSync(join(import.meta.dirname, '../../../docs/guides/files.md'), 'utf8');
    const [, curl] = /```sh\n(curl[^`]*file:scan[^`]*)```/.exec(text)!;
    await root.all('CREATE NAMESPACE guide; CREATE TABLE guide.papers (id BIGINT PRIMARY KEY, title TEXT, scan FILE)');
    writeFileSync(join(server.dir, 'lease.pdf'), '%PDF-1.7');
    const { stdout } = await run('sh', ['-c', curl!.replace('http://127.0.0.1:8080', server.url)], {
      env: { ...env, TOKEN: server.rootToken() },
      cwd: server.dir,
    });
    assert.equal(JSON.parse(stdout).status, 'success', stdout);
    assert.equal((await reference(root, 'SELECT scan FROM guide.papers')).mime, 'application/pdf');
  });
});
