// Tests the templates' deployment scripts, with stand-ins for the programs of the server.
import assert from 'node:assert/strict';
import { realpathSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import type { TestContext } from 'node:test';
import { createProject } from '../lib/project.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const CURRENT = 'opt/assistant/current';

// A file in the active release selects how it fails. `running` has the names of what the services have loaded.
const PROGRAMS = {
  caddy: '',
  node: '',
  sleep: '',
  kalam: '[ "$1" != migrate ] || [ -z "$KALAMDB_URL" ] || PATH=${PATH#*:} kalam "$@"',
  curl: `[ ! -e $ROOT/${CURRENT}/silent ]`,
  systemctl: `cd $ROOT; case "$*" in
    'restart assistant') basename $(readlink ${CURRENT}) >running/backend ;;
    *caddy) [ ! -e ${CURRENT}/no-proxy ] && tail -n 1 etc/caddy/Caddyfile >running/proxy ;;
    show*) if [ -e ${CURRENT}/crashes ]; then echo $$; else echo 7; fi ;;
    esac`,
};

/** Creates a directory that stands for a server's file system. Without a database, migrations are skipped. */
async function createMachine(t: TestContext, database?: Server) {
  const p = createProject(t, {}, { KALAMDB_URL: database?.url ?? '', KALAMDB_TOKEN: database?.rootToken() ?? '' });
  for (const [name, text] of Object.entries(PROGRAMS)) {
    p.write(`bin/${name}`, `#!/bin/sh\n${text}\n`);
  }
  await p.run(`chmod +x bin/* && mkdir -p etc/kalamdb etc/caddy etc/systemd/system opt/assistant running &&
    touch etc/kalamdb/server.toml && kalam init --template team-chat app &&
    sed -i -E "s,/(etc|opt)/,$PWD&,g" app/deploy/activate.sh`);

  const command = (name: string) => `ROOT=$PWD PATH=$PWD/bin:$PATH sh opt/assistant/${name}/deploy/activate.sh`;
  const activate = (name: string, status = 0) => p.run(command(name), status);
  async function release(name: string, files: Record<string, string> = {}, status = 0) {
    const dir = `opt/assistant/${name}`;
    for (const [path, text] of Object.entries({ 'web/dist/index.html': name, ...files })) {
      p.write(`${dir}/${path}`, text);
    }
    await p.run(`cp -r app/deploy ${dir} && cd ${dir}/deploy && echo '# ${name}' | tee -a Caddyfile assistant.service`);
    return await activate(name, status);
  }
  function assertActive(name: string) {
    assert.equal(basename(realpathSync(join(p.dir, CURRENT))), name);
    assert.equal(p.read('running/backend'), `${name}\n`);
    assert.equal(p.read('running/proxy'), `# ${name}\n`);
    assert.ok(p.read('etc/systemd/system/assistant.service').endsWith(`# ${name}\n`));
  }
  return { p, command, activate, release, assertActive };
}

test('the previous release returns if the backend or the proxy fails', async (t) => {
  const { release, assertActive } = await createMachine(t);
  assert.match(await release('first', { silent: '' }, 1), /no previous release/);
  assert.match(await release('second', { silent: '' }, 1), /first, which did not start either/);
  await release('good');
  for (const [failure, unit] of Object.entries({ silent: 'assistant', crashes: 'assistant', 'no-proxy': 'caddy' })) {
    const output = await release(failure, { [failure]: '' }, 1);
    assert.match(output, new RegExp(`journalctl -u ${unit}\nReturned to .*/good\\. `));
    assertActive('good');
  }
});

test('the previous release also returns after the connection has closed, and releases never overlap', async (t) => {
  const { p, command, release, assertActive } = await createMachine(t);
  await release('good');
  await release('bad', { silent: '' }, 1);
  p.write('bin/curl', `#!/bin/sh\nkill -HUP $PPID\n${PROGRAMS.curl}`);
  await p.run(`exec 3> >(true); wait $!; ${command('bad')} >&3 2>&3`, 1);
  assertActive('good');

  assert.match(await p.run(`flock opt/assistant/lock sh -c '${command('bad')}'`, 1), /^Another release/);
});

test('a failed release stays active after a breaking migration, even that of an earlier attempt', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const { p, activate, release, assertActive } = await createMachine(t, server);
  const start = { 'migrations/1_start.sql': 'CREATE TABLE notes (id INT PRIMARY KEY, body TEXT);' };
  const drop = { ...start, 'migrations/2_drop.sql': '-- kalam: allow-breaking\nALTER TABLE notes DROP body;' };
  await release('one', start);
  await release('invalid', { ...drop, 'migrations/3_invalid.sql': 'SELECT missing;' }, 1);
  assertActive('one');
  assert.match(await release('two', { ...drop, silent: '' }, 1), /2_drop.* was applied.*\n.* stays active/);
  assertActive('two');

  // A release that has started after the breaking migration is safe to return to.
  await activate('one');
  await release('three', { ...drop, 'migrations/3_add.sql': 'ALTER TABLE notes ADD title TEXT;', silent: '' }, 1);
  assertActive('one');

  // The rows of a migration can contain secrets, so they are shown but not stored.
  const add = { ...drop, 'migrations/3_add.sql': 'ALTER TABLE notes ADD title TEXT;' };
  assert.match(await release('four', { ...add, 'migrations/4_key.sql': "SELECT 'sec' || 'ret-key'" }), /secret-key/);
  await p.run('grep -r secret-key opt', 1);

  // The database knows a breaking migration that the script has not applied.
  const manual = { ...add, 'migrations/4_key.sql': "SELECT 'sec' || 'ret-key'" };
  const file = { 'migrations/5_manual.sql': '-- kalam: allow-breaking\nALTER TABLE notes DROP title;' };
  p.write('opt/assistant/four/migrations/5_manual.sql', file['migrations/5_manual.sql']);
  await p.run('cd opt/assistant/four && kalam migrate');
  const output = await release('five', { ...manual, ...file, silent: '' }, 1);
  assert.match(output, /journalctl.*\nbreaking 5_manual.* was applied.*\n.* stays active/);
});

