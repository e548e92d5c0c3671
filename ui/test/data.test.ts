// Tests the Data page. After edits, the grid must match a SELECT, for any values and despite concurrent writers.
import assert from 'node:assert/strict';
import { uploadOk } from '../../tests/it/lib/files.js';
import { eventually } from '../../tests/it/lib/random.js';
import { test } from '../../tests/it/lib/test.js';
import { cell, send, shown, write } from './lib/grid.js';
import { assertAccessible, logIn, startServer } from './lib/ui.js';

const server = await startServer();
await server.root().ok('CREATE NAMESPACE d');

async function exec(script: string): Promise<void> {
  assert.equal((await server.root().sql(script)).error, undefined);
}
const rowsOf = async (sql: string) => (await server.root().sql(sql)).results[0]!.rows!;

test('an edit changes only its cell, and preserves all other values', async () => {
  await exec(`CREATE TABLE d.kinds (id BIGINT PRIMARY KEY, amount DECIMAL(20, 4), at TIMESTAMP, day DATE,
    j JSON, t TEXT, big TEXT, raw BYTES, e EMBEDDING(3), n INT);
    INSERT INTO d.kinds VALUES (9007199254740993, 10.5000, '1931-05-06 07:08:09.000001', '1912-06-23',
      '{"b": 1.0, "a": [1e2]}', 'it''s "two"\\', repeat('é', 500000), '\\x00ff', '[1,0.5,-2]', 1),
      (9007199254740992, 0, NULL, NULL, NULL, '', NULL, NULL, NULL, 1)`);
  const before = await rowsOf('SELECT id, amount, at, day, j, t, big, raw, e FROM d.kinds ORDER BY id');
  const { page, check } = await logIn(server, 'data/d.kinds', { viewport: { width: 2600, height: 860 } });
  await cell(page, '9007199254740993').waitFor();
  const row = (await shown(page))[1]!;
  assert.deepEqual(row.slice(0, 6), [
    '9007199254740993',
    '10.5000',
    '1931-05-06 07:08:09.000001',
    '1912-06-23',
    '{"b": 1.0, "a": [1e2]}',
    'it\'s "two"\\',
  ]);
  assert.equal(row[7], '\\x00ff');

  await page
    .getByRole('row', { name: /9007199254740993/ })
    .getByRole('gridcell')
    .last()
    .dblclick();
  await page.locator('.typing textarea').fill('77');
  await page.keyboard.press('Enter');
  await send(page);
  await cell(page, '77').waitFor();
  assert.deepEqual(await rowsOf('SELECT id, amount, at, day, j, t, big, raw, e FROM d.kinds ORDER BY id'), before);
  assert.deepEqual(await rowsOf('SELECT n FROM d.kinds ORDER BY id'), [[1], [77]]);

  await write(page, '10.5000', '0.1000');
  await write(page, '1931-05-06 07:08:09.000001', '1931-05-06 07:08:09.000002');
  await write(page, '1912-06-23', '1899-12-31');
  await write(page, '{"b": 1.0, "a": [1e2]}', '{"it\'s": 1.50}');
  await write(page, 'it\'s "two"\\', "two\nlines; '--");
  await send(page);
  await page.getByText('to save').waitFor({ state: 'detached' });
  assert.deepEqual((await shown(page))[1]!.slice(1, 6), [
    '0.1000',
    '1931-05-06 07:08:09.000002',
    '1899-12-31',
    '{"it\'s": 1.50}',
    "two ↵ lines; '--",
  ]);
  assert.deepEqual(
    await rowsOf(`SELECT CAST(amount AS TEXT), CAST(at AS TEXT), CAST(day AS TEXT), j, t, length(big)
    FROM d.kinds WHERE n = 77`),
    [['0.1000', '1931-05-06 07:08:09.000002', '1899-12-31', '{"it\'s": 1.50}', "two\nlines; '--", 500000]],
  );
  check();
});

