// Tests what an operator sees during an incident: the server's description of each problem, and a link to the page on
// which it can be fixed.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { renameSync, rmSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import { join } from 'node:path';
import { adjustableClock } from '../../tests/it/lib/clock.js';
import { SmallDisk, withoutSmallDisks } from '../../tests/it/lib/disks.js';
import { test } from '../../tests/it/lib/test.js';
import { logIn, startServer } from './lib/ui.js';

test('a job that fails on an unavailable storage is reported until a rerun succeeds', { list: 'qualify' }, async () => {
  const server = await startServer({ config: { 'jobs.max_retries': 0 } });
  const attic = join(server.dir, 'attic');
  await server.root().all(`CREATE STORAGE attic TYPE filesystem BASE_DIRECTORY '${attic}'; CREATE NAMESPACE o;
    CREATE TABLE o.t (id INT PRIMARY KEY) WITH (STORAGE_ID = 'attic'); INSERT INTO o.t VALUES (1)`);
  renameSync(attic, `${attic}-away`);
  writeFileSync(attic, 'no folder');
  await server.root().ok('STORAGE FLUSH TABLE o.t');
  const { page, check } = await logIn(server, 'overview');
  await page.getByText(/^Job flush o\.t failed: .*attic/).waitFor();
  await page.getByRole('heading', { name: /^[12] problems?$/ }).waitFor();
  await page.getByRole('link', { name: 'Open job' }).click();

  const job = page.getByRole('complementary', { name: 'Flush o.t' });
  rmSync(attic);
  renameSync(`${attic}-away`, attic);
  await job.getByRole('button', { name: 'Run again' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Run again' }).click();
  await page.getByRole('row', { name: /^Flush o\.t completed/ }).waitFor();
  await page.getByRole('link', { name: 'Overview' }).click();
  await page.getByRole('heading', { name: 'Healthy' }).waitFor();
  check();
});

test('a consumer group without a worker is reported as a problem that links to the group', {
  list: 'qualify',
}, async () => {
  const clock = adjustableClock();
  const server = await startServer({ env: clock.env });
  await server.root().all(`CREATE NAMESPACE o; CREATE TABLE o.t (id INT PRIMARY KEY); CREATE TOPIC o.events;
    ALTER TOPIC o.events ADD SOURCE o.t ON INSERT; INSERT INTO o.t VALUES (1);
    CONSUME FROM o.events GROUP 'assistant' FROM EARLIEST; ACK o.events GROUP 'assistant' UPTO OFFSET 0;
    INSERT INTO o.t VALUES (2), (3)`);
  clock.set(1);
  const { page, check } = await logIn(server);
  await page.getByRole('heading', { name: '1 problem' }).waitFor();
  const problem = page.getByRole('list', { name: 'Problems' }).getByRole('listitem');
  await problem.getByText('2 messages in o.events await delivery: group assistant is not consuming').waitFor();
  await problem.getByRole('link', { name: 'Open topic' }).click();
  await page.getByRole('complementary').getByRole('heading', { name: 'assistant' }).waitFor();
  check();
});

test('a failed request is listed with its literal values redacted', async () => {
  const server = await startServer();
  const bob = await server.createUser('bob');
  await bob.fail("SELECT nothing FROM nowhere WHERE name = 'SECRET'");
  const { page, check } = await logIn(server, 'overview');
  await page.getByRole('link', { name: /nowhere/ }).click();
  const detail = page.getByRole('complementary', { name: 'Failed request' });
  await detail.getByText('SELECT nothing FROM nowhere WHERE name = ?').waitFor();
  await detail.getByRole('link', { name: 'bob' }).waitFor();
  assert.doesNotMatch(await page.locator('body').innerText(), /SECRET/);
  check();
});

test('a full disk is reported, and clears without a restart', {
  list: 'qualify',
  skip: withoutSmallDisks(),
}, async () => {
  const disk = new SmallDisk(64).path;
  const config = { 'storage.write_buffer_bytes': 4 << 20 };
  const server = await startServer({ dataDir: join(disk, 'data'), config });
  const { page, check } = await logIn(server, 'overview');
  await page.getByRole('heading', { name: 'No tables yet' }).waitFor();
  assert.throws(() => writeFileSync(join(disk, 'other'), Buffer.alloc(64 << 20)), /ENOSPC/);
  await page.getByText(/^Writes are rejected because the disk is full/).waitFor();
  await page.getByRole('link', { name: 'Open storage' }).waitFor();
  rmSync(join(disk, 'other'));
  await page.getByText(/^Writes are rejected/).waitFor({ state: 'detached' });
  check();
});

test('a running import shows its progress on the Jobs page', { list: 'qualify' }, async () => {
  const server = await startServer();
  await server.root().all('CREATE NAMESPACE o; CREATE TABLE o.t (id INT PRIMARY KEY)');
  const sql = encodeURIComponent('COPY o.t FROM STDIN CSV');
  const request = http.request(`${server.url}/v1/api/copy?percent=62&sql=${sql}`, {
    method: 'POST',
    headers: { authorization: `Bearer ${server.root().token}` },
  });
  request.write('1\n');
  const { page, check } = await logIn(server, 'jobs');
  await page.getByRole('listitem').filter({ hasText: 'COPY o.t' }).getByText('62 %').waitFor();
  request.end('2\n');
  await page.getByText('COPY o.t').waitFor({ state: 'detached' });
  check();
});