test('the check names the settings that differ in production, without their values', async (t) => {
  const secret = 'a-secret-that-has-more-than-32-characters';
  const p = createProject(t, {
    'migrations/1_start.sql': 'CREATE TABLE notes (id INT PRIMARY KEY);',
    'kalam.toml': `[server.auth]
      allow_anonymous = true
      session_days = 90
      jwt_secret = "${secret}"
      allow_signup = false
      [server]
      security.cors.allowed_origins = ["https://a.example.org", "https://b.example.org"]
      logging.slow_statement_ms = 1_234
      [dev.server.auth]
      confirm_email = false`,
    'deploy/server.toml': `storage.data_path = "/dev/null/production"
      auth.session_days = 30
      logging.slow_statement_ms = 1234
      security.cors.allowed_origins = ['https://a.example.org', 'https://b.example.org']`,
  });
  const output = await p.run('kalam migrate --check', 1);
  assert.deepEqual(output.match(/kalam.toml:.*/g), [
    'kalam.toml:2: setting auth.allow_anonymous is missing from deploy/server.toml',
    'kalam.toml:3: setting auth.session_days has another value in deploy/server.toml',
    'kalam.toml:4: setting auth.jwt_secret is missing from deploy/server.toml',
  ]);
  assert.ok(!output.includes(secret));

  // Both kinds of table configure the local server.
  p.write('kalam.toml', 'server.auth.session_days = 30\ndev.server.auth.allow_anonymous = true');
  p.write(
    'migrations/2_settings.sql',
    `SELECT 1 / (count(*) / 2) FROM system.settings
    WHERE name || '=' || value IN ('auth.session_days=30', 'auth.allow_anonymous=true');`,
  );
  await p.run('kalam migrate --check');
});

test("the check compares the effective modes of users' statements", async (t) => {
  const p = createProject(t, { 'migrations/1_start.sql': 'SELECT 1;', 'queries.ts': '' });
  const [queries, listed] = ['queries.allowed = ["queries.ts"]', 'security.user_statements = "listed"'];
  const supabase = 'supabase.enabled = true';
  const cases: [string, string, RegExp?][] = [
    [queries, '', /only listed statements in development, but any SQL/],
    ['', listed, /any SQL in development, but only listed/],
    [`server.${supabase}`, supabase, /any SQL in development, but only listed/],
    [`server.${supabase}`, `${supabase}\nsupabase.user_sql = true`],
    [`${queries}\nserver.${supabase}`, supabase],
    [`${queries}\ndev.server.${listed}`, ''],
  ];
  for (const [development, production, error] of cases) {
    p.write('kalam.toml', `${development}\ndev.server.supabase.publishable_key = "key"`);
    p.write('deploy/server.toml', production);
    await p.run(development.includes(queries) ? 'kalam allow' : 'rm -f migrations/allowed.sql');
    const output = await p.run('kalam migrate --check', error ? 1 : 0);
    assert.match(output, error ?? /1_start.sql/);
  }
});