test('rows with unusual keys can be edited, and boundary values are stored as typed', { list: 'qualify' }, async () => {
  await exec(`CREATE TABLE d.ends (a TEXT, b BIGINT, i BIGINT, f DOUBLE, m DECIMAL(38, 10), at TIMESTAMP, u UUID,
      ok BOOLEAN, raw BYTES, t TEXT, PRIMARY KEY (a, b));
    INSERT INTO d.ends VALUES ('it''s "a" \\ %_ ключ', -9223372036854775808, 9223372036854775807, 0.1,
        1234567890123456789012345678.0123456789, '2254-12-31 23:59:59.999999', '00000000-0000-4000-8000-00000000000a',
        TRUE, '\\x00', NULL),
      ('it''s "a" \\ %_ ключ', 0, 0, 0, 0, NULL, NULL, NULL, NULL, 'other')`);
  const { page, check } = await logIn(server, 'data/d.ends');
  const big = `${'it\'s "long" é '.repeat(15)}\n`.repeat(5000); // 1 MB
  await write(page, '9223372036854775807', '9223372036854775806');
  await write(page, '0.1', '0.30000000000000004');
  await write(page, '1234567890123456789012345678.0123456789', '-0.0000000001');
  await write(page, '2254-12-31 23:59:59.999999', '0001-01-01 00:00:00.001');
  await write(page, '00000000-0000-4000-8000-00000000000a', 'ffffffff-ffff-4fff-bfff-ffffffffffff');
  await write(page, '\\x00', '\\xdeadbeef');
  await cell(page, 'true').dblclick();
  await page.getByRole('combobox', { name: 'ok' }).selectOption('false');
  await page.keyboard.press('Enter');
  await cell(page, 'other').dblclick();
  // Set the value directly, because Playwright's fill() would take a minute.
  await page.locator('.typing textarea').evaluate((input, text) => {
    (input as HTMLTextAreaElement).value = text;
  }, big);
  await page.keyboard.press('Enter');
  await page.getByRole('row').nth(1).getByRole('gridcell').last().dblclick();
  await page.getByRole('button', { name: 'Empty string' }).click();
  await send(page);
  await page.getByText('to save').waitFor({ state: 'detached' });
  const texts = ['i', 'f', 'm', 'at', 'u', 'ok'].map((name) => `CAST(${name} AS TEXT)`).join(', ');
  assert.deepEqual(await rowsOf(`SELECT ${texts}, encode(raw, 'hex'), t FROM d.ends WHERE b < 0`), [
    [
      '9223372036854775806',
      '0.30000000000000004',
      '-0.0000000001',
      '0001-01-01 00:00:00.001',
      'ffffffff-ffff-4fff-bfff-ffffffffffff',
      'false',
      'deadbeef',
      '',
    ],
  ]);
  assert.deepEqual(await rowsOf('SELECT t, i FROM d.ends WHERE b = 0'), [[big, '0']]);
  check();
});

test('a new row can be typed with the keyboard, starting at the first required column', {
  list: 'qualify',
}, async () => {
  await exec('CREATE TABLE d.line (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), t TEXT NOT NULL, n INT)');
  const { page, check } = await logIn(server, 'data/d.line');
  await page.getByText('No rows yet').waitFor();
  await page.keyboard.press('n');
  await page.getByRole('gridcell', { name: 'required' }).and(page.locator('.chosen')).waitFor();
  await page.keyboard.type('no sun.'); // outside the grid, these letters are keyboard shortcuts
  await page.keyboard.press('Tab');
  await page.keyboard.type('-7');
  await page.keyboard.press('Enter');
  await send(page);
  await cell(page, 'no sun.').waitFor();
  assert.deepEqual(await rowsOf('SELECT t, n FROM d.line'), [['no sun.', -7]]);
  check();
});

test('a letter overwrites the selected cell, and is a shortcut when no cell is selected', {
  list: 'qualify',
}, async () => {
  await exec(`CREATE TABLE d.keys (id INT PRIMARY KEY, t TEXT, ok BOOLEAN);
    INSERT INTO d.keys VALUES (1, 'old', TRUE)`);
  const { page, check } = await logIn(server, 'data/d.keys');
  await cell(page, 'old').click();
  await page.keyboard.type('n = f.');
  await page.keyboard.press('Tab');
  await page.keyboard.type('f');
  await page.keyboard.press('Enter');
  await page.keyboard.press('Home'); // the primary key is read-only
  await page.keyboard.type('n');
  await send(page);
  assert.deepEqual(await rowsOf('SELECT id, t, ok FROM d.keys'), [[1, 'n = f.', false]]);
  await cell(page, 'n = f.').click();
  await page.keyboard.press('Escape');
  await page.keyboard.press('n');
  await page.getByText('1 row to save').waitFor();
  check();
});

