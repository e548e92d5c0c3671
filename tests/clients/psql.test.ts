// Tests psql 15, and psql 17 if it is installed, because its backslash commands send different catalog
// queries.
import assert from 'node:assert/strict';
import { pgBin } from '../it/lib/pg.js';
import { installed, missing, testExample } from './example.js';

const versions = [
  { version: 15, binDir: pgBin, skip: undefined },
  { version: 17, binDir: installed('psql17', 'env/bin'), skip: missing('psql17') },
];

for (const { version, binDir, skip } of versions) {
  testExample('psql', { name: `psql ${version}`, skip }, async (example) => {
    example.addToPath(binDir);
    assert.match(await example.shell('psql --version'), new RegExp(` ${version}\\.`));
    await example.run();

    const psql = (command: string) => example.shell(`psql -At -c '${command}'`);
    await psql('CREATE VIEW cheap AS SELECT title FROM books WHERE price < 10');
    assert.match(await psql('\\dt'), /^public\|books\|table\|\w+$/);
    assert.match(await psql('\\dv'), /^public\|cheap\|view\|\w+$/);
    assert.match(await psql('\\di'), /^public\|books_pkey\|index\|\w+\|books\npublic\|books_title_key\|/);
    assert.match(await psql('\\dn'), /^public\|/m);
    assert.match(await psql('\\du'), /^app\|/m);
    assert.match(await psql('\\l'), /^kalam\|/m);
    assert.match(await psql('\\d+ cheap'), /^title\|text\|/);
    assert.match(await psql('\\d+ books'), /^price\|numeric\(6,2\)\|/m);
    assert.equal(
      await example.shell(`echo 'SELECT id, price FROM books \\gdesc' | psql -At`),
      'id|integer\nprice|numeric(6,2)',
    );
    await assert.rejects(psql('SELECT nope FROM books'), /LINE 1: SELECT nope FROM books\n {15}\^/);
  });
}

const kalamOnly = process.env.KL_CLIENTS_POSTGRES && 'PostgreSQL has no per-user partitions';
testExample('Connections and partitions', { skip: kalamOnly }, (example) => example.run());
testExample('Set the time zone', { skip: undefined }, (example) => example.run());
