// Compares the stop words of each language with PostgreSQL.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { Postgres } from '../lib/pg.js';
import { ServerPair, same } from '../lib/pgpair.js';
import { test } from '../lib/test.js';

const searches = [
  ['spanish', 'Factura pendiente del cliente', 'la factura de un cliente'],
  ['spanish', 'Él pagó más tarde', '"pagó muy tarde"'],
  ['french', "L'adresse d'un client à Paris", "une adresse de l'client"],
  ['german', 'Die Rechnung für den Kunden', 'eine Rechnung ÜBER Kunden'],
  ['hindi', 'नमस्ते दुनिया', 'नमस्ते'],
  ['italian', "L'indirizzo dell'utente", 'un indirizzo per utente'],
  ['russian', 'Счёт для клиента', 'the счёт от клиента'],
];

test('each language has the stop words of PostgreSQL', { skip: Postgres.missing() }, async (t) => {
  const servers = await ServerPair.start();
  t.after(() => servers.stop());
  const pair = await servers.connect('s');
  const entries = [...readFileSync('build/deps/stop_words/stop_words.def', 'utf8').matchAll(/"(.+)", "(.+)"/g)];
  const languages = new Set(entries.map((entry) => entry[1]));
  assert.equal(languages.size, 15);
  for (const language of languages) {
    const words = entries.filter((entry) => entry[1] === language).map((entry) => entry[2]);
    await same(pair, `SELECT to_tsvector('${language}', '${words.join(' ')} the hotel')::text`);
  }

  for (const [language, body, words] of searches) {
    const vector = `to_tsvector('${language}', body)`;
    const sql = `SELECT ${vector}::text FROM notes WHERE ${vector} @@ websearch_to_tsquery('${language}', $$${words}$$)`;
    await pair.ok(`DROP TABLE IF EXISTS notes; CREATE TABLE notes (body TEXT); INSERT INTO notes VALUES ($$${body}$$)`);
    await same(pair, sql);
    await pair.ok(`CREATE INDEX ON notes USING gin (${vector})`);
    await same(pair, sql);
    assert.equal((await pair.here.rows(sql)).length, 1, words);
  }

  // A search box also finds a stop word that is typed without its accents, whereas PostgreSQL's functions omit it.
  await pair.ok("CREATE TABLE mails (body TEXT); INSERT INTO mails VALUES ('Rechnung für Müller')");
  await pair.here.rows("CREATE INDEX ON mails USING text (body) WITH (language = 'german')");
  for (const words of ['rechnung fur muller', '"für müller"', 'rechnung fü*']) {
    assert.equal((await pair.here.rows(`SELECT 1 FROM mails WHERE body @@ '${words}'`)).length, 1, words);
  }
  await same(pair, "SELECT to_tsvector('german', body) @@ to_tsquery('german', 'fur | f:*') FROM mails");
});