test('inserts and deletes are saved in one transaction, or not at all', async () => {
  await exec(`CREATE TABLE d.list (id BIGINT PRIMARY KEY, t TEXT DEFAULT 'x', n INT NOT NULL CHECK (n > 0));
    INSERT INTO d.list VALUES (1, 'one', 1), (2, 'two', 2), (3, 'three', 3)`);
  const { page, check } = await logIn(server, 'data/d.list', { expected: /status of 4/ });
  await cell(page, 'two').click();
  await page.keyboard.press('Delete');
  await page.keyboard.press('Alt+n'); // without Alt, the letter would be typed into the selected cell
  const newRow = page.getByRole('row').nth(1);
  for (const [column, text] of [
    [0, '9'],
    [2, '-9'],
  ] as const) {
    await newRow.getByRole('gridcell').nth(column).dblclick();
    await page.locator('.typing textarea').fill(text);
    await page.keyboard.press('Enter');
  }
  await page.keyboard.press('Control+s');
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('button', { name: /^Save/ }).click();
  await dialog.getByText(/the row does not meet the condition .*> ?=? ?0/).waitFor();
  assert.equal((await rowsOf('SELECT id FROM d.list')).length, 3);
  await dialog.getByRole('button', { name: 'Cancel' }).click();

  await write(page, '-9', '9');
  await send(page);
  await page.getByText('3 rows', { exact: false }).waitFor();
  assert.deepEqual(await shown(page), [
    ['1', 'one', '1'],
    ['3', 'three', '3'],
    ['9', 'x', '9'],
  ]);
  assert.deepEqual(await rowsOf('SELECT id, t, n FROM d.list'), [
    ['1', 'one', 1],
    ['3', 'three', 3],
    ['9', 'x', 9],
  ]);
  check();
});

test('a conflict between two editors of one row is detected and resolved', { list: 'qualify' }, async () => {
  await exec(`CREATE TABLE d.shared (id BIGINT PRIMARY KEY, a TEXT, b TEXT, c INT);
    INSERT INTO d.shared VALUES (1, 'a', 'b', 0), (2, 'gone', 'b2', 0)`);
  const [one, two] = [await logIn(server, 'data/d.shared'), await logIn(server, 'data/d.shared', { user: 'carol' })];
  for (const { page } of [one, two]) {
    // with Live off, the conflict can only be detected on save
    await cell(page, 'a').waitFor();
    await page.getByRole('switch', { name: 'Live' }).click();
    await cell(page, 'a').waitFor();
  }
  await write(one.page, 'a', 'of one');
  await write(two.page, 'a', 'of two');
  await write(two.page, 'gone', 'still here?');
  await write(one.page, 'b', 'b of one');
  await send(one.page);
  await server.root().ok('DELETE FROM d.shared WHERE id = 2');
  await send(two.page);
  assert.deepEqual(await rowsOf('SELECT a, b FROM d.shared'), [['of one', 'b of one']]);

  await two.page.getByRole('button', { name: '2 rows in conflict' }).click();
  const dialog = two.page.getByRole('dialog');
  await dialog.getByRole('cell', { name: 'of one', exact: true }).waitFor();
  await assertAccessible(two.page, 'both versions');
  await dialog.getByRole('button', { name: 'Keep mine' }).click();
  await dialog.getByRole('button', { name: 'Discard my change' }).click();
  await two.page.getByRole('dialog').waitFor({ state: 'detached' });
  await send(two.page);
  assert.deepEqual(await rowsOf('SELECT a, b FROM d.shared'), [['of two', 'b of one']]);
  await cell(two.page, 'of two').waitFor();

  // A concurrent change of another cell in the same row is not a conflict.
  await server.root().ok('UPDATE d.shared SET c = 5 WHERE TRUE');
  await write(two.page, 'b of one', 'b of two');
  await send(two.page);
  assert.deepEqual(await rowsOf('SELECT a, b, c FROM d.shared'), [['of two', 'b of two', 5]]);
  [one, two].forEach(({ check }) => check());
});

