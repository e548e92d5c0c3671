// Archives rows to cold storage while a test file runs. The file's expected results must hold wherever the rows are
// stored. After each statement that writes, the tier determines what happens:
//
//   hot     no rows are archived
//   cold    all USER and SHARED tables are flushed
//   mixed   a random subset of the tables is flushed, and occasionally one of them is compacted
import { compactAll, flushAll } from '../it/lib/cold.js';
import type { Client } from '../it/lib/http.js';
import type { Random } from '../it/lib/random.js';

export const tiers = ['hot', 'cold', 'mixed'] as const;
export type Tier = (typeof tiers)[number];

const writeStatement = /\b(INSERT|UPDATE|DELETE|CREATE\s+TABLE\s[^;]*\sAS)\b/i;
const listTables = "SELECT namespace_id, table_name FROM system.tables WHERE table_type IN ('user', 'shared')";

export class Archiver {
  constructor(
    private readonly root: Client,
    private readonly tier: Tier,
    private readonly random: Random,
  ) {}

  async after(sql: string): Promise<void> {
    if (this.tier === 'hot' || !writeStatement.test(sql)) {
      return;
    }
    const all = (await this.root.rows(listTables)).map((names) =>
      names.map((name) => `"${String(name).replaceAll('"', '""')}"`).join('.'),
    );
    const chosen = this.tier === 'cold' ? all : all.filter(() => this.random.chance(0.5));
    if (chosen.length > 0) {
      await flushAll(this.root, chosen);
    }
    if (this.tier === 'mixed' && chosen.length > 0 && this.random.chance(0.1)) {
      await compactAll(this.root, [this.random.pick(chosen)]);
    }
  }
}
