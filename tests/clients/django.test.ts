// Tests a new Django project: runs its initial migrations, and uses its admin site as a browser would.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { freePort } from '../it/lib/ports.js';
import { eventually } from '../it/lib/random.js';
import { installed, missing, testExample } from './example.js';

class Browser {
  private readonly cookies = new Map<string, string>();
  constructor(private readonly site: string) {}

  private async request(path: string, status: number, body?: URLSearchParams): Promise<string> {
    const cookie = [...this.cookies].map((pair) => pair.join('=')).join('; ');
    const reply = await fetch(this.site + path, {
      method: body ? 'POST' : 'GET',
      body,
      headers: { cookie },
      redirect: 'manual',
    });
    for (const line of reply.headers.getSetCookie()) {
      const [, name, value] = /^(\w+)=([^;]*)/.exec(line)!;
      this.cookies.set(name, value);
    }
    const page = await reply.text();
    assert.equal(reply.status, status, `${path}: ${/exception_value">[^<]*|errorlist.*/.exec(page)}`);
    return page;
  }
  open(path: string): Promise<string> {
    return this.request(path, 200);
  }
  /** Opens a form and submits it. Django responds to an accepted form with a redirect. */
  async submit(path: string, fields: Record<string, string>, status = 302): Promise<string> {
    await this.open(path);
    const csrfmiddlewaretoken = this.cookies.get('csrftoken')!;
    return await this.request(path, status, new URLSearchParams({ ...fields, csrfmiddlewaretoken }));
  }
}

async function useAdmin(browser: Browser): Promise<void> {
  await browser.submit('login/', { username: 'ann', password: 'Another-Key-7' });
  await browser.submit('auth/group/add/', { name: 'Editors', permissions: '1' });
  assert.match(await browser.submit('auth/group/add/', { name: 'Editors' }, 200), /already exists/);
  await browser.submit('auth/user/add/', { username: 'bob', usable_password: 'false' });
  await browser.submit('auth/user/2/change/', {
    username: 'bob',
    last_name: 'Marley',
    groups: '1',
    date_joined_0: '2024-02-29',
    date_joined_1: '10:00',
  });
  assert.match(await browser.open('auth/user/'), /2 users/);
  assert.match(await browser.open('auth/user/?q=MARL&groups__id__exact=1&_facets=True'), />bob<[^]*\b1 user\b/);
  assert.match(await browser.open('auth/user/2/history/'), /Changed .*Last name/);
  await browser.submit('auth/user/2/delete/', { post: 'yes' });
  assert.match(await browser.open('auth/user/'), /\b1 user\b/);
  assert.match(await browser.open(''), /deletelink[^]*bob/);
}

const groupTests = `
from django.contrib.auth.models import Group
from django.test import TestCase, TransactionTestCase

class Groups:
    def test_create(self):
        Group.objects.create(name='Testers')
        self.assertEqual(Group.objects.count(), 1)

class RolledBack(Groups, TestCase): pass
class Truncated(Groups, TransactionTestCase): pass
`;

testExample('Django', { skip: missing('python') }, async (example) => {
  example.addToPath(installed('python', 'bin'));
  await example.run();
  assert.match(example.read('shelf/models.py'), /title = models.TextField\(unique=True\)/);
  assert.match(example.read('shelf/models.py'), /price = models.DecimalField\(max_digits=6, decimal_places=2,/);

  const address = `127.0.0.1:${await freePort()}`;
  const site = spawn('python', ['manage.py', 'runserver', '--noreload', address], {
    cwd: example.dir,
    env: example.env,
    stdio: 'ignore',
  });
  try {
    const browser = new Browser(`http://${address}/admin/`);
    await eventually(() => browser.open('login/'));
    await useAdmin(browser);
  } finally {
    site.kill();
  }
  const counts = 'SELECT (SELECT count(*) FROM django_admin_log), (SELECT count(*) FROM auth_user_groups)';
  assert.equal(await example.shell(`psql -Atc '${counts}'`), '4|0');

  // The test runner creates, copies and empties its own databases.
  example.write('test_groups.py', groupTests);
  assert.match(await example.shell('python manage.py test --parallel 2 test_groups 2>&1'), /Ran 2 tests[^]*\nOK\n/);
  assert.equal(await example.shell(`psql -Atc 'SELECT name FROM auth_group'`), 'Editors');

  // Roll back the migrations.
  await example.shell('python manage.py migrate contenttypes zero');
  assert.doesNotMatch(await example.shell(`psql -Atc '\\dt'`), /auth_/);
});