test('deleting a row that another client has changed requires confirmation', { list: 'qualify' }, async () => {
  await exec(`CREATE TABLE d.doomed (id INT PRIMARY KEY, t TEXT);
    INSERT INTO d.doomed VALUES (1, 'old'), (2, 'old too')`);
  const { page, check } = await logIn(server, 'data/d.doomed');
  await cell(page, 'old').click();
  await page.keyboard.press('Shift+ArrowDown');
  await page.keyboard.press('Delete');
  await exec("UPDATE d.doomed SET t = 'worth keeping' WHERE id = 1");
  await page.getByRole('button', { name: '1 row in conflict' }).waitFor();
  await send(page);
  assert.deepEqual(await rowsOf('SELECT t FROM d.doomed'), [['worth keeping']]);
  await page.getByRole('button', { name: '1 row in conflict' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Delete anyway' }).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await send(page);
  await page.getByText('No rows yet').waitFor();
  assert.deepEqual(await rowsOf('SELECT t FROM d.doomed'), []);
  check();
});

test('a concurrent change of the cell that is being edited is not overwritten', { list: 'qualify' }, async () => {
  await exec("CREATE TABLE d.typed (id INT PRIMARY KEY, t TEXT, n INT); INSERT INTO d.typed VALUES (1, 'old', 0)");
  const { page, check } = await logIn(server, 'data/d.typed');
  await cell(page, 'old').dblclick();
  await page.locator('.typing textarea').fill('mine');
  await exec("UPDATE d.typed SET t = 'theirs', n = 7 WHERE id = 1");
  await cell(page, '7').waitFor();
  await page.keyboard.press('Enter');
  await page.getByRole('button', { name: '1 row in conflict' }).click();
  await page.getByRole('dialog').getByRole('cell', { name: 'theirs', exact: true }).waitFor();
  assert.deepEqual(await rowsOf('SELECT t FROM d.typed'), [['theirs']]);
  check();
});

test('a table of 100,000 rows can be scrolled, sorted and filtered, and highlights changes', {
  list: 'qualify',
}, async () => {
  await exec(`CREATE TABLE d.many (id BIGINT PRIMARY KEY, t TEXT, n INT);
    INSERT INTO d.many SELECT i, 'row ' || i, CASE WHEN i % 4 > 0 THEN i % 7 END
      FROM generate_series(1, 100000) AS g(i)`);
  const { page, check } = await logIn(server, 'data/d.many');
  await page.getByText('100,000 rows').waitFor();
  await server.root().ok("UPDATE d.many SET t = 'now' WHERE id = 3");
  await page.locator('.wet', { hasText: 'now' }).waitFor();
  await page.getByRole('button', { name: 'New row' }).click();
  await page.keyboard.press('Enter');
  await page.locator('.typing textarea').fill('200000');
  await page.keyboard.press('Enter');
  await send(page);
  await page.getByRole('button', { name: 'Show the new row' }).click();
  await cell(page, '200000').waitFor();
  await page.getByRole('button', { name: 'Remove filter' }).click();
  await exec('DELETE FROM d.many WHERE id = 200000');

  const grid = page.getByRole('grid');
  await grid.focus();
  for (let last = 0; last < 100_000;) {
    await page.keyboard.press('Control+End');
    const seen = Number(await grid.getAttribute('aria-rowcount')) - 1;
    assert.ok(seen >= last);
    last = seen;
  }
  await page.keyboard.press('Control+End');
  await cell(page, 'row 100000').waitFor();

  const title = page.getByRole('columnheader', { name: /^n / });
  await title.getByRole('button').click();
  await title.and(page.locator('[aria-sort=ascending]')).waitFor();
  await cell(page, 'row 7').waitFor();
  await page.keyboard.press('f');
  await page.getByLabel('Column').selectOption('t');
  await page.getByLabel('Operator').selectOption('has');
  await page.getByLabel('Value').fill('9999');
  await page.keyboard.press('Enter');
  await page.getByText('19 rows').waitFor();
  const found = (await rowsOf("SELECT t FROM d.many WHERE t LIKE '%9999%' ORDER BY n IS NULL, n, id")).flat();
  assert.deepEqual(
    (await shown(page)).map((row) => row[1]),
    found,
  );
  check();
});

test('a table is created, altered and dropped with forms', { list: 'test-long' }, async () => {
  const { page, check } = await logIn(server, 'data');
  const dialog = page.getByRole('dialog');
  await page.getByRole('button', { name: 'New table' }).click();
  await dialog.getByLabel('Namespace').fill('fresh');
  await dialog.getByLabel('Name', { exact: true }).fill('Notes');
  await dialog.getByLabel('Name of column 2').fill('body');
  await dialog.getByLabel('Type of column 2').focus(); // focus clears the field, so that all suggestions show
  assert.equal(await dialog.getByLabel('Type of column 2').inputValue(), '');
  await dialog.getByRole('button', { name: 'Add column', exact: true }).click();
  await page.keyboard.type('photo');
  await dialog.getByLabel('Type of column 3').fill('FILE');
  await dialog.getByText('body TEXT,\n  photo FILE').waitFor();
  await dialog.getByRole('button', { name: 'Create table' }).click();
  await page.getByRole('heading', { name: 'fresh.Notes' }).waitFor();
  await page.getByText('You have no rows here').waitFor();

  await page.getByRole('link', { name: 'Structure' }).click();
  await page.getByRole('button', { name: 'Add column', exact: true }).click();
  await dialog.getByLabel('Name').fill('stars');
  await dialog.getByLabel('Type').fill('INT');
  await dialog.getByLabel('Default').fill('3');
  await dialog.getByRole('button', { name: 'Add column' }).click();
  await page.getByText('stars added').waitFor();
  await page.getByRole('button', { name: 'Change stars' }).click();
  await page.getByRole('menuitem', { name: 'Set NOT NULL' }).click();
  await dialog.getByRole('button', { name: 'Set NOT NULL' }).click();
  await page.getByRole('row', { name: /stars int not null 3/ }).waitFor();
  await page.getByRole('button', { name: 'New index', exact: true }).click();
  await dialog.getByLabel('Columns').fill('body');
  await dialog.getByLabel('Type').selectOption('Full-text search');
  await dialog.getByRole('button', { name: 'Create index' }).click();
  await page.getByRole('row', { name: /_body_idx body Full-text search/ }).waitFor();
  await assertAccessible(page, 'structure');

  await page.getByRole('button', { name: 'Table', exact: true }).click();
  await page.getByRole('menuitem', { name: 'Drop table' }).click();
  await dialog.getByLabel('Type Notes to confirm').fill('Notes');
  await dialog.getByRole('button', { name: 'Drop table' }).click();
  await dialog.waitFor({ state: 'detached' });
  await page.getByRole('link', { name: /^Notes/ }).waitFor({ state: 'detached' });
  check();
});

test('a CSV file is imported as a new table, and a second file is appended to it', { list: 'qualify' }, async () => {
  await exec('CREATE TABLE d.beside (a INT)');
  const { page, check } = await logIn(server, 'data/d.beside');
  const dialog = page.getByRole('dialog');
  const choose = async (name: string, text: string) => {
    await page.getByRole('button', { name: 'Import', exact: true }).click();
    await dialog.getByLabel('File').setInputFiles({ name, mimeType: 'text/csv', buffer: Buffer.from(text) });
  };
  await choose(
    'Price list.csv',
    '\ufeffid;Phone;Net price;Sold;Since;"Who; ""what"""\r\n' +
      '1;007;1.50;true;2026-01-31 00:00;"two\nlines; and ""quotes"""\r\n2;;-3;FALSE;2026-02-01 10:00;\r\n',
  );
  await dialog
    .getByText(`CREATE TABLE d.price_list (
  "id" BIGINT PRIMARY KEY,
  "phone" TEXT,
  "net_price" DOUBLE,
  "sold" BOOLEAN,
  "since" TIMESTAMP,
  "who_what" TEXT
)`)
    .waitFor();
  await assertAccessible(page, 'import');
  await dialog.getByRole('button', { name: 'Import' }).click();
  await cell(page, '007').waitFor();
  const rows = () =>
    rowsOf('SELECT phone, net_price, sold, CAST(since AS TEXT), who_what FROM d.price_list ORDER BY id');
  const first = [
    ['007', 1.5, true, '2026-01-31 00:00:00', 'two\nlines; and "quotes"'],
    [null, -3, false, '2026-02-01 10:00:00', null],
  ];
  assert.deepEqual(await rows(), first);

  await choose('more.csv', 'PHONE,id,sold\n112,3,true\n113,four,true\n114,1,true\n');
  assert.equal(await dialog.getByLabel('Table', { exact: true }).inputValue(), 'd.price_list');
  await dialog.getByText('COPY d.price_list (phone, id, sold)').waitFor();
  await dialog.getByRole('button', { name: 'Import' }).click();
  await dialog.getByText('2 rows could not be imported').waitFor();
  await dialog.getByText(/Line 3: .*four/).waitFor();
  await assertAccessible(page, 'rejected rows');
  await dialog.getByRole('button', { name: 'Close' }).last().click();
  await cell(page, '112').waitFor();
  assert.deepEqual(await rows(), [...first, ['112', null, true, null, null]]);
  check();
});

test('a row imported from a file without a key keeps its position when it is edited', { list: 'qualify' }, async () => {
  await exec('CREATE TABLE d.before (a INT)');
  const { page, check } = await logIn(server, 'data/d.before');
  await page.getByRole('button', { name: 'Import', exact: true }).click();
  await page
    .getByLabel('File')
    .setInputFiles({ name: 'guests.csv', mimeType: 'text/csv', buffer: Buffer.from('Guest\nAnn\nBob\n') });
  await page.getByRole('dialog').getByRole('button', { name: 'Import' }).click();
  await cell(page, 'Ann').click();
  assert.ok(await page.getByRole('grid').evaluate((one) => one.scrollWidth <= one.clientWidth), 'scrolls sideways');
  await page.keyboard.type('Anna');
  await page.keyboard.press('Enter');
  await page.keyboard.press('Control+s');
  await page.getByRole('button', { name: 'Save 1 row' }).click();
  await page.getByText('last change').waitFor();
  assert.deepEqual(await rowsOf('SELECT guest FROM d.guests ORDER BY id'), [['Anna'], ['Bob']]);
  check();
});

test('an account with the role user sees only the actions that it may perform', { list: 'test-long' }, async () => {
  await exec(`CREATE TABLE d.news (id INT PRIMARY KEY, t TEXT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO d.news VALUES (1, 'for all');
    CREATE TABLE d.todo (id INT PRIMARY KEY, t TEXT) WITH (TYPE = 'USER')`);
  const { page, check } = await logIn(server, 'data/d.news', { user: 'gil', role: 'user' });
  await cell(page, 'for all').waitFor();
  assert.equal(await page.getByRole('button', { name: /^New/ }).count(), 0);
  await page.getByRole('link', { name: /^todo/ }).click();
  await page.getByRole('button', { name: 'New row' }).waitFor();
  await page.goto(`${server.url}/ui/#/users`);
  await page.getByText('This page requires the dba or system role').waitFor();
  check();
});

test('a FILE value is a link that opens with the login cookie, and can be replaced or removed', {
  list: 'test-long',
}, async () => {
  await exec('CREATE TABLE d.scans (id INT PRIMARY KEY, scan FILE)');
  const scan = new File(['of paper'], 'page 1.txt', { type: 'text/plain' });
  await uploadOk(server.root(), 'INSERT INTO d.scans VALUES (1, FILE("scan"))', { scan });
  const { page, check } = await logIn(server, 'data/d.scans');
  const opened = page.context().waitForEvent('page');
  await page.getByRole('link', { name: 'page 1.txt (8 B)' }).click();
  await (await opened).getByText('of paper').waitFor();

  const dialog = page.getByRole('dialog', { name: 'Upload file' });
  async function put(name: string): Promise<void> {
    await dialog.getByLabel('scan').setInputFiles({ name, mimeType: 'text/plain', buffer: Buffer.from(name) });
    await dialog.getByRole('button', { name: 'Upload file' }).click();
    await dialog.waitFor({ state: 'detached' });
  }
  await page.getByRole('gridcell', { name: 'page 1.txt' }).dblclick({ position: { x: 4, y: 4 } });
  await put('page 2.txt');
  await page.getByRole('link', { name: 'page 2.txt (10 B)' }).waitFor();

  await page.getByRole('button', { name: 'New row' }).click(); // the new row is saved together with its file
  await page.keyboard.type('7');
  await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await put('page 3.txt');
  await page.getByRole('link', { name: 'page 3.txt (10 B)' }).waitFor();
  await page.getByText('to save').waitFor({ state: 'detached' });
  assert.deepEqual(await rowsOf("SELECT id, scan ->> 'name' FROM d.scans ORDER BY id"), [
    [1, 'page 2.txt'],
    [7, 'page 3.txt'],
  ]);

  await page.getByRole('gridcell', { name: 'page 3.txt' }).click({ position: { x: 4, y: 4 } });
  await page.keyboard.press('Enter');
  await dialog.getByRole('button', { name: 'Remove current file' }).click();
  await send(page);
  await page.getByRole('link', { name: 'page 3.txt' }).waitFor({ state: 'detached' });
  check();
});

test("an administrator who acts as another user can open and replace that user's files", {
  list: 'qualify',
}, async () => {
  await exec("CREATE TABLE d.letters (id INT PRIMARY KEY, letter FILE) WITH (TYPE = 'USER')");
  const eve = await server.createUser('eve & co');
  await uploadOk(eve, 'INSERT INTO d.letters VALUES (1, FILE("a"))', { a: new File(['dear all'], 'a.txt') });
  const { page, check } = await logIn(server, `data/d.letters?as=${encodeURIComponent('eve & co')}`);
  const opened = page.context().waitForEvent('page');
  await page.getByRole('link', { name: 'a.txt (8 B)' }).click();
  await (await opened).getByText('dear all').waitFor();

  await page.getByRole('gridcell', { name: 'a.txt' }).dblclick({ position: { x: 4, y: 4 } });
  const dialog = page.getByRole('dialog', { name: 'Upload file' });
  await dialog.getByLabel('letter').setInputFiles({ name: 'b.txt', mimeType: 'text/plain', buffer: Buffer.from('b') });
  await dialog.getByRole('button', { name: 'Upload file' }).click();
  await page.getByRole('link', { name: 'b.txt (1 B)' }).waitFor();
  assert.equal(await eve.value("SELECT letter ->> 'name' FROM d.letters"), 'b.txt');
  check();
});

test('an image is previewed in the page, and similar rows are found by their embedding', {
  list: 'qualify',
}, async () => {
  await exec(`CREATE TABLE d.memories (id INT PRIMARY KEY, body TEXT, meaning EMBEDDING(2), photo FILE);
    INSERT INTO d.memories (id, body, meaning) VALUES (1, 'tea', '[1, 0]'), (2, 'dogs', '[0, 1]'),
      (3, 'coffee', '[0.9, 0.1]')`);
  const { page, check } = await logIn(server, 'data/d.memories');
  const dot = 'iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNkYPhfDwAChwGA60e6kgAAAABJRU5ErkJggg==';
  await page.getByRole('gridcell', { name: 'tea' }).click();
  await page.keyboard.press('End');
  await page.keyboard.press('Enter');
  const dialog = page.getByRole('dialog', { name: 'Upload file' });
  await dialog
    .getByLabel('photo')
    .setInputFiles({ name: 'dot.png', mimeType: 'image/png', buffer: Buffer.from(dot, 'base64') });
  await dialog.getByRole('button', { name: 'Upload file' }).click();
  await dialog.waitFor({ state: 'detached' });
  await page.getByRole('link', { name: /^dot.png/ }).waitFor();
  await page.keyboard.press(' ');
  const picture = page.getByRole('img', { name: 'dot.png' });
  await picture.waitFor();
  await picture.evaluate((one: HTMLImageElement) => one.decode());
  await page.keyboard.press('Escape');

  await page.getByRole('button', { name: 'Find similar rows' }).click();
  await page.getByRole('grid', { name: 'Result' }).getByText('coffee').waitFor();
  const found = await shown(page);
  assert.deepEqual(
    found.map((row) => row[2]),
    ['tea', 'coffee', 'dogs'],
  );
  await page.getByRole('link', { name: /^dot.png/ }).waitFor(); // files are links in query results too
  check();
});

test('an administrator reads and writes the rows of another user as that user', { list: 'test-long' }, async () => {
  await exec("CREATE TABLE d.mine (id INT PRIMARY KEY, t TEXT) WITH (TYPE = 'USER')");
  const dan = await server.createUser('dan');
  await dan.ok("INSERT INTO d.mine VALUES (1, 'of dan')");
  const { page, check } = await logIn(server, 'data/d.mine');
  await page.getByText('You have no rows here').waitFor();
  await page.getByRole('button', { name: 'As user…' }).click();
  await page.getByLabel('User', { exact: true }).fill('dan');
  await page.keyboard.press('Enter');
  await page.getByText('Rows of dan').waitFor();
  await write(page, 'of dan', 'helped');
  await send(page);
  assert.deepEqual((await dan.sql('SELECT t FROM d.mine')).results[0]!.rows, [['helped']]);
  await dan.ok("INSERT INTO d.mine VALUES (2, 'more')");
  await cell(page, 'more').waitFor();
  await page.getByRole('button', { name: 'Back to my rows' }).click();
  await page.getByText('You have no rows here').waitFor();
  check();
});

test('an administrator lists the users of a USER table, and reads the rows of one or all', {
  list: 'qualify',
}, async () => {
  const root = server.root();
  await root.all(
    'CREATE NAMESPACE IF NOT EXISTS whose; CREATE TABLE whose.notes (id INT PRIMARY KEY, text TEXT) ' +
      "WITH (TYPE = 'USER')",
  );
  for (const user of ['ida', 'jon']) {
    const client = await server.createUser(user);
    await client.ok('INSERT INTO whose.notes VALUES (1, $1)', [`of ${user}`]);
  }
  const found = "SELECT count(*) FROM system.user_stats WHERE namespace_id = 'whose' AND rows > 0";
  // retry, because the statistics are cached.
  await eventually(async () => assert.equal(await root.value(found), '2'));
  const { page, check } = await logIn(server, 'data/whose.notes');
  await page
    .getByRole('table', { name: 'Users with rows' })
    .getByRole('row', { name: /^jon 1/ })
    .waitFor();
  await page.getByRole('link', { name: 'Latest rows of all users' }).click();
  const all = page.getByRole('grid', { name: 'Rows of all users' });
  await all.getByRole('gridcell', { name: 'of ida' }).waitFor();
  await all.getByRole('gridcell', { name: 'of jon' }).waitFor();
  const audited = `SELECT action FROM system.audit_log
    WHERE target = 'all users' AND details LIKE '%whose%notes%'`;
  await eventually(async () => assert.deepEqual((await root.rows(audited)).flat(), ['EXECUTE_AS_ALL_USERS']));
  await page.goBack();
  await page.getByRole('link', { name: 'jon' }).click();
  await page.getByRole('gridcell', { name: 'of jon' }).waitFor();

  await page.goto(page.url().replace(/#.*/, '#/sql'));
  await page.getByRole('textbox', { name: 'SQL' }).fill('SELECT * FROM whose.notes');
  await page.keyboard.press('Control+Enter');
  await page.getByText('did not read the rows of other users').waitFor();
  await page.getByRole('switch', { name: 'All users' }).click();
  await page.getByRole('button', { name: /^Run/ }).click();
  await page.getByRole('gridcell', { name: 'of ida' }).waitFor();

  // fill() would insert its text before the editor has noticed the selection.
  await page.getByRole('textbox', { name: 'SQL' }).press('Control+a');
  await page.keyboard.insertText('DELETE FROM whose.notes WHERE TRUE');
  for (const result of [/Deleted [1-9]/, /Deleted 0/]) {
    await page.getByRole('button', { name: /^Run/ }).click();
    await page.getByRole('dialog').getByText('for all users').waitFor();
    await page.getByRole('dialog').getByRole('button', { name: 'Run' }).click();
    await page.getByText(result).first().waitFor();
  }
  check();
});
