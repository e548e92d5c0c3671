// A log file that is a named pipe, so that a test can block the server's writes to it.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { closeSync, constants, openSync, readSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { makeTempDir } from './server.js';

/** Repeats a read or a write until the pipe is empty or full. */
function untilBlocked(transfer: () => unknown): void {
  try {
    for (;;) transfer();
  } catch (error) {
    assert.equal((error as NodeJS.ErrnoException).code, 'EAGAIN');
  }
}

export class BlockableLog {
  /** The settings with which a server uses the pipe. */
  readonly config = { 'logging.logs_path': makeTempDir() };
  /** Everything that has been read from the pipe. */
  text = '';
  private readonly fd: number;
  private reader?: NodeJS.Timeout;

  constructor() {
    const path = join(this.config['logging.logs_path'], 'server.log');
    execFileSync('mkfifo', [path]);
    this.fd = openSync(path, constants.O_RDWR | constants.O_NONBLOCK);
    this.unblock();
  }

  /** Stops reading, and fills the pipe with empty lines. */
  block(): void {
    clearInterval(this.reader);
    untilBlocked(() => writeSync(this.fd, '\n'.repeat(16)));
  }

  unblock(): void {
    const buffer = Buffer.alloc(65536);
    const read = () => (this.text += buffer.toString('utf8', 0, readSync(this.fd, buffer)));
    clearInterval(this.reader);
    this.reader = setInterval(() => untilBlocked(read), 10);
  }

  close(): void {
    clearInterval(this.reader);
    closeSync(this.fd);
  }
}
