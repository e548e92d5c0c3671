// Tests the Import dialog, which must give the same rows and errors as `kalam import`.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { cleanEnv, cliBinary } from '../../tests/it/lib/server.js';
import { eventually } from '../../tests/it/lib/random.js';
import { test } from '../../tests/it/lib/test.js';
import { cell } from './lib/grid.js';
import { assertAccessible, logIn, startServer, type LoginOptions } from './lib/ui.js';

const server = await startServer();
const root = server.root();
await root.ok('CREATE NAMESPACE i');
const rowsOf = async (sql: string) => (await root.ok(sql)).rows!;

/** Opens the Import dialog on the Data page at `address`, and chooses a file. */
async function choose(address: string, name: string, content: string | Buffer, options?: LoginOptions) {
  const { page, check } = await logIn(server, `data/${address}`, options);
  const dialog = page.getByRole('dialog');
  const path = join(server.dir, name);
  writeFileSync(path, content);
  await page.getByRole('navigation', { name: 'Table sections' }).waitFor();
  await page.getByRole('button', { name: 'Import', exact: true }).click();
  await dialog.getByLabel('File').setInputFiles(path);
  return { page, check, dialog, path, submit: dialog.getByRole('button', { name: 'Import', exact: true }) };
}

function kalamImport(...args: string[]): string {
  const options = { cwd: server.dir, env: cleanEnv(server.dir), encoding: 'utf8' } as const;
  return spawnSync(cliBinary, ['-p', String(server.port), 'import', ...args], options).stderr;
}

test('an ambiguous file needs an option, and then gives the rows and errors of kalam import', async () => {
  const columns = '(id INT PRIMARY KEY, sent_on DATE, body TEXT)';
  await root.all(`CREATE SHARED TABLE i.console ${columns}; CREATE SHARED TABLE i.cli ${columns}`);
  const text = '\ufeffChat\r\nid\tsentOn\tBody\r\n1\t03/04/2026\t27" café\r\n\t\t\r\ntwo\t05/06/2026\tx\r\n';
  const { page, check, dialog, submit } = await choose('i.console', 'chat.txt', Buffer.from(text, 'utf16le'));
  const error = await dialog.getByRole('alert').locator('strong').innerText();
  assert.ok(kalamImport('chat.txt', 'i.cli').includes(error), error);
  await dialog.getByRole('alert').getByText('--date-order').waitFor();
  assert.ok(await submit.isDisabled());
  await assertAccessible(page, 'an ambiguous file');

  await dialog.getByLabel('--date-order').selectOption('mdy');
  await dialog.getByRole('cell', { name: '2026-03-04' }).waitFor();
  await dialog.getByText('skipping 1 line above the header').waitFor();
  await assertAccessible(page, 'a preview');

  // The preview for the previous order must not be used while the next one is pending.
  let release!: () => void;
  const released = new Promise<void>((resolve) => (release = resolve));
  await page.route('**/api/sql*', (route) => released.then(() => route.continue()));
  await dialog.getByLabel('--date-order').selectOption('dmy');
  await dialog.locator('[aria-busy=true]').waitFor();
  assert.ok(await submit.isDisabled());
  release();
  await submit.click();

  await dialog.getByText('Skipped 1 empty row.').waitFor();
  const [, reason] = /^Line 5: (.+)/.exec(await dialog.getByRole('listitem').innerText())!;
  assert.ok(kalamImport('chat.txt', 'i.cli', '--date-order', 'dmy').includes(`chat.txt:5: ${reason}`));
  for (const table of ['i.console', 'i.cli']) {
    assert.deepEqual(await rowsOf(`SELECT id, sent_on::text, body FROM ${table}`), [[1, '2026-04-03', '27" café']]);
  }
  check();
});

test('each column gets its own time unit, and invalid characters are replaced on request', async () => {
  await root.ok('CREATE SHARED TABLE i.units (id INT PRIMARY KEY, sent TIMESTAMP, seen TIMESTAMP, body TEXT)');
  const row = '{"id": 1, "sent": 1769817600, "seen": 1769817601000, "body": "a\\u0000b"}\n';
  const { check, dialog, submit } = await choose('i.units', 'units.jsonl', row);
  await dialog.getByRole('alert').getByText('--time-unit').waitFor();
  await dialog.getByLabel('--time-unit').fill('sent=s\nseen=ms');
  await dialog.getByRole('switch', { name: '--replace-invalid' }).click();
  await dialog.getByRole('cell', { name: 'a\uFFFDb' }).waitFor();
  await submit.click();
  await dialog.waitFor({ state: 'hidden' });
  assert.deepEqual(await rowsOf('SELECT sent::text, seen::text, body FROM i.units'), [
    ['2026-01-31 00:00:00', '2026-01-31 00:00:01', 'a\uFFFDb'],
  ]);
  check();
});

