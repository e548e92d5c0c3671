// Tests the offline write queue when a page loses its network, the server goes down, or the page is closed.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Auth, type Client as KalamClient, createClient, type KalamError, type Watch } from '@kalamdb/client';
import type { WriteQueue } from '@kalamdb/client/offline';
import type { Browser, Page } from 'playwright-core';
import { erase } from '../../tests/it/lib/erasure.js';
import { eventually } from '../../tests/it/lib/random.js';
import type { Client } from '../../tests/it/lib/http.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { bundle, openBrowser, Site } from './lib/browser.js';

let server: Server;
let browser: Browser;
let site: Site;
let ann: Client;
before(async () => {
  server = await Server.start();
  browser = await openBrowser();
  ann = await server.createUser('ann', 'dba');
  await ann.all(
    'CREATE NAMESPACE sdk; ' +
      'CREATE TABLE sdk.notes (id BIGINT DEFAULT SNOWFLAKE_ID() PRIMARY KEY, body TEXT NOT NULL); ' +
      'CREATE TABLE sdk.tasks (id BIGINT DEFAULT SNOWFLAKE_ID() PRIMARY KEY, ' +
      "body TEXT CHECK (body <> ''), n INT DEFAULT 0, v JSON); " +
      "CREATE TABLE sdk.typing (who TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60)",
  );
  const script = await bundle(`
    import { Auth, createClient } from '@kalamdb/client';
    import { createQueue } from '@kalamdb/client/offline';
    let [url, token] = location.hash.slice(1).split(',') as [string, string];
    const queue = createQueue({
      onPending: (count) => (document.title = String(count)),
      onConflict: (write, error) => (document.body.textContent = \`\${write.request.sql} \${error.sqlstate}\`),
    });
    const client = createClient({ url, authProvider: async () => Auth.jwt(token), queue, logLevel: 5 });
    const tasks = client.watch('sdk.tasks', { orderBy: 'id' });
    Object.assign(window, {
      client, queue, tasks,
      show: () => tasks.subscribe(({ rows }) => (document.body.textContent = rows.map((row) => row.body).join())),
      insert: (body: string) => client.insert('sdk.notes', { body }).then(() => 'done'),
      run: (sql: string) => client.query(sql).then(() => 'done', (e) => e.message),
      logIn: (next: string) => {
        token = next;
        return client.disconnect();
      },
    });`);
  site = await Site.start(
    {
      'index.html': '<!doctype html><title></title><script type="module" src="page.js"></script><body>',
      'page.js': script,
    },
    server.url,
  );
});
after(async () => {
  site.stop();
  await browser.close();
  await server.stop();
});

interface Task {
  id: string;
  body: string;
  n: number;
  v: unknown;
}
declare const client: KalamClient;
declare const queue: WriteQueue;
declare const tasks: Watch<Task>;
/** Subscribes to the tasks and displays their bodies as the text of the page. */
declare function show(): void;
declare function insert(body: string): Promise<string>;
declare function run(sql: string): Promise<string>;
declare function logIn(token: string): Promise<void>;
const open = async (context: Awaited<ReturnType<Browser['newContext']>>, user = ann) => {
  const page = await context.newPage();
  await page.goto(`${site.url}/#${server.url},${user.token}`);
  await page.waitForFunction(() => 'insert' in window);
  return page;
};
const bodies = async () => (await ann.rows('SELECT body FROM sdk.notes ORDER BY id')).map(([body]) => body as string);

/** Takes the page offline and waits until requests fail, because setOffline() returns before it takes effect. */
async function goOffline(page: Page): Promise<void> {
  await page.context().setOffline(true);
  await page.waitForFunction(() =>
    fetch('/').then(
      () => false,
      () => true,
    ),
  );
}

test('offline writes are applied once and in order, even after their page has been closed', async () => {
  const context = await browser.newContext();
  const first = await open(context);
  await goOffline(first);
  await first.evaluate(() => {
    for (let i = 0; i < 20; i++) {
      void insert(`a${i}`);
    }
    void run("/* form:42 */ INSERT INTO sdk.notes (body) VALUES ('noted')");
    void run("WITH b AS (SELECT 'with' AS body) -- of these\nINSERT INTO sdk.notes (body) SELECT body FROM b");
  });
  assert.match(await first.evaluate(() => run("WITH b AS (SELECT 'INSERT INTO x') SELECT * FROM b")), /fetch/i);
  await first.waitForFunction(() => document.title === '22');
  // Navigate away before closing the page. Closing a page first turns off its offline mode, so its script could still
  // send the queued writes.
  await first.goto('about:blank');
  await first.close();
  assert.deepEqual(await bodies(), []);
  await context.setOffline(false);
  await open(context);
  const all = [...Array.from({ length: 20 }, (_, i) => `a${i}`), 'noted', 'with'];
  await eventually(async () => assert.deepEqual(await bodies(), all));
  await context.close();
});

