// Tests that an edit in the grid is applied exactly once to the displayed row and changes nothing else, for any values
// and despite network failures.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { cell, send, shown, write } from './lib/grid.js';
import { logIn, startServer } from './lib/ui.js';

let server: Server;
before(async () => {
  server = await startServer();
  await server.root().ok('CREATE NAMESPACE d');
});
after(async () => server.stop());

const exec = (script: string) => server.root().all(script);
const rowsOf = async (sql: string) => (await server.root().sql(sql)).results[0]!.rows!;

test('an edit preserves the line endings in the unchanged parts of a value', { list: 'qualify' }, async () => {
  await exec(`CREATE TABLE d.lines (id INT PRIMARY KEY, t TEXT);
    INSERT INTO d.lines VALUES (1, E'a\\r\\nb\\nc\\r\\nd')`);
  const { page, check } = await logIn(server, 'data/d.lines');
  await cell(page, 'a ↵ b ↵ c ↵ d').dblclick();
  await page.keyboard.press('Tab');
  assert.equal(await page.getByText('to save').count(), 0);
  await write(page, 'a ↵ b ↵ c ↵ d', 'a\nb\nC\nc\nd');
  await send(page);
  assert.deepEqual(await rowsOf('SELECT t FROM d.lines'), [['a\r\nb\nC\nc\r\nd']]);
  check();
});

test('a row without a primary key is shown once after updates by any client', { list: 'qualify' }, async () => {
  await exec("CREATE TABLE d.free (t TEXT, n INT); INSERT INTO d.free VALUES ('one', 1), ('two', 2)");
  const { page, check } = await logIn(server, 'data/d.free');
  await cell(page, 'one').waitFor();
  await exec("UPDATE d.free SET n = 10 WHERE t = 'one'; UPDATE d.free SET n = 11 WHERE t = 'one'");
  await cell(page, '11').waitFor();
  assert.deepEqual((await shown(page)).sort(), [
    ['one', '11'],
    ['two', '2'],
  ]);
  await write(page, '11', '12');
  await send(page);
  await cell(page, '12').waitFor();
  assert.deepEqual((await shown(page)).sort(), [
    ['one', '12'],
    ['two', '2'],
  ]);
  assert.deepEqual(await rowsOf('SELECT t, n FROM d.free ORDER BY t'), [
    ['one', 12],
    ['two', 2],
  ]);
  check();
});

test('a row with a REAL primary key can be filtered and edited', { list: 'qualify' }, async () => {
  await exec("CREATE TABLE d.floats (f REAL PRIMARY KEY, t TEXT); INSERT INTO d.floats VALUES (0.1, 'a'), (0.2, 'b')");
  const { page, check } = await logIn(server, 'data/d.floats?f=f:eq:0.1');
  await write(page, 'a', 'x');
  await send(page);
  assert.deepEqual(await rowsOf('SELECT t FROM d.floats ORDER BY f'), [['x'], ['b']]);
  check();
});

test('an array is shown and edited as JSON, with readable dates', { list: 'qualify' }, async () => {
  await exec(`CREATE TABLE d.lists (id INT PRIMARY KEY, tags TEXT[], days DATE[]);
    INSERT INTO d.lists VALUES (1, '{a,NULL}', '{1970-01-02}')`);
  const { page, check } = await logIn(server, 'data/d.lists');
  await write(page, '["a",null]', '["b,c"]');
  await write(page, '["1970-01-02"]', '["1970-01-03",null]');
  await send(page);
  assert.deepEqual(await rowsOf('SELECT tags, days FROM d.lists'), [[['b,c'], [2, null]]]);
  check();
});

