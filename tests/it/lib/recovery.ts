// The database of ../backup/every_feature.test.ts, whose clients follow it from the lost server to the new one.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import type { Clock, Duration } from './clock.js';
import { awaitJob, jobOf } from './cold.js';
import { Client, type Row } from './http.js';
import { PASSWORD } from './oauth.js';
import { makeStorageDir, type Server } from './server.js';
import { authOk } from './signup.js';

export class Recovery {
  /** A directory that survives the machine. */
  readonly offsite = makeStorageDir();
  private readonly tokens = new Map<string, string>();

  constructor(
    readonly t: TestContext,
    /** The current server. Both have the same URL. */
    public server: Server,
    readonly clock: Clock,
    /** True if the configuration has a master key and the secrets that the manual recommends. */
    readonly hasSecrets: boolean,
  ) {}

  get root(): Client {
    return this.server.root();
  }

  /** Creates a user, and returns a client whose token logIn() replaces. */
  async createUser(name: string): Promise<Client> {
    this.tokens.set(name, (await this.server.createUser(name)).token);
    return new Client(
      () => this.server.url,
      () => this.tokens.get(name)!,
      name,
    );
  }

  async logIn(): Promise<void> {
    for (const user of this.tokens.keys()) {
      this.tokens.set(user, (await authOk(this.server, 'login', { user, password: PASSWORD })).access_token);
    }
  }

  /** Advances the time in these steps, and logs in again. */
  async pass(...steps: Duration[]): Promise<void> {
    for (const step of steps) {
      await this.clock.advance(step, this.server);
      await this.clock.advance({ seconds: 1 }, this.server); // a timer records the jobs that have completed
    }
    await this.logIn();
  }

  /** Runs a statement as root, and waits for its job to complete, if it starts one. */
  async run(sql: string): Promise<void> {
    const id = jobOf(await this.root.message(sql));
    const job = id === undefined ? undefined : await awaitJob(this.root, id);
    assert.equal(job?.status ?? 'completed', 'completed', `${sql}: ${JSON.stringify(job)}`);
  }

  async schedule(name: string): Promise<Row> {
    return (await this.root.objects('SELECT * FROM system.backup_schedules WHERE name = $1', [name]))[0];
  }

  /** Returns the problems, except those of the machine that runs the test. */
  problems(): Promise<Row[]> {
    return this.root.objects(`SELECT problem, subject, message, what_to_do FROM system.problems
      WHERE problem NOT IN ('disk_low', 'disk_slow', 'timer_late')`);
  }

  /** Asserts that system.problems names a remaining step for the subject, and runs the statements of that step. */
  async completeStep(subject: string, advice: RegExp, sql: string): Promise<void> {
    const problems = await this.problems();
    assert.ok(
      problems.some((row) => row.subject === subject && advice.test(`${row.message} ${row.what_to_do}`)),
      `no problem of ${subject} matches ${advice}: ${JSON.stringify(problems)}`,
    );
    await this.root.all(sql);
  }
}
