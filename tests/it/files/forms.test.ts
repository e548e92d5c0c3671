// Tests unusual and hostile multipart forms and downloads: uppercase MIME types, misleading file names, unexpected
// parts, and ranges that overflow.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { download, reference, type Reference } from '../lib/files.js';
import type { Client, Reply } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
let alice: Client;
let next = 0;
before(async () => {
  server = await Server.start();
  await server
    .root()
    .all('CREATE NAMESPACE f; CREATE TABLE f.docs (id BIGINT PRIMARY KEY, scan FILE) ' + "WITH (TYPE = 'USER')");
  alice = await server.createUser('alice');
});
after(async () => {
  await server.stop();
});

type Part = readonly [disposition: string, content: string, type?: string];
async function post(...parts: Part[]): Promise<Reply> {
  const body = parts.map(([disposition, content, type]) =>
    [
      '--XX',
      `Content-Disposition: form-data; ${disposition}`,
      ...(type ? [`Content-Type: ${type}`] : []),
      '',
      content,
      '',
    ].join('\r\n'),
  );
  const reply = await fetch(`${server.url}/v1/api/sql`, {
    method: 'POST',
    body: body.join('') + '--XX--\r\n',
    headers: { authorization: `Bearer ${alice.token}`, 'content-type': 'multipart/form-data; boundary=XX' },
  });
  return { http: reply.status, headers: reply.headers, ...JSON.parse(await reply.text()) };
}

/** Inserts a row with the given file and returns the reference that the server created. */
async function put(disposition: string, content: string, type?: string): Promise<Reference> {
  const id = ++next;
  const reply = await post(
    ['name="sql"', `INSERT INTO f.docs VALUES (${id}, FILE('a'))`],
    [`name="file:a"; ${disposition}`, content, type],
  );
  assert.equal(reply.status, 'success', JSON.stringify(reply.error));
  return await reference(alice, 'SELECT scan FROM f.docs WHERE id = $1', [id]);
}
const get = (ref: Reference, headers: Record<string, string> = {}, method?: string) =>
  download(alice, server.url, 'f.docs', { sub: ref.sub, at: ref.id }, { headers, method });

test('an uppercase MIME type does not make a file executable in a browser', async () => {
  const types = [
    'TEXT/JAVASCRIPT',
    'Application/ECMAScript',
    'TEXT/HTML',
    'VIDEO/X+XML',
    'audio/X+Xml',
    'application/vnd.openxml+xml',
    'Text/XSL',
    'text/CSS',
    'MULTIPART/x-mixed-replace',
  ];
  for (const type of types) {
    const { headers } = await get(await put('filename="a"', 'alert(1)', type));
    assert.equal(headers.get('content-type'), 'application/octet-stream', type);
    assert.match(headers.get('content-disposition')!, /^attachment/, type);
    assert.match(headers.get('content-security-policy')!, /sandbox/, type);
  }
});

test('text that resembles a media file signature is served as UTF-8 text', async () => {
  for (const text of ['BMW sells fewer cars', 'ID3 tags are old', 'The big WAVE', 'Grüße aus Köln']) {
    const reply = await get(await put('filename="a.txt"', text));
    assert.equal(reply.headers.get('content-type'), 'text/plain; charset=utf-8', text);
    assert.equal(await reply.text(), text);
  }
});

test('file names are decoded, and control and direction override characters are removed', async () => {
  const cases = [
    [String.raw`filename="C:\\x\\"`, 'C:\\x\\'],
    [String.raw`filename="a \"b\".txt"`, 'a "b".txt'],
    [`filename="x"; filename*=UTF-8'de'%c3%bc.txt`, 'ü.txt'],
    [`filename*=UTF-8''it%27s.txt; filename="x"`, "it's.txt"],
    ['filename="invoice\u202efdp.exe"', 'invoicefdp.exe'],
    ['filename="a\u2066b\u0085c\u200fd"', 'abc\u200fd'],
  ];
  for (const [disposition, name] of cases) {
    assert.equal((await put(disposition!, 'x')).name, name, disposition);
  }
});

test('unknown form fields do not count against memory limits, and duplicate parts are rejected', {
  singleGroup: 'server internals',
}, async () => {
  const large = 'x'.repeat(9_000_000);
  const sql = ['name="sql"', 'SELECT 1'] as const;
  const form = new FormData();
  form.set('sql', 'SELECT 1');
  for (let i = 0; i < 8; i++) {
    form.set(`note${i}`, large);
  }
  const reply = await fetch(`${server.url}/v1/api/sql`, {
    method: 'POST',
    body: form,
    headers: { authorization: `Bearer ${alice.token}` },
  });
  assert.equal(reply.status, 200, await reply.text());
  const twice = await post(sql, ['name="sql"', 'SELECT 2']);
  assert.deepEqual([twice.http, twice.error?.code], [400, 'INVALID_INPUT']);
  assert.match(twice.error!.message, /two parts are named "sql"/);
});

test('huge ranges are clamped, and unsupported or invalid ranges are ignored', async () => {
  const ref = await put('filename="a.txt"', '0123456789');
  const far = '9'.repeat(30);
  const cases: [string, number, string, string | null][] = [
    [`bytes=8-${far}`, 206, '89', 'bytes 8-9/10'],
    [`bytes=-${far}`, 206, '0123456789', 'bytes 0-9/10'],
    [`bytes=${far}-`, 416, '', 'bytes */10'],
    ['Bytes=1-2', 206, '12', 'bytes 1-2/10'],
    ['bytes=0-1,4-5', 200, '0123456789', null],
    ['bytes=5-2', 200, '0123456789', null],
  ];
  for (const [range, status, text, contentRange] of cases) {
    const reply = await get(ref, { range });
    const got = [reply.status, await reply.text(), reply.headers.get('content-range')];
    assert.deepEqual(got, [status, text, contentRange], range);
  }
  const head = await get(ref, { range: 'bytes=2-4' }, 'HEAD');
  assert.deepEqual([head.status, head.headers.get('content-length')], [200, '10']);
});