test('edits are applied once, even when responses are lost', async () => {
  await exec(`CREATE TABLE d.lost (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), t TEXT);
    INSERT INTO d.lost VALUES (1, 'old')`);
  const { page, check } = await logIn(server, 'data/d.lost', { expected: /ERR_FAILED/ });
  let lost = 0;
  await page.route('**/v1/api/sql*', async (route) => {
    if (!/INSERT/.test(route.request().postData()!) || lost === 6) {
      return route.continue();
    }
    await route.fetch();
    lost++;
    return route.abort();
  });
  await write(page, 'old', 'new');
  await page.getByRole('grid').press('Alt+n');
  await page.getByRole('row').nth(1).getByRole('gridcell').last().dblclick();
  await page.locator('.typing textarea').fill('added');
  await page.keyboard.press('Enter');
  await send(page);
  assert.equal(lost, 6);
  await page.getByText('to save').waitFor({ state: 'detached' });
  assert.equal(await page.getByText('in conflict').count(), 0);
  assert.deepEqual(await rowsOf('SELECT t FROM d.lost ORDER BY t'), [['added'], ['new']]);
  assert.deepEqual(
    (await shown(page)).map((row) => row[1]),
    ['new', 'added'],
  );
  check();
});

test('unsaved edits stay with their user, even if another user is named "undefined"', async () => {
  await exec(`CREATE TABLE d.own (id INT PRIMARY KEY, t TEXT) WITH (TYPE = 'USER');
    CREATE USER 'undefined' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'`);
  const { page, check } = await logIn(server, 'data/d.own');
  await page.getByRole('button', { name: 'New row' }).click();
  await page.getByText('1 row to save').waitFor();
  await page.getByRole('button', { name: 'As user…' }).click();
  await page.getByLabel('User', { exact: true }).fill('undefined');
  await page.getByRole('button', { name: 'Show rows' }).click();
  await page.getByText('Rows of undefined').waitFor();
  assert.equal(await page.getByText('1 row to save').count(), 0);
  await page.getByRole('button', { name: 'Back to my rows' }).click();
  await page.getByText('1 row to save').waitFor();
  check();
});

test('several new rows can be saved to a STREAM table', { list: 'qualify' }, async () => {
  await exec("CREATE TABLE d.stream (id INT PRIMARY KEY, t TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 1000)");
  const { page, check } = await logIn(server, 'data/d.stream');
  for (const id of ['1', '2']) {
    await page.getByRole('button', { name: 'New row' }).click();
    await page.getByRole('row').nth(1).getByRole('gridcell').first().dblclick();
    await page.locator('.typing textarea').fill(id);
    await page.keyboard.press('Enter');
  }
  await send(page);
  await page.getByText('2 rows').waitFor();
  check();
});

test('text typed into a row that is deleted concurrently is not applied to another row', {
  list: 'qualify',
}, async () => {
  await exec(`CREATE TABLE d.going (id INT PRIMARY KEY, t TEXT);
    INSERT INTO d.going VALUES (1, 'a'), (2, 'b'), (3, 'c')`);
  const { page, check } = await logIn(server, 'data/d.going');
  await cell(page, 'b').dblclick();
  await page.locator('.typing textarea').fill('for b alone');
  await exec('DELETE FROM d.going WHERE id = 2');
  await page.getByText('2 rows').waitFor();
  await page.keyboard.type(' and more');
  await page.keyboard.press('Enter');
  assert.equal(await page.getByText('to save').count(), 0);
  await page.getByRole('dialog').getByText('for b alone').waitFor();
  await page.keyboard.press('Escape');
  assert.deepEqual(await shown(page), [
    ['1', 'a'],
    ['3', 'c'],
  ]);

  await cell(page, 'c').click();
  await page.keyboard.press(' ');
  await exec("INSERT INTO d.going VALUES (0, 'new')");
  await cell(page, 'new').waitFor();
  // The dialog keeps its value although a row was inserted.
  await page.getByRole('dialog').getByText('c', { exact: true }).waitFor();
  check();
});

test('a reload with unsaved edits requires confirmation', { list: 'qualify' }, async () => {
  await exec('CREATE TABLE d.kept (id INT PRIMARY KEY)');
  const { page, check } = await logIn(server, 'data/d.kept');
  await page.getByRole('button', { name: 'New row' }).click();
  await page.getByText('1 row to save').waitFor();
  await page.getByRole('link', { name: 'Settings' }).click();
  const prompt = page.waitForEvent('dialog');
  void page.evaluate(() => location.reload());
  await (await prompt).dismiss();
  await page.getByRole('link', { name: 'Data', exact: true }).click();
  await page.getByText('1 row to save').waitFor();
  check();
});