test('every write from two tabs is applied exactly once when the server is killed', { list: 'test-long' }, async () => {
  const context = await browser.newContext();
  const pages = [await open(context), await open(context)];
  const writing = pages.map((page, p) =>
    page.evaluate((name) => Promise.all(Array.from({ length: 40 }, (_, i) => insert(`${name}${i}`))), 'bc'[p]!),
  );
  await eventually(async () => assert.ok((await bodies()).length > 45));
  await server.kill();
  await server.start();
  await Promise.all(writing);
  const written = (await bodies()).filter((body) => /^[bc]/.test(body));
  assert.equal(written.length, 80);
  assert.equal(new Set(written).size, 80);
  await context.close();
});

const setTasks = (rows: string) => ann.all(`DELETE FROM sdk.tasks WHERE TRUE; INSERT INTO sdk.tasks VALUES ${rows}`);
const shows = (page: Page, text: string) =>
  page.waitForFunction((wanted) => document.body.textContent === wanted, text);

test('edits made while the server is down appear in a new page, and are later applied once', {
  list: 'test-long',
}, async () => {
  await setTasks("(1, 'a', 0), (2, 'b', 0), (3, 'c', 0), (4, 'd', 0), (5, 'e', 0)");
  const context = await browser.newContext();
  const first = await open(context);
  await first.evaluate(() => show());
  await shows(first, 'a,b,c,d,e');
  await server.kill();
  await first.waitForFunction(() => tasks.getSnapshot().status === 'reconnecting');
  await first.evaluate(() => {
    for (let i = 0; i < 20; i++) {
      void (i < 15
        ? tasks.update(String((i % 5) + 1), { body: `${i}` })
        : client.update('sdk.tasks', (i % 5) + 1, { body: `${i}` }));
      void client.sql`UPDATE sdk.tasks SET n = n + 1 WHERE id = ${(i % 5) + 1}`;
    }
    void tasks.insert({ body: 'new', v: '1.10' });
  });
  await shows(first, '15,16,17,18,19,new');
  // Update the inserted row, which has no primary key yet.
  await first.evaluate(() => void tasks.update(tasks.getSnapshot().rows[5]!, { body: 'newer' }));
  await shows(first, '15,16,17,18,19,newer');
  await first.close();

  const second = await open(context);
  await second.evaluate(() => show());
  await shows(second, '15,16,17,18,19,newer');
  const { status, age, marks, v } = await second.evaluate(() => {
    const { status, asOf, rows } = tasks.getSnapshot();
    return { status, age: Date.now() - asOf!.getTime(), marks: rows.map((row) => row.$pending), v: rows[5]!.v };
  });
  assert.deepEqual([status, marks, v], ['reconnecting', Array(6).fill(true), '1.10']);
  assert.ok(age > 0 && age < 60_000, `${age} ms old`);
  await server.start();
  await second.waitForFunction(() => queue.pending === 0);
  assert.deepEqual(await ann.rows('SELECT body, n, v FROM sdk.tasks ORDER BY id'), [
    ['15', 4, null],
    ['16', 4, null],
    ['17', 4, null],
    ['18', 4, null],
    ['19', 4, null],
    ['newer', 0, '"1.10"'],
  ]);
  await second.waitForFunction(() => tasks.getSnapshot().rows.every((row) => !row.$pending));
  await shows(second, '15,16,17,18,19,newer');
  await context.close();
});

test("while the server is down, two tabs see each other's writes, which are applied in order", {
  list: 'test-long',
}, async () => {
  await setTasks("(1, 'a', 0)");
  const context = await browser.newContext();
  const pages = [await open(context), await open(context)];
  for (const page of pages) {
    await page.evaluate(() => show());
    await shows(page, 'a');
  }
  await server.kill();
  for (let i = 0; i < 6; i++) {
    await pages[i % 2]!.evaluate((body) => void tasks.update('1', { body }), `${i}`);
    await Promise.all(pages.map((page) => shows(page, `${i}`)));
  }
  await server.start();
  await pages[0]!.waitForFunction(() => queue.pending === 0);
  assert.deepEqual(await ann.rows('SELECT body FROM sdk.tasks'), [['5']]);
  await context.close();
});

