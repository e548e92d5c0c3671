// An in-memory model of one user's tables and all changes to them, which predicts the results of AS OF and UNDO. It
// also generates the random statements, because they depend on the current rows.
import assert from 'node:assert/strict';
import type { Random } from './random.js';

/**
 * The tables of the test. Column h divides the rows into groups, called histories, that are changed and checked
 * independently. `tags` has no primary key, `plain` has no HISTORY, and `board` is SHARED.
 */
export const schema = `CREATE NAMESPACE m;
  CREATE TABLE m.notes (h INT, id INT, v TEXT, n INT, PRIMARY KEY (h, id), UNIQUE (h, n))
    WITH (TYPE = 'USER', HISTORY = '7 days');
  CREATE TABLE m.items (h INT, id INT, v TEXT, n INT, PRIMARY KEY (h, id),
    FOREIGN KEY (h, n) REFERENCES m.notes (h, id) ON DELETE CASCADE) WITH (TYPE = 'USER', HISTORY = '7 days');
  CREATE INDEX items_by_note ON m.items (h, n);
  CREATE TABLE m.tags (h INT, id INT, v TEXT, n INT) WITH (TYPE = 'USER', HISTORY = '7 days');
  CREATE INDEX tags_by_history ON m.tags (h);
  CREATE TABLE m.plain (h INT, id INT, v TEXT, n INT, PRIMARY KEY (h, id)) WITH (TYPE = 'USER', HISTORY = 'ignore');
  CREATE TABLE m.board (h INT, id INT, v TEXT, n INT, who TEXT DEFAULT CURRENT_USER, PRIMARY KEY (h, id))
    WITH (TYPE = 'SHARED', HISTORY = '7 days', SHARE_HISTORY = true);
  CREATE POLICY own ON m.board USING (who = CURRENT_USER)`;
export const tables = ['notes', 'items', 'tags', 'plain', 'board'] as const;
export type Table = (typeof tables)[number];

const preferredTables: Table[][] = [['notes'], ['notes', 'items'], ['notes', 'items'], ['tags'], ['plain'], ['board']];

export interface Row {
  table: Table;
  h: number;
  id: number;
  v: string;
  n: number | null;
}
/** The rows of one history (those with the same value of h), keyed by row identity. Rows and states are immutable. */
export type State = ReadonlyMap<string, Row>;
interface Edit {
  name: string;
  before?: Row;
  after?: Row;
}
/** The edits of one commit, either in the user's own tables or in the shared table. */
export interface Change {
  id: string;
  by: string; // name of the agent token, or '' if the user made the change directly
  shared: boolean;
  edits: Edit[];
  undo?: Change; // most recent change that undid this one
}
/** A result row of UNDO: table_name, key, outcome and detail. */
export type Outcome = [string, string | null, string, string | null];

const same = (a?: Row, b?: Row) => a?.v === b?.v && a?.n === b?.n;
export const undoneBy = (c: Change): Change | undefined => (c.undo && !undoneBy(c.undo) ? c.undo : undefined);
export const cellsOf = (state: State, table: Table): string[] =>
  [...state.values()]
    .filter((r) => r.table === table)
    .map((r) => JSON.stringify([r.id, r.v, r.n]))
    .sort();
const labelOf = (r: Row) => `m.${r.table} ${r.table === 'tags' ? null : JSON.stringify({ h: r.h, id: r.id })}`;

const collide = (a: Row, b: Row) =>
  a.table === 'notes' && b.table === 'notes' && a.id !== b.id && a.n !== null && a.n === b.n;
const references = (item: Row, note: Row) => item.table === 'items' && note.table === 'notes' && item.n === note.id;
function isValid(state: State): boolean {
  const rows = [...state.values()];
  return rows.every(
    (a) =>
      !rows.some((b) => collide(a, b)) && (a.table !== 'items' || a.n === null || rows.some((b) => references(a, b))),
  );
}

/** A transaction in progress. */
export class Draft {
  rows: Map<string, Row>;
  written = new Set<string>();
  failed = false;
  private static tags = 0;
  constructor(
    readonly h: number,
    readonly start: State,
    private readonly random: Random,
  ) {
    this.rows = new Map(start);
  }

  /**
   * Generates one or more statements and applies them to this transaction's rows. A small share of them violates a
   * constraint.
   */
  statements(): string[] {
    for (;;) {
      const restore = this.savepoint();
      const texts = this.make();
      if (!this.failed || this.random.chance(0.03)) {
        return texts;
      }
      restore();
    }
  }

  savepoint(): () => void {
    const [rows, written, failed] = [new Map(this.rows), new Set(this.written), this.failed];
    return () => Object.assign(this, { rows, written, failed });
  }