test('make packages the build that it has made', async (t) => {
  const p = createProject(t, { 'scripts/package.sh': '#!/bin/sh\necho $KALAMDB_BUILD', 'scripts/setup.sh': '' });
  const make = `KALAMDB_BUILD=build/asan MAKEFLAGS= make -sf ${resolve(import.meta.dirname, '../../../Makefile')}`;
  await p.run('touch scripts/build.sh && chmod +x scripts/*');
  assert.equal(await p.run(`${make} package OPTIMIZE=0`), 'build/release\n');
  assert.equal(await p.run(`${make} package OPTIMIZE=1`), 'build/optimized\n');
});

test('a release serves the assets of the five working releases before it', async (t) => {
  const { p, release } = await createMachine(t);
  const assets = (name: string) => ({ [`web/dist/assets/${name}.js`]: '', 'web/dist/assets/unhashed': name });
  const served = async () => (await p.run(`cd ${CURRENT}/web/dist/assets && echo *.js`)).trim();
  for (const name of 'abcdef') {
    await release(name, assets(name));
  }
  await release('x', { ...assets('x'), silent: '' }, 1);
  assert.equal(await served(), 'a.js b.js c.js d.js e.js f.js x.js');

  await p.run('rm -r opt/assistant/[a-e]');
  await release('g', assets('g'));
  assert.equal(await served(), 'b.js c.js d.js e.js f.js g.js');
  assert.equal(p.read(`${CURRENT}/web/dist/assets/unhashed`), 'g');
});

test('a released backend is an ES module that finds its files as in development', async (t) => {
  const p = createProject(t);
  await p.run('kalam init --template team-chat app');
  const files = {
    'main.ts': `import { readFile } from 'node:fs/promises';
      import { texts } from './topics/faq';
      import legacy from './legacy.cjs';
      console.log(await readFile('prompt.md', 'utf8'), ...texts, legacy, import.meta.main);`,
    'topics/faq.ts': `import { readFileSync } from 'node:fs';
      const { dirname, url, resolve, main } = import.meta;
      const paths: (URL | string)[] = [new URL('./faq.md', url), dirname + '/faq.md', new URL(resolve('./faq.md'))];
      export const texts = [...paths.map((path) => readFileSync(path, 'utf8')), main];`,
    'legacy.cjs': "module.exports = require('node:path').basename('/a/legacy');",
    'prompt.md': 'prompt',
    'topics/faq.md': 'faq',
  };
  for (const [path, text] of Object.entries(files)) {
    p.write(`app/backend/${path}`, text);
  }
  // The stand-ins skip the installation, the page, the type check and the check of the migrations.
  p.write('bin/npm', '#!/bin/sh\n[ "$1" = install ] || [ ! -e bundle.mjs ] || node bundle.mjs');
  p.write('bin/kalam', '#!/bin/sh\necho "$@" >../arguments');
  assert.match(p.read('app/backend/package.json'), /"build": "tsc && node bundle.mjs"/);
  await p.run(`chmod +x bin/* && PATH=$PWD/bin:$PATH && mkdir release app/web/dist && cd app &&
    ln -s ${resolve(import.meta.dirname, '../../../node_modules')} backend/node_modules &&
    sed -i s/example.com/example.org/ deploy/* &&
    sh deploy/release.sh --allow-breaking=2_drop.sql --prune --ignore-dev &&
    cd .. && tar xf app/release.tar.gz -C release && rm -r app`);
  assert.equal(await p.run('cd release && sh deploy/backend.sh start'), 'prompt faq faq faq false legacy true\n');
  assert.equal(p.read('arguments'), 'migrate --check --allow-breaking=2_drop.sql --ignore-dev\n');
});