test('a write is applied once if the server crashes before its response arrives', async () => {
  const context = await browser.newContext();
  const page = await open(context);
  const applied = new Promise<void>((done) =>
    page.route(
      '**/v1/api/sql*',
      async (route) => {
        await route.fetch();
        await server.kill();
        await route.abort();
        done();
      },
      { times: 1 },
    ),
  );
  const written = page.evaluate(() => insert('answered once'));
  await applied;
  await server.start();
  assert.equal(await written, 'done');
  assert.equal((await bodies()).filter((body) => body === 'answered once').length, 1);
  await context.close();
});

test('a rejected write is kept with its values until it is discarded or retried', { list: 'test-long' }, async () => {
  const context = await browser.newContext();
  await setTasks("(1, 'a', 0)");
  const first = await open(context);
  await first.evaluate(() => show());
  await shows(first, 'a');
  await server.kill();
  await first.evaluate(() => {
    void tasks.update('1', { body: 'good' });
    void tasks.update('1', { body: '' });
    void tasks.insert({ body: '', n: 7 });
    void client.sql`UPDATE sdk.tasks SET n = 3 WHERE id = 1`;
  });
  await first.waitForFunction(() => queue.pending === 4);
  await first.evaluate(() => void tasks.update(tasks.getSnapshot().rows[1]!, { n: 8 }));
  await first.waitForFunction(() => queue.pending === 5);
  await first.close();
  await server.start();
  const sending = await open(context);
  await sending.waitForFunction(() => queue.refused.length === 2 && queue.pending === 0);
  assert.deepEqual(await ann.rows('SELECT body, n FROM sdk.tasks'), [['good', 3]]);
  await sending.close();

  const page = await open(context);
  await page.waitForFunction(() => queue.refused.length === 2);
  const rejected = () =>
    page.evaluate(() => queue.refused.map(({ row, error }) => [row!.kind, row!.table, row!.values, error.sqlstate]));
  assert.deepEqual(await rejected(), [
    ['update', 'sdk.tasks', { body: '' }, '23514'],
    ['insert', 'sdk.tasks', { body: '', n: 8 }, '23514'],
  ]);
  await page.evaluate(async () => {
    const [update, insert] = queue.refused;
    await queue.discard(update!);
    await queue.retry(insert!, { body: 'with words' });
  });
  await page.waitForFunction(() => queue.pending === 0 && queue.refused.length === 0);
  assert.deepEqual(await ann.rows('SELECT body, n FROM sdk.tasks ORDER BY id'), [
    ['good', 3],
    ['with words', 8],
  ]);
  await context.close();
});

test('queued writes are sent only as their own user, and logout removes all stored data', async () => {
  const ben = await server.createUser('ben', 'dba');
  const context = await browser.newContext();
  await setTasks("(1, 'a', 0)");
  const page = await open(context);
  await page.evaluate(() => show());
  await shows(page, 'a');
  await goOffline(page);
  await page.evaluate(() => void insert('by ann'));
  await page.waitForFunction(() => document.title === '1');
  await page.evaluate((token) => logIn(token), ben.token);
  const written = page.evaluate(() => insert('by ben'));
  await page.waitForFunction(() => document.title === '1' && queue.pending === 1);
  await context.setOffline(false);
  assert.equal(await written, 'done');
  const ours = async () => (await bodies()).filter((body) => body.startsWith('by'));
  assert.deepEqual(await ours(), ['by ben']);
  await page.evaluate((token) => logIn(token), ann.token);
  await page.evaluate(() => insert('by ann again'));
  assert.deepEqual(await ours(), ['by ben', 'by ann', 'by ann again']);

  await goOffline(page);
  await page.evaluate(
    () => void insert('unsent').catch((error: KalamError) => (document.body.textContent = error.code)),
  );
  await page.waitForFunction(() => queue.pending === 1);
  // Ignore the error, because the page is offline and the logout request cannot reach the server.
  await page.evaluate(() => client.logout({ discardWrites: true }).catch(() => undefined));
  await shows(page, 'DISCARDED');
  const next = await context.newPage();
  await context.setOffline(false);
  await next.goto(site.url);
  const left = await next.evaluate(async () => {
    const [{ name }] = await indexedDB.databases();
    const opening = indexedDB.open(name!);
    await new Promise((done) => (opening.onsuccess = done));
    const counts = ['writes', 'rows'].map(
      (store) =>
        new Promise((done) => {
          const all = opening.result.transaction(store).objectStore(store).getAllKeys();
          all.onsuccess = () => done(all.result.filter(Array.isArray));
        }),
    );
    return Promise.all(counts);
  });
  assert.deepEqual(left, [[], []]);
  await context.close();
});

