// Tests per-user memory for an assistant: a document, its text chunks and their embeddings. Vector, text and hybrid
// search must find the user's own chunks and never those of another user.
//
// data/house_book.json contains the chunks and their all-MiniLM-L6-v2 embeddings (384 signed bytes each).
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

interface Chunk {
  text: string;
  embedding: string;
}
type Name = 'alice' | 'bob';
const book = JSON.parse(readFileSync(new URL('../data/house_book.json', import.meta.url), 'utf8')) as Record<
  Name,
  Chunk[]
> & { questions: (Chunk & { best: Partial<Record<Name, number>> })[] };
const numbers = (piece: Chunk) => [...new Int8Array(Buffer.from(piece.embedding, 'base64'))];

// Returns a minimal one-page PDF that contains the given lines.
function pdf(lines: string[]): Buffer {
  const shown = lines.map((line) => `(${line.replace(/[\\()]/g, '\\$&')}) Tj T*`).join('\n');
  const text = `BT /F1 9 Tf 11 TL 40 800 Td\n${shown}\nET`;
  const objects = [
    '<< /Type /Catalog /Pages 2 0 R >>',
    '<< /Type /Pages /Kids [3 0 R] /Count 1 >>',
    '<< /Type /Page /Parent 2 0 R /MediaBox [0 0 595 842] /Contents 4 0 R /Resources << /Font << /F1 5 0 R >> >> >>',
    `<< /Length ${text.length} >>\nstream\n${text}\nendstream`,
    '<< /Type /Font /Subtype /Type1 /BaseFont /Helvetica >>',
  ];
  let out = '%PDF-1.4\n';
  const offsets = objects.map((object, i) => {
    const at = out.length;
    out += `${i + 1} 0 obj\n${object}\nendobj\n`;
    return `${String(at).padStart(10, '0')} 00000 n \n`;
  });
  const table = out.length;
  return Buffer.from(
    `${out}xref\n0 ${objects.length + 1}\n0000000000 65535 f \n${offsets.join('')}` +
      `trailer << /Size ${objects.length + 1} /Root 1 0 R >>\nstartxref\n${table}\n%%EOF\n`,
    'latin1',
  );
}

let server: Server;
const people = {} as Record<Name, Client>;
const documents = { alice: pdf(book.alice.map((p) => p.text)), bob: pdf(book.bob.map((p) => p.text)) };
before(async () => {
  server = await Server.start();
  await server.root().all(`CREATE NAMESPACE memory;
    CREATE TABLE memory.documents (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), title TEXT, content FILE)
      WITH (TYPE = 'USER');
    CREATE TABLE memory.pieces (id INT PRIMARY KEY, document BIGINT, body TEXT, embedding EMBEDDING(384))
      WITH (TYPE = 'USER');
    CREATE INDEX pieces_words ON memory.pieces USING TEXT (body) WITH (language = 'english')`);
  for (const name of ['alice', 'bob'] as const) {
    const person = (people[name] = await server.createUser(name));
    const form = new FormData();
    form.set('sql', `INSERT INTO memory.documents (title, content) VALUES ($1, FILE("book")) RETURNING id`);
    form.set('params', JSON.stringify([`The book of ${name}`]));
    form.set('file:book', new Blob([new Uint8Array(documents[name])], { type: 'application/pdf' }), 'house book.pdf');
    const reply = await fetch(`${person.url}/v1/api/sql`, {
      method: 'POST',
      headers: { authorization: `Bearer ${person.token}` },
      body: form,
    });
    const response = (await reply.json()) as { results: { rows: unknown[][] }[] };
    assert.equal(reply.status, 200, JSON.stringify(response));
    for (const [id, piece] of book[name].entries()) {
      await person.ok('INSERT INTO memory.pieces VALUES ($1, $2, $3, $4)', [
        id,
        response.results[0]!.rows[0]![0],
        piece.text,
        numbers(piece),
      ]);
    }
  }
});
after(async () => {
  await server.stop();
});

const ids = async (person: Client, sql: string, params: unknown[]) =>
  (await person.rows(sql, params)).map((row) => Number(row[0]));

test('a document is downloaded unchanged, and only by its owner', async () => {
  for (const name of ['alice', 'bob'] as const) {
    const { alice, bob } = people;
    const file = JSON.parse(String(await people[name].value('SELECT content FROM memory.documents'))) as {
      id: string;
      sub: string;
      size: number;
      mime: string;
      sha256: string;
    };
    assert.equal(file.mime, 'application/pdf');
    assert.equal(file.sha256, createHash('sha256').update(documents[name]).digest('hex'));
    const get = (person: Client) =>
      fetch(`${person.url}/v1/files/memory/documents/${file.sub}/${file.id}`, {
        headers: { authorization: `Bearer ${person.token}` },
      });
    assert.deepEqual(Buffer.from(await (await get(people[name])).arrayBuffer()), documents[name]);
    assert.equal((await get(name === 'alice' ? bob : alice)).status, 404);
  }
});

test('vector search ranks the chunk that answers a question first', async () => {
  for (const question of book.questions) {
    for (const [name, best] of Object.entries(question.best) as [Name, number][]) {
      const found = await ids(people[name], 'SELECT id FROM memory.pieces ORDER BY embedding <=> $1 LIMIT 3', [
        numbers(question),
      ]);
      assert.equal(found[0], best, `${name}: ${question.text}`);
      assert.equal(found.length, 3);
    }
  }
});

test('text search finds the chunks that contain any inflection of a word', async () => {
  const { alice, bob } = people;
  const search = 'SELECT id FROM memory.pieces WHERE body @@ $1 ORDER BY id';
  assert.deepEqual(await ids(alice, search, ['invoices']), [7]);
  assert.deepEqual(await ids(bob, search, ['invoices']), [6]);
  assert.deepEqual(await ids(alice, search, ['invoice -painter']), []);
  assert.deepEqual(await ids(alice, search, ['"net 30"']), [7]);
  assert.deepEqual(await ids(bob, search, ['"net 30"']), []);
  assert.deepEqual(await ids(alice, search, ['heating OR battery']), [1, 10]);
});

test('hybrid search ranks first the chunk that both text and vector search find', async () => {
  const { alice, bob } = people;
  const question = book.questions.find((q) => q.text.startsWith('how do I get my home warm'))!;
  const both = 'SELECT id FROM memory.pieces ORDER BY HYBRID(body @@ $1, embedding <=> $2) LIMIT 3';
  assert.equal((await ids(alice, both, ['heating', numbers(question)]))[0], question.best.alice);
  assert.equal((await ids(bob, both, ['heating', numbers(question)]))[0], question.best.bob);
});

test('searches reflect deleted and inserted chunks immediately', async () => {
  const { alice } = people;
  const question = book.questions.find((q) => q.text.startsWith('the wifi'))!;
  const nearest = 'SELECT id FROM memory.pieces ORDER BY embedding <=> $1 LIMIT 1';
  await alice.ok('DELETE FROM memory.pieces WHERE id = 9');
  assert.notDeepEqual(await ids(alice, nearest, [numbers(question)]), [9]);
  assert.deepEqual(await ids(alice, 'SELECT id FROM memory.pieces WHERE body @@ $1', ['router']), []);
  await alice.ok('INSERT INTO memory.pieces VALUES (100, NULL, $1, $2)', ['The router has moved.', numbers(question)]);
  assert.deepEqual(await ids(alice, nearest, [numbers(question)]), [100]);
  assert.deepEqual(await ids(alice, 'SELECT id FROM memory.pieces WHERE body @@ $1', ['routers']), [100]);
});
