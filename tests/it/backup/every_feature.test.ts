// Uses every feature that has state or a timer (../lib/recovered_features.ts), loses the machine, and follows "A lost
// machine" in docs/operating/backups.md. Afterward each feature works, or system.problems names the remaining step.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import type { TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { checkServer } from '../lib/cold.js';
import { masterKey } from '../lib/encryption.js';
import { lostMachineStatements } from '../lib/lost_machine.js';
import { eventually } from '../lib/random.js';
import { FEATURES, type Phase, PHASES, WITHOUT_STATE } from '../lib/recovered_features.js';
import { Recovery } from '../lib/recovery.js';
import { type Config, Server } from '../lib/server.js';
import { serveSmtp } from '../lib/smtp.js';
import { authConfig } from '../lib/supabase_auth.js';
import { longIf, test } from '../lib/test.js';

const namesIn = (path: string, pattern: RegExp) =>
  [...readFileSync(new URL(`../../../src/${path}`, import.meta.url), 'utf8').matchAll(pattern)].map(([, name]) => name);

test('each module and each kind of due work has a feature, or a reason for having none', () => {
  const modules = namesIn('engine/modules.c', /&kl__(\w+)_module/g);
  const due = namesIn('storage/writer/due/due.h', /^ +KL__(DUE_\w+) = /gm);
  assert.ok(modules.includes('topics') && due.includes('DUE_FLUSH'));
  const covered = new Set(Object.values(FEATURES).flatMap(({ covers }) => covers));
  assert.deepEqual([...covered, ...Object.keys(WITHOUT_STATE)].sort(), [...modules, ...due].sort());
});

/** Starts an SMTP relay, and returns the default settings with the optional features enabled. */
async function configure(t: TestContext, hasSecrets: boolean): Promise<Config> {
  const relay = createServer((socket) => serveSmtp(socket.on('error', () => undefined))).listen(0, '127.0.0.1');
  t.after(() => void relay.close());
  await once(relay, 'listening');
  return {
    ...authConfig,
    'auth.idle_guest_days': 20,
    'security.user_statements': 'log',
    'mail.smtp_url': `smtp://127.0.0.1:${(relay.address() as AddressInfo).port}`,
    'mail.user': 'app',
    'mail.password': 'p@ss',
    'mail.from': 'app@example.org',
    'mail.app_url': 'https://example.org/',
    'encryption.master_key': hasSecrets ? masterKey('a') : '',
    ...(hasSecrets && {
      'auth.jwt_secret': 'the secret of both servers'.repeat(2),
      'storage.credentials_secret': 'secret of this test'.repeat(2),
    }),
  };
}

/** Runs the steps of the procedure for backups in a directory. */
async function followManual(db: Recovery, lostAt: number): Promise<void> {
  const { list, verify, restore, takeOver } = lostMachineStatements(db.hasSecrets);
  const inDirectory = (sql: string) => sql.replaceAll("STORAGE 'offsite' '", `'${db.offsite}/`);

  const backups = await db.root.objects(inDirectory(list));
  assert.ok(Number(backups.at(-1)!.log_until) / 1000 >= lostAt, JSON.stringify(backups));
  for (const sql of [verify, restore, ...takeOver]) {
    await db.run(inDirectory(sql));
  }
  for (const { subject } of (await db.problems()).filter(({ problem }) => problem === 'connector_stopped')) {
    await db.root.ok(`ALTER CONNECTOR ${subject} RESUME`);
  }
}

for (const hasSecrets of [false, true]) {
  test(`every feature survives a lost machine, with ${hasSecrets ? 'encryption and configured' : 'generated'} secrets`, {
    list: longIf(hasSecrets),
  }, async (t) => {
    const clock = adjustableClock();
    const config = await configure(t, hasSecrets);
    // The first erasure completes, and the second is unfinished when the machine is lost.
    const lost = await Server.start({ config, env: { ...clock.env, KALAMDB_FAULT: 'erasure.pass:2+' } });
    const db = new Recovery(t, lost, clock, hasSecrets);
    t.after(() => (db.server.alive() ? db.server.kill() : undefined));

    // A failure ends only its own feature, so that one run reports those of the others too.
    const running = new Map(Object.entries(FEATURES).map(([name, feature]) => [name, feature.run(db)]));
    const failures: string[] = [];
    async function runUntil(phase?: Phase): Promise<void> {
      for (const [name, steps] of running) {
        try {
          assert.equal((await steps.next()).value, phase);
        } catch (error) {
          failures.push(`${name}, before ${phase ?? 'the end'}: ${(error as Error).stack}`);
          running.delete(name);
        }
      }
    }

    async function assertHealthy(): Promise<void> {
      assert.ok(failures.length === 0, failures.join('\n\n'));
      await eventually(async () => assert.deepEqual(await db.problems(), []));
    }

    await runUntil(PHASES.backup);
    await db.root.ok(`CREATE BACKUP SCHEDULE nightly TO '${db.offsite}/kalamdb' EVERY '1 day' KEEP 2 WITH LOG`);
    await eventually(async () => assert.ok((await db.schedule('nightly')).last_backup));

    await runUntil(PHASES.recovery);
    const lostAt = clock.now();
    await clock.advance({ seconds: 61 }, lost);
    await eventually(async () => assert.ok(Number((await db.schedule('nightly')).restorable_until) / 1000 >= lostAt));
    await lost.kill();
    rmSync(lost.dir, { recursive: true });
    await clock.advance({ minutes: 10 }, []);
    db.server = await Server.start({ config, env: clock.env, port: lost.port });
    await followManual(db, lostAt);
    await db.logIn();

    await runUntil(PHASES.hours);
    await assertHealthy();
    await db.pass({ hours: 2 }, { hours: 1 });
    await runUntil(PHASES.months);
    await db.pass({ days: 98 }, { days: 14 }, { hours: 1 });
    await runUntil();
    await assertHealthy();
    await db.server.stop();
    assert.match(checkServer(db.server), /no problems/i);
  });
}
