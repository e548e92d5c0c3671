// Keeps statements waiting at an advisory lock until the test releases it.
import assert from 'node:assert/strict';
import { eventually } from './random.js';
import type { Server } from './server.js';
import { Wire } from './wire.js';

export class AdvisoryGate implements Disposable {
  /** The SQL expression that waits for the gate. */
  static readonly WAIT = 'pg_advisory_xact_lock_shared(4711)';

  private constructor(
    private readonly server: Server,
    private readonly wire: Wire,
  ) {}

  /** Returns a closed gate. */
  static async close(server: Server): Promise<AdvisoryGate> {
    const wire = await Wire.connect(server, { user: 'token', password: server.rootToken() });
    await wire.rows('SELECT pg_advisory_lock(4711)');
    return new AdvisoryGate(server, wire);
  }

  /** Waits until a statement is waiting at the gate. */
  async reached(): Promise<void> {
    const waits = "SELECT count(*) > 0 FROM system.lock_waits WHERE lock_type = 'advisory'";
    await eventually(async () => assert.ok(await this.server.root().value(waits), 'no statement waits at the gate'));
  }

  async open(): Promise<void> {
    await this.wire.rows('SELECT pg_advisory_unlock(4711)');
  }

  [Symbol.dispose](): void {
    this.wire.close();
  }
}