  private put(name: string, row?: Row): void {
    if (!same(this.rows.get(name), row)) {
      this.written.add(name);
      void (row ? this.rows.set(name, row) : this.rows.delete(name));
    }
  }

  private find(table: Table, id?: number): [string, Row][] {
    return [...this.rows].filter(([, r]) => r.table === table && (id === undefined || r.id === id));
  }

  private insert(row: Row, upsert: boolean): string {
    const name = `${row.h} ${row.table} ${row.table === 'tags' ? `#${Draft.tags++}` : row.id}`;
    this.failed ||= !upsert && this.rows.has(name);
    this.put(name, row);
    this.failed ||= !isValid(this.rows);
    return (
      `INSERT INTO m.${row.table} (h, id, v, n) VALUES (${row.h}, ${row.id}, '${row.v}', ${row.n})` +
      (upsert ? ' ON CONFLICT (h, id) DO UPDATE SET v = EXCLUDED.v, n = EXCLUDED.n' : '')
    );
  }

  private update(table: Table, id: number | undefined, set: { v: string } | { n: number | null }): string {
    this.find(table, id).forEach(([name, row]) => this.put(name, { ...row, ...set }));
    this.failed ||= !isValid(this.rows);
    return `UPDATE m.${table} SET ${'v' in set ? `v = '${set.v}'` : `n = ${set.n}`} WHERE ${this.where(id)}`;
  }

  private delete(table: Table, id?: number): string {
    for (const [name, row] of this.find(table, id)) {
      this.put(name);
      this.find('items')
        .filter(([, item]) => references(item, row))
        .forEach(([item]) => this.put(item));
    }
    return `DELETE FROM m.${table} WHERE ${this.where(id)}`;
  }

  private where(id?: number): string {
    return `h = ${this.h}${id === undefined ? '' : ` AND id = ${id}`}`;
  }

  private make(): string[] {
    const { random } = this;
    // Each history mostly uses one or two tables, so that different writers change the same rows.
    const table = random.pick(random.chance(0.2) ? tables : preferredTables[this.h % preferredTables.length]);
    const [id, v, n] = [random.int(4), random.pick(['a', 'b', 'c']), random.chance(0.2) ? null : random.int(4)];
    const there = this.find(table).map(([, row]) => row);
    const [one, other] = [random.pick(there), random.pick(there)];
    // A scan of the shared table would also touch other users' rows, so always select by ID there.
    const some = (p: number) => (table !== 'board' && random.chance(p) ? undefined : one.id);
    switch (there.length < random.int(3) + 1 ? 0 : random.int(9)) {
      case 0:
        return [this.insert({ table, h: this.h, id, v, n }, false)];
      case 1:
        return [this.insert({ table, h: this.h, id, v, n }, table !== 'tags')];
      case 2:
      case 3:
        return [this.update(table, some(0.3), { v })];
      case 4:
        return [this.update(table, one.id, { n })];
      case 5:
      case 6:
        return [this.delete(table, some(0.2))];
      case 7: // Swap the unique values of two rows.
        return [
          this.update(table, one.id, { n: null }),
          this.update(table, other.id, { n: one.n }),
          this.update(table, one.id, { n: other.n }),
        ];
      default: // Swap the primary keys of two rows.
        return one.id === other.id
          ? [this.delete(table, one.id), this.insert({ ...one, id }, false)]
          : [
              this.delete(table, one.id),
              this.delete(table, other.id),
              this.insert({ ...one, id: other.id }, false),
              this.insert({ ...other, id: one.id }, false),
            ];
    }
  }
}

export class Model {
  readonly changes: Change[] = [];
  private readonly states = new Map<number, State>();

  state(h: number): State {
    return this.states.get(h) ?? new Map();
  }

  /** Applies a committed transaction to the model. `id` is the change ID that the server returned. */
  commit(draft: Draft, by: string, id: string | undefined): void {
    const edits = [...draft.written]
      .map((name) => ({ name, before: draft.start.get(name), after: draft.rows.get(name) }))
      .filter((e) => (e.before ?? e.after) && (by !== '' || (e.before ?? e.after)!.table !== 'plain'));
    this.states.set(draft.h, draft.rows);
    this.record(edits, by, id);
  }

  private record(edits: Edit[], by: string, id: string | undefined): Change[] {
    assert.equal(id !== undefined, edits.length > 0, 'a commit must have a change_id exactly if it records history');
    const parts = [false, true]
      .map((shared) => ({
        id: id!,
        by,
        shared,
        edits: edits.filter((e) => ((e.before ?? e.after)!.table === 'board') === shared),
      }))
      .filter((c) => c.edits.length > 0);
    this.changes.push(...parts);
    return parts;
  }