test('a rejected row is described by the rule that it breaks', async () => {
  await root.all(`CREATE SHARED TABLE i.rooms (id INT PRIMARY KEY); INSERT INTO i.rooms VALUES (1);
    CREATE SHARED TABLE i.seats (id INT PRIMARY KEY, room INT NOT NULL REFERENCES i.rooms, price INT CHECK (price > 0))`);
  const csv = 'id,room,price\n1,1,5\n1,1,6\n2,1,-1\n3,7,5\n4,,5\n';
  const { check, dialog, submit } = await choose('i.seats', 'seats.csv', csv);
  await submit.click();
  await dialog.getByText('4 rows could not be imported').waitFor();
  assert.deepEqual(await dialog.getByRole('listitem').allInnerTexts(), [
    'Line 3: a row whose id is 1 already exists',
    'Line 4: the row does not meet the condition (price > 0)',
    'Line 5: room is 7, but the table rooms has no such row',
    'Line 6: room needs a value',
  ]);
  assert.deepEqual(await rowsOf('SELECT id, price FROM i.seats'), [[1, 5]]);
  check();
});

test('reserved words are valid names, and the dialog fits a phone', async () => {
  await root.ok('CREATE SHARED TABLE i.words (a INT)');
  const words = (await rowsOf("SELECT word FROM pg_get_keywords() WHERE catcode IN ('R', 'T')")).flat();
  assert.ok(['from', 'user', 'when'].every((word) => words.includes(word)));
  const text = `${words.join()}\n${words.map((word) => `is ${word}`).join()}\n`;
  const { check, dialog, page, submit } = await choose('i.words', 'order.csv', text);
  await dialog.getByText('CREATE TABLE i.order').waitFor();
  await dialog.getByLabel('Table', { exact: true }).fill('group.order');
  await dialog.getByText('CREATE TABLE "group".order').waitFor();
  assert.match((await dialog.getByText('One COLUMN=UNIT').textContent())!, /days since 1970.*spreadsheet days/);

  await page.setViewportSize({ width: 390, height: 800 });
  const overflowing = await dialog
    .locator('.act > .field')
    .evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.textContent));
  assert.deepEqual(overflowing, []);

  await submit.click();
  await dialog.waitFor({ state: 'detached' });
  await cell(page, `is ${words[0]}`).waitFor();
  assert.deepEqual(await rowsOf('SELECT "from", "user" FROM "group"."order"'), [['is from', 'is user']]);
  check();
});

test('JSON goes to the partition of the displayed user', { list: 'test-long' }, async () => {
  await server.createUser('uma');
  await root.all(`CREATE USER TABLE i.mine (id INT PRIMARY KEY, at TIMESTAMP);
    EXECUTE AS USER 'uma' (INSERT INTO i.mine VALUES (1, NULL))`);
  const messages = [1, 2].map((id) => ({ id, ts: 86400, extra: true }));
  const { check, dialog, page, submit } = await choose('i.mine?as=uma', 'm.json', JSON.stringify({ messages }));
  await dialog.getByLabel('Table', { exact: true }).fill('i.mine');
  await dialog.getByLabel('--array').fill('messages');
  await dialog.getByLabel('--rename').fill('ts=at\n');
  await dialog.getByLabel('--skip-column').fill('extra');
  await dialog.getByLabel('--time-unit').fill('at=s');
  await dialog.getByRole('switch', { name: '--skip-existing' }).click();
  await dialog.getByText('The rows will belong to uma.').waitFor();
  await dialog.getByRole('switch', { name: '--history' }).click();
  await dialog.getByText('ON_CONFLICT ignore, HISTORY)').waitFor();
  await dialog.getByRole('switch', { name: '--history' }).click();
  await submit.click();
  await dialog.getByText('1 row imported').waitFor();
  assert.deepEqual(await rowsOf('EXECUTE AS ALL USERS (SELECT _user, id, at::text FROM i.mine ORDER BY id)'), [
    ['uma', 1, null],
    ['uma', 2, '1970-01-02 00:00:00'],
  ]);
  assert.match(page.url(), /as=uma$/);
  check();
});

test('a service account imports into a STREAM table, and is not offered history', { list: 'test-long' }, async () => {
  await root.ok('CREATE STREAM TABLE i.events (id INT PRIMARY KEY, body TEXT) WITH (TTL_SECONDS = 600)');
  const as = { user: 'sam', role: 'service' };
  const { check, dialog, page, submit } = await choose('i.events', 'e.csv', Buffer.from('1,café\n', 'latin1'), as);
  await dialog.getByText('e.csv:1: row is not valid UTF-8').waitFor();
  await dialog.getByLabel('File').dispatchEvent('cancel'); // closing the file chooser keeps the dialog open
  await dialog.getByRole('switch', { name: '--no-header' }).click();
  await dialog.getByLabel('--encoding').fill('WIN1252');
  assert.equal(await dialog.getByRole('switch', { name: '--history' }).count(), 0);
  await submit.click();
  await dialog.waitFor({ state: 'detached' });
  await cell(page, 'café').waitFor();
  check();
});