test('writes to a STREAM table are sent or dropped, but never queued', async () => {
  const context = await browser.newContext();
  const page = await open(context);
  const sign = (who: string) =>
    page.evaluate(
      (name) =>
        client.insert('sdk.typing', { who: name }).then(
          () => 'sent',
          (error: KalamError) => error.code,
        ),
      who,
    );
  assert.deepEqual([await sign('ann'), await sign('ann')], ['sent', 'sent']);
  await goOffline(page);
  assert.equal(await sign('nobody'), 'NETWORK');
  assert.equal(await page.evaluate(() => queue.pending), 0);
  await context.setOffline(false);
  assert.deepEqual(await ann.rows('SELECT who FROM sdk.typing'), [['ann'], ['ann']]);
  await context.close();
});

test('if storage is full, writes wait in memory, and the queue reports that', {
  list: 'test-long',
}, async () => {
  for (const fault of ['open', 'add']) {
    const context = await browser.newContext();
    const prototype = fault === 'open' ? 'IDBFactory' : 'IDBObjectStore';
    await context.addInitScript({
      content: `${prototype}.prototype.${fault} = () => {
      throw new DOMException('The disk is full', 'QuotaExceededError');
    }`,
    });
    const page = await open(context);
    assert.equal(await page.evaluate((body) => insert(body), `without ${fault}`), 'done');
    await goOffline(page);
    const waiting = page.evaluate((body) => insert(body), `without ${fault}, offline`);
    await page.waitForFunction(() => queue.pending === 1 && !queue.persistent);
    await context.setOffline(false);
    assert.equal(await waiting, 'done');
    await context.close();
  }
  assert.deepEqual(
    (await bodies()).filter((body) => /^without/.test(body)),
    ['without open', 'without open, offline', 'without add', 'without add, offline'],
  );
});

test('a user who loses access while offline has no cached rows, and queued writes are rejected', {
  list: 'test-long',
}, async () => {
  const cleo = await server.createUser('cleo');
  await setTasks("(1, 'a', 0)");
  await ann.all(`CREATE TABLE sdk.team (name TEXT PRIMARY KEY); INSERT INTO sdk.team VALUES ('cleo');
    CREATE POLICY team ON sdk.tasks USING (CURRENT_USER() IN (SELECT name FROM sdk.team));
    CREATE POLICY letterbox ON sdk.notes FOR INSERT WITH CHECK (body LIKE 'Dear %')`);
  const context = await browser.newContext();
  const page = await open(context, cleo);
  const expectCachedRows = (count: number) =>
    eventually(async () =>
      assert.equal(
        await page.evaluate(async () => {
          const opening = indexedDB.open((await indexedDB.databases())[0]!.name!);
          await new Promise((done) => (opening.onsuccess = done));
          const reading = opening.result.transaction('rows').objectStore('rows').getAll();
          await new Promise((done) => (reading.onsuccess = done));
          opening.result.close();
          // The acknowledgment also has this name, where it maps the column to itself.
          return JSON.stringify(reading.result).split(/\\"body\\":(?!\\"body\\")/).length - 1;
        }),
        count,
      ),
    );
  await page.evaluate(() => show());
  await expectCachedRows(1);

  await goOffline(page);
  await page.evaluate(() => void tasks.insert({ body: 'late' }).catch(() => undefined));
  await page.waitForFunction(() => queue.pending === 1);
  await ann.ok("DELETE FROM sdk.team WHERE name = 'cleo'");
  await context.setOffline(false);
  await page.waitForFunction(() => queue.pending === 0 && tasks.getSnapshot().rows.length === 0);
  await expectCachedRows(0);

  // A write without RETURNING is also retried without RETURNING, because this user may not read the row.
  await page.evaluate(() => insert('Hey').catch(() => undefined));
  assert.deepEqual(
    await page.evaluate(() => queue.refused.map(({ row, error }) => [row!.values.body, error.sqlstate])),
    [
      ['late', '42501'],
      ['Hey', '42501'],
    ],
  );
  await page.evaluate(() => queue.retry(queue.refused[1]!, { body: 'Dear Ann' }));
  await eventually(async () => assert.ok((await bodies()).includes('Dear Ann')));

  await ann.ok("INSERT INTO sdk.team VALUES ('cleo')");
  await expectCachedRows(1);
  await ann.ok('ALTER TABLE sdk.tasks DISABLE ROW LEVEL SECURITY');
  await expectCachedRows(0);
  await context.close();
});

