// Builds the files of the Next.js guide with the packaged SDK, and opens them as two users.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { mkdirSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { buildPackages } from '../../../sdk/build.js';
import { openBrowser } from '../../../sdk/test/lib/browser.js';
import { blocks } from '../../../sdk/test/lib/documents.js';
import { freePort } from '../../it/lib/ports.js';
import { eventually } from '../../it/lib/random.js';
import { Server } from '../../it/lib/server.js';
import { installed, missing } from '../example.js';

const GUIDE = 'docs/guides/frontends.md#nextjs';

test("Next.js renders each user's rows, which then stay live", { skip: missing('nextjs') }, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().all(blocks(GUIDE, 'sql'));

  const cwd = join(realpathSync(installed('nextjs')), `app-${process.pid}`);
  mkdirSync(join(cwd, 'app'), { recursive: true });
  t.after(() => rmSync(cwd, { recursive: true }));
  await buildPackages(join(cwd, 'node_modules/@kalamdb'), { types: false });
  writeFileSync(join(cwd, 'package.json'), '{ "name": "app" }');
  writeFileSync(join(cwd, 'jsconfig.json'), '{}'); // Otherwise, the repository's paths would select the SDK's source.
  writeFileSync(join(cwd, 'app/layout.jsx'), 'export default ({ children }) => <html><body>{children}</body></html>;');
  for (const text of blocks(GUIDE, 'jsx')
    .trim()
    .split(/^(?=\/\/ app)/m)) {
    writeFileSync(join(cwd, /app\S+/.exec(text)![0]), text.replaceAll('http://127.0.0.1:8080', server.url));
  }

  const next = installed('nextjs', 'node_modules/.bin/next');
  const options = { cwd, env: { ...process.env, NEXT_TELEMETRY_DISABLED: '1' }, stdio: 'inherit' } as const;
  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  execFileSync(next, ['build'], options);
  const site = spawn(next, ['start', '--hostname', '127.0.0.1', '--port', String(port)], options);
  t.after(() => site.kill('SIGKILL'));
  assert.match(await (await eventually(() => fetch(url))).text(), /Log in/);

  const browser = await openBrowser();
  t.after(() => browser.close());
  for (const name of ['ada', 'ben']) {
    const user = await server.createUser(name);
    await user.ok('INSERT INTO app.notes (body) VALUES ($1)', [name]);
    const page = await browser.newPage();
    const errors: Error[] = [];
    page.on('pageerror', (error) => errors.push(error));
    await page.context().addCookies([{ name: 'token', value: user.token, url }]);
    const html = await (await page.goto(url))!.text();
    assert.deepEqual(html.match(/<li>\w*/g), [`<li>${name}`]);
    await user.ok("INSERT INTO app.notes (body) VALUES ('later')");
    await page.getByText('later').waitFor();
    assert.deepEqual([await page.locator('li').allTextContents(), errors], [[name, 'later'], []]);
  }
});