test('a file that exceeds the sample creates a table, and rounds no later value', { list: 'test-long' }, async () => {
  await root.ok('CREATE SHARED TABLE i.other (a INT)');
  const lines = Array.from({ length: 9000 }, (_, i) => `${i};${i},5;${'é'.repeat(500)}\n`);
  const text = `id;price;body\n${lines.join('')}9000;0,12345678901234567890123;last\n`;
  assert.ok(Buffer.byteLength(text) > 8 * 2 ** 20);
  const { check, dialog, submit } = await choose('i.other', 'Big list.csv', text);
  await dialog.getByText('CREATE TABLE i.big_list').waitFor();
  await submit.click();
  await dialog.getByText('9,000 rows imported').waitFor();
  await dialog.getByText(/^Line 9002: /).waitFor();
  assert.deepEqual(await rowsOf('SELECT max(price)::text, min(length(body))::int FROM i.big_list'), [['8999.5', 500]]);
  check();
});

test('an import resumes after its response is lost', { list: 'test-long' }, async () => {
  await root.ok('CREATE SHARED TABLE i.beside (a INT)');
  const { check, dialog, page, submit } = await choose('i.beside', 'guests.csv', 'Guest\nAnn\nBob\n', {
    expected: /status of 400/,
  });
  await page.route(
    '**/api/copy*',
    async (route) => {
      await route.fetch({ postData: Buffer.from('Guest\nAnn\nBob\n') });
      await route.fulfill({ status: 400, json: { error: { code: 'INVALID_INPUT', message: 'the proxy failed' } } });
    },
    { times: 1 },
  );
  await submit.click();
  await dialog.getByRole('alert').waitFor();
  assert.equal(await root.value('SELECT count(*)::int FROM i.guests'), 2);
  await submit.click();
  await dialog.waitFor({ state: 'detached' });
  assert.deepEqual(await rowsOf('SELECT guest FROM i.guests ORDER BY id'), [['Ann'], ['Bob']]);
  check();
});

test('a file without rows creates no table', { list: 'test-long' }, async () => {
  await root.ok('CREATE SHARED TABLE i.shown (a INT)');
  const { check, dialog, submit } = await choose('i.shown', 'empty.csv', 'name,price\n\n');
  await dialog.getByText('empty.csv has no rows').waitFor();
  assert.ok(await submit.isDisabled());
  await dialog.getByLabel('File').setInputFiles({ name: 'empty.csv', mimeType: 'text/csv', buffer: Buffer.from('') });
  await dialog.getByText('empty.csv has no header line').waitFor();
  assert.ok(await submit.isDisabled());
  assert.deepEqual(await rowsOf("SELECT 1 FROM system.tables WHERE table_name = 'empty'"), []);
  check();
});

test('a canceled import stops, reports the rows that it stored, and can be resumed', {
  list: 'test-long',
}, async () => {
  await root.ok('CREATE SHARED TABLE i.long (n INT, body TEXT)');
  const ROWS = 100_000;
  const text = `n,body\n${Array.from({ length: ROWS }, (_, n) => `${n},${'x'.repeat(200)}\n`).join('')}`;
  const { check, dialog, page, submit } = await choose('i.long', 'long.csv', text, { expected: /status of 4/ });
  const stored = async () => Number(await root.value('SELECT count(*)::int FROM i.long'));
  const network = await page.context().newCDPSession(page);
  const limitUpload = (uploadThroughput: number) =>
    network.send('Network.emulateNetworkConditions', {
      offline: false,
      latency: 0,
      downloadThroughput: -1,
      uploadThroughput,
    });
  await dialog.getByText('COPY i.long').waitFor();
  await limitUpload(1_000_000);
  await submit.click();
  await eventually(async () => assert.ok((await stored()) > 0));
  await dialog.getByRole('button', { name: 'Cancel' }).click();
  const message = await dialog.getByRole('alert').locator('strong').innerText();
  assert.deepEqual(await rowsOf("SELECT 1 FROM system.queries WHERE sql LIKE 'COPY%'"), []);
  assert.equal(message, `the import was canceled after it stored ${(await stored()).toLocaleString('en')} rows`);
  assert.ok((await stored()) < ROWS);

  await limitUpload(-1);
  await submit.click();
  await dialog.waitFor({ state: 'detached' });
  assert.deepEqual(await rowsOf('SELECT count(*)::int, count(DISTINCT n)::int FROM i.long'), [[ROWS, ROWS]]);
  check();
});