test('a rejected write is reported and does not block later writes', async () => {
  const context = await browser.newContext();
  const page = await open(context);
  const results = await page.evaluate(() =>
    Promise.all([insert(null!), insert('good')].map((write) => write.catch((error: Error) => error.message))),
  );
  assert.match(results[0]!, /null/i);
  assert.equal(results[1], 'done');
  assert.match(await page.innerText('body'), /^INSERT INTO .* 23502$/);
  await context.close();
});

test('a write waits for a quota that resets soon, and is rejected if the reset is far away', {
  list: 'test-long',
}, async () => {
  await ann.ok("CREATE USER TABLE sdk.rated (n INT) WITH (USER_WRITES = '1 per second, 3 per day')");
  const context = await browser.newContext();
  const page = await open(context, await server.createUser('hasty'));
  const outcomes = await page.evaluate(() =>
    Promise.all([1, 2, 3, 4].map((n) => run(`INSERT INTO sdk.rated VALUES (${n})`))),
  );
  assert.match(outcomes.join(), /^done,done,done,.*3 per day/);
  assert.ok(await page.evaluate(() => queue.refused[0].error!.retryAfterMs! > 3_600_000));
  await context.close();
});

test('a function call waits in the queue, and runs once although its response is lost', async () => {
  await ann.all(`CREATE USER TABLE sdk.calls (body TEXT, at TIMESTAMP);
    CREATE FUNCTION sdk.note(note TEXT, sent TIMESTAMP) RETURNS TIMESTAMP LANGUAGE sql
      AS 'INSERT INTO sdk.calls VALUES (note, sent) RETURNING at'`);
  const context = await browser.newContext();
  const page = await open(context);
  await goOffline(page);
  const result = page.evaluate(() => client.call('sdk.note', { sent: new Date(5000), note: 'hi' }));
  await page.waitForFunction(() => queue.pending === 1);
  await page.route('**/v1/api/sql*', (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await context.setOffline(false);
  assert.deepEqual(await result, new Date(5000));
  assert.deepEqual(await ann.rows('SELECT body FROM sdk.calls'), [['hi']]);
  await context.close();
});

test('a write counts as committed if an erasure has removed its lost response', async () => {
  await ann.all(`CREATE USER 'zed'; CREATE SHARED TABLE sdk.posts (
      id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), author TEXT, body TEXT) WITH (OWNER_COLUMN = 'author');
    CREATE FUNCTION sdk.post() RETURNS BIGINT LANGUAGE sql
      AS $$ INSERT INTO sdk.posts (body) VALUES ('called') RETURNING id $$`);
  const stored = async () => (await ann.rows('SELECT body FROM sdk.posts ORDER BY 1')).flat();

  // A client without a queue repeats its requests with its own keys.
  const direct = createClient({ url: server.url, auth: Auth.jwt(ann.token!) });
  const sql = "INSERT INTO sdk.posts (body) VALUES ('direct') RETURNING *";
  const query = () => direct.query(sql, [], { idempotencyKey: 'query' });
  const call = () => direct.call('sdk.post', {}, { idempotencyKey: 'call' });
  assert.equal((await query()).lost, undefined);
  assert.ok(await call());

  const context = await browser.newContext();
  const page = await open(context);
  let erasing: Promise<unknown> | undefined;
  await page.route('**/v1/api/sql*', async (route) => {
    const isFirst = !erasing;
    await (erasing ??= route.fetch().then(() => erase(ann, 'zed')));
    await (isFirst ? route.abort() : route.continue());
  });
  await page.evaluate(async () => {
    const posts = client.watch('sdk.posts', { orderBy: 'id' });
    posts.subscribe(({ rows }) => {
      document.body.textContent = rows.map(({ id, body, $pending }) => (id && !$pending ? body : 'pending')).join();
    });
    await posts.ready();
    await posts.insert({ body: 'queued' });
  });
  assert.deepEqual(await page.evaluate(() => [queue.pending, queue.refused.length]), [0, 0]);
  await eventually(async () => assert.equal(await page.textContent('body'), 'direct,called,queued'));

  assert.equal((await query()).lost, true);
  assert.equal(await call(), undefined);
  await assert.rejects(direct.query(`${sql}, 1`, [], { idempotencyKey: 'query' }), { code: 'IDEMPOTENCY_KEY_REUSED' });
  assert.deepEqual(await stored(), ['called', 'direct', 'queued']);
  await context.close();
});