  /** Returns the changes from index `from` onward that UNDO ALL BY TOKEN reverts. */
  byToken(token: string, from: number): Change[] {
    return this.changes.slice(from).filter((c) => c.by === token && (undoneBy(c)?.by ?? token) === token);
  }

  /**
   * Checks the server's result of undoing `changes`, and applies it to the model. Returns the h values of the affected
   * rows.
   */
  undo(changes: Change[], by: string, outcomes: Outcome[], id: string | undefined): number[] {
    const left = outcomes.map(
      ([table, key, outcome, detail]) =>
        `${table} ${key} ${/constraint|foreign key/.test(detail ?? '') ? 'refused' : outcome}`,
    );
    const take = (line: string) => left.includes(line) && left.splice(left.indexOf(line), 1).length > 0;
    const rows = this.walkBack(changes);
    const [edits, undone]: [Edit[], Change[]] = [[], []];
    for (const { name, any, now, last, target, run, hasGap } of rows) {
      const label = labelOf(any);
      if (!last && !target && (!hasGap || any.table === 'board')) {
        undone.push(...run);
      } else if (!same(now, last) || (hasGap && same(now, target))) {
        assert.ok(take(`${label} skipped`), `${label} must be skipped`);
      } else if (same(now, target)) {
        undone.push(...run);
      } else if (take(`${label} refused`)) {
        this.assertRejectable(
          rows.filter((r) => r.any.h === any.h && same(r.now, r.last)),
          name,
        );
      } else {
        const withTarget = now ? 'restored' : 'returned';
        assert.ok(take(`${label} ${target ? withTarget : 'removed'}`), `${label} must be reverted`);
        edits.push({ name, before: now, after: target });
        undone.push(...run);
      }
    }
    assert.deepEqual(left, [], 'UNDO reported unrelated rows');
    for (const { name, before, after } of edits) {
      const { h } = (before ?? after)!;
      this.states.set(h, withRows(this.state(h), [{ name, target: after }]));
    }
    const parts = this.record(edits, by, id);
    undone.forEach((c) => (c.undo = parts.find((part) => part.shared === c.shared) ?? c.undo));
    const histories = [...new Set(rows.map((r) => r.any.h))];
    histories.forEach((h) => assert.ok(isValid(this.state(h)), 'a constraint is violated after UNDO'));
    return histories;
  }

  /** Follows each row backward from its newest edit, and stops at the first edit that is not part of `changes`. */
  private walkBack(changes: Change[]) {
    const rows = new Map<
      string,
      { name: string; any: Row; now?: Row; last?: Row; target?: Row; run: Change[]; hasGap: boolean }
    >();
    for (const change of changes.toReversed()) {
      for (const { name, before, after } of change.edits) {
        const any = (before ?? after)!;
        const row = rows.get(name) ?? {
          name,
          any,
          now: this.state(any.h).get(name),
          last: after,
          target: after,
          run: [],
          hasGap: false,
        };
        rows.set(name, row);
        row.hasGap ||= !same(row.target, after);
        if (!row.hasGap) {
          row.target = before;
          row.run.push(change);
        }
      }
    }
    return [...rows.values()];
  }

  /**
   * Asserts that the server had a reason to reject the row `name`. The server may keep either of two conflicting rows,
   * but it must not reject a row if all rows satisfy the constraints, or if no other row conflicts with it.
   */
  private assertRejectable(wanted: { name: string; any: Row; now?: Row; target?: Row }[], name: string): void {
    const { any, now, target } = wanted.find((r) => r.name === name)!;
    const [state, all] = [this.state(any.h), withRows(this.state(any.h), wanted)];
    const others = [...state.values(), ...all.values()];
    const lacksParent = (rows: State) => ![...rows.values()].some((r) => references(target!, r));
    assert.ok(!isValid(all), `${name} was rejected, although all rows satisfy the constraints`);
    let hasConflict: boolean;
    if (!target) {
      hasConflict = others.some((r) => references(r, now!));
    } else if (target.table === 'items') {
      hasConflict = target.n !== null && (lacksParent(state) || lacksParent(all));
    } else {
      hasConflict = others.some((r) => collide(r, target));
    }
    assert.ok(hasConflict, `${name} was rejected without a conflicting row`);
  }
}

function withRows(state: State, rows: { name: string; target?: Row }[]): State {
  const next = new Map(state);
  rows.forEach(({ name, target }) => (target ? next.set(name, target) : next.delete(name)));
  return next;
}
