// Simulates power failures, which discard the unsynced bytes of each file independently. Changes of directories always
// survive, and so do overwritten bytes of a file above 1 KB.
import { readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { filesBelow } from './encryption.js';
import { preload } from './preload.js';
import type { Random } from './random.js';
import { makeTempDir } from './server.js';

const NEVER_SYNCED = { time: 0n, size: 0, contents: Buffer.alloc(0) };

export class VolatileDisk {
  private readonly journal = makeTempDir();
  private readonly synced = new Map<number, typeof NEVER_SYNCED>(); // by inode number
  /** The environment of the server. */
  readonly env = { ...preload('power_failure.c'), KL_SYNC_JOURNAL: this.journal, KL_CRASH_AT_SYNC: '0' };

  /** Takes over the syncs of a stopped server, and frees the files that it has deleted. */
  private readJournal(): void {
    const path = join(this.journal, 'syncs');
    const lines = readFileSync(path, { encoding: 'utf8', flag: 'a+' });
    for (const [, inode, time, size, hex] of lines.matchAll(/^(\d+) (\d+) (\d+) (\w*)\.$/gm)) {
      if (BigInt(time) >= (this.synced.get(Number(inode)) ?? NEVER_SYNCED).time) {
        this.synced.set(Number(inode), { time: BigInt(time), size: Number(size), contents: Buffer.from(hex, 'hex') });
      }
    }
    rmSync(path);
    for (const inode of readdirSync(this.journal)) {
      if (statSync(join(this.journal, inode)).nlink === 1) {
        rmSync(join(this.journal, inode));
        this.synced.delete(Number(inode));
      }
    }
  }

  /** Discards all, some or none of the unsynced bytes of each file of a stopped server. Returns the changed files. */
  losePower(dir: string, random: Random): string[] {
    this.readJournal();
    return filesBelow(dir).filter((file) => {
      const { ino, size } = statSync(file);
      const durable = this.synced.get(ino) ?? NEVER_SYNCED;
      const survivingShare = random.pick([0, random.next(), 1]);
      const length = Math.min(size, durable.size + Math.floor((size - durable.size) * survivingShare));
      truncateSync(file, length);
      if (durable.contents.length === 0) {
        return length < size;
      }

      // Revert the end of the part that may have been overwritten.
      const written = readFileSync(file);
      const torn = Buffer.from(written);
      const offset = Math.floor(durable.contents.length * survivingShare);
      durable.contents.copy(torn, offset, offset);
      writeFileSync(file, torn);
      return length < size || !torn.equals(written);
    });
  }
}
