// Runs one statement on KalamDB ("here") and on PostgreSQL ("there"), and classifies the outcome.
//
// A statement takes effect on both servers or on neither, so that one disagreement does not cause more. PostgreSQL runs
// it first, in a transaction or savepoint that stays open until KalamDB's result is known.
import type { Pair } from '../it/lib/pgpair.js';
import { columnsOf, copyData, copyDone, fieldsOf, query, rowOf, type Wire } from '../it/lib/wire.js';
import type { Verdict } from './counts.js';
import type { Statement } from './script.js';

export interface Result {
  types: number[];
  rows: (string | null)[][];
  tag?: string;
  code?: string; // the SQLSTATE, if the statement failed
  message?: string;
}
export interface Outcome {
  verdict: Verdict;
  here: Result;
  there?: Result;
}

// Statements whose meaning would change inside an additional transaction or savepoint.
const TRANSACTION_CONTROL = /^(begin|start|commit|end|rollback|abort|savepoint|release|set\s+transaction)/i;
const TOP_LEVEL = /^(vacuum|discard|lock|declare)\b|\bconcurrently\b/i;

// Statements that depend on the implementation, the clock or chance. A table may still have such a default.
const TABLE_DEFINITION = /^create table \w+\s*\(/i;
const INCOMPARABLE = [
  /^(explain|prepare\s+transaction)\b/i,
  /\b(from|join|update)\s+(pg_|information_schema\.)|\bpg_(get_\w+|\w+_size|backend_pid|my_temp_schema)\b/i,
  /\b(random|now|clock_timestamp|gen_random_uuid|version)\s*\(|'(now|today|tomorrow|yesterday)\b/i,
  /\b(current_(time|timestamp|date)|localtime|localtimestamp)\b/i,
];

// These errors usually mean that the object's definition was rejected, so they do not count as agreement.
const UNDEFINED_OBJECT = ['42P01', '42704', '42883', '34000'];
const FLOAT_DIGITS: Record<number, number> = { 700: 6, 701: 13 };
const JSON_TYPES = [114, 3802];
const NUMERIC = 1700;
const HANG_MS = 60_000;
const SHUFFLES_MAX = 2000;
const SHUFFLES_WITHOUT_EFFECT_MAX = 20;

class Session {
  state = 'I'; // the transaction status of the last ReadyForQuery
  private nested = false;
  constructor(private readonly wire: Wire) {}

  // Runs a statement. Throws if the server closes the connection or does not respond.
  async run(sql: string, input = ''): Promise<Result> {
    const result: Result = { types: [], rows: [] };
    const timer = setTimeout(() => this.wire.close(), HANG_MS);
    this.wire.send(query(sql));
    let m = await this.wire.next();
    for (; m && m.letter !== 'Z'; m = await this.wire.next()) {
      if (m.letter === 'T') result.types = columnsOf(m).map((column) => parseInt(column.split(':').at(-1)!, 10));
      if (m.letter === 'D') result.rows.push(rowOf(m).map((value) => value && value.toString()));
      if (m.letter === 'd') result.rows.push([m.body.toString()]);
      if (m.letter === 'C') result.tag = m.body.toString().slice(0, -1);
      if (m.letter === 'E') ({ C: result.code, M: result.message } = fieldsOf(m));
      if (m.letter === 'G') this.wire.send(copyData(input), copyDone);
    }
    clearTimeout(timer);
    if (!m) throw new Error(`the server closed the connection, or did not respond within ${HANG_MS} ms`);
    this.state = m.body.toString();
    return result;
  }

  // Runs a statement so that finish() can undo it. A violation that the commit would report is part of the result.
  async attempt({ sql, input }: Statement): Promise<Result> {
    this.nested = this.state !== 'I';
    await this.run(this.nested ? 'SAVEPOINT attempt' : 'BEGIN');
    const result = await this.run(sql, input);
    if (result.code || this.nested) return result;
    const deferred = await this.run('SET CONSTRAINTS ALL IMMEDIATE');
    return deferred.code ? deferred : result;
  }

  async finish(keep: boolean): Promise<void> {
    if (!keep) await this.run(this.nested ? 'ROLLBACK TO attempt' : 'ROLLBACK');
    if (keep || this.nested) await this.run(this.nested ? 'RELEASE attempt' : 'COMMIT');
  }

  async runAndUndo(statement: Statement): Promise<Result> {
    const result = await this.attempt(statement);
    await this.finish(false);
    return result;
  }

  // Runs a statement, without aborting an open transaction if it fails.
  async runAndKeep(statement: Statement): Promise<Result> {
    if (this.state === 'I') return await this.run(statement.sql, statement.input);
    const result = await this.attempt(statement);
    await this.finish(!result.code);
    return result;
  }
}

/** Returns one string for each row, without the differences in spelling that do not count for PostgreSQL's `types`. */
export function normalRows({ rows }: Result, types: number[]): string[] {
  const normal = (value: string | null, type: number) => {
    if (value === null) return '\\N';
    if (FLOAT_DIGITS[type] && /^-?\d/.test(value)) return `${Number(Number(value).toPrecision(FLOAT_DIGITS[type]))}`;
    if (type === NUMERIC && /\.\d+$/.test(value)) return value.replace(/\.?0+$/, '');
    return JSON_TYPES.includes(type) ? value.replace(/("(?:[^"\\]|\\.)*")|\s+/g, '$1') : value;
  };
  return rows.map((row) => row.map((value, i) => normal(value, types[i])).join(' | '));
}

function classify(here: Result, there: Result, isOrdered: boolean): Verdict {
  if (here.code) return here.code === there.code && !UNDEFINED_OBJECT.includes(here.code) ? 'equal' : 'rejected';
  if (there.code) return 'accepted';
  const [ours, theirs] = [here, there].map((result) => {
    const rows = normalRows(result, there.types);
    return JSON.stringify([result.tag, result.types.length, isOrdered ? rows : rows.sort()]);
  });
  return ours === theirs ? 'equal' : 'different';
}

const isOrdered = ({ outline }: Statement) => /\border\s+by\b/i.test(outline);

export class Comparison {
  private readonly here: Session;
  private readonly there: Session;
  constructor(pair: Pair) {
    [this.here, this.there] = [new Session(pair.here), new Session(pair.there)];
  }

  /** Runs a statement. Returns undefined if it cannot be compared, in which case it only checks for a crash. */
  async run(statement: Statement): Promise<Outcome | undefined> {
    const { sql, outline } = statement;
    let outcome: Outcome | undefined;
    if (!TABLE_DEFINITION.test(sql) && INCOMPARABLE.some((pattern) => pattern.test(sql))) {
      await this.here.runAndUndo(statement);
    } else if (TRANSACTION_CONTROL.test(sql) || (this.here.state === 'I' && TOP_LEVEL.test(outline))) {
      const here = await this.here.run(sql);
      const there = here.code === '0A000' ? undefined : await this.there.run(sql);
      outcome = { verdict: there ? classify(here, there, false) : 'rejected', here, there };
    } else {
      outcome = await this.runOnBothOrNeither(statement);
    }

    if (this.here.state !== this.there.state) {
      await Promise.all([this.here.run('ROLLBACK'), this.there.run('ROLLBACK')]);
    }
    return outcome;
  }

  private async runOnBothOrNeither(statement: Statement): Promise<Outcome> {
    const sequences = /\b(insert|copy|nextval|setval)\b/i.test(statement.sql) ? await this.saveSequences() : [];
    const there = await this.there.attempt(statement);
    const here = await (there.code ? this.here.runAndUndo(statement) : this.here.runAndKeep(statement));
    await this.there.finish(!here.code && !there.code);
    const verdict = classify(here, there, isOrdered(statement));

    // A rollback does not undo changes to sequences and prepared statements.
    if (verdict === 'rejected') {
      const prepared = there.tag === 'PREPARE' ? [`DEALLOCATE ${statement.sql.split(/\W+/)[1]}`] : [];
      for (const sql of [...sequences, ...prepared]) await this.there.runAndKeep({ ...statement, sql });
    }

    const isTie =
      verdict === 'different' &&
      ((await this.agreeWithoutTies(statement, there.types.length)) || (await this.agreeAfterShuffle(statement, here)));
    return { verdict: isTie ? 'equal' : verdict, here, there };
  }

  // Returns statements that restore the current values of PostgreSQL's sequences.
  private async saveSequences(): Promise<string[]> {
    const { rows } = await this.there.run(`
      SELECT format('SELECT setval(%s, %s, %L)', seqrelid, coalesce(last, seqstart), last IS NOT NULL)
      FROM pg_sequence, pg_sequence_last_value(seqrelid) last`);
    return rows.map(([sql]) => sql!);
  }

  // Repeats a query with all output columns as additional sort keys, because the order of ties is unspecified.
  private async agreeWithoutTies(statement: Statement, columns: number): Promise<boolean> {
    const end = statement.outline.search(/\b(limit|offset|fetch|for)\b|$/i);
    const distinctKeys = /^select\s+distinct\s+on\s*\(([^()]*)\)/i.exec(statement.sql)?.[1];
    const hasTies = isOrdered(statement) || distinctKeys || end < statement.outline.length;
    if (!hasTies || /\b(insert|update \w+ set|delete|nextval)\b/i.test(statement.sql)) return false;

    const clause = distinctKeys ? `ORDER BY ${distinctKeys},` : 'ORDER BY';
    const keys = `${isOrdered(statement) ? ',' : clause} ${Array.from({ length: columns }, (_, i) => i + 1)}`;
    const sorted = { ...statement, sql: `${statement.sql.slice(0, end)}\n${keys} ${statement.sql.slice(end)}` };
    const [here, there] = await Promise.all([this.here.runAndUndo(sorted), this.there.runAndUndo(sorted)]);
    return !here.code && classify(here, there, true) === 'equal';
  }

  // Returns true if PostgreSQL returns exactly `here` for some order of a window query's input. Additional sort keys
  // cannot break the ties of a window, because they would change its frames.
  private async agreeAfterShuffle(statement: Statement, here: Result): Promise<boolean> {
    const { sql, outline } = statement;
    if (!/^select\b[^]*\bover\b/i.test(sql) || /\b(into|nextval)\b/i.test(sql)) return false;

    // The input is a table without an alias, or else an unordered subquery, which is blank in the outline.
    const input = /(?<=\bfrom)\s+(\w+)(?=\s*(\)|where\b|window\b|$))/i;
    const match = input.exec(sql) ?? input.exec(outline);
    if (!match) return false;
    const [start, end, name] = [match.index, match.index + match[0].length, match[1]];
    if (/\border\s+by\b/i.test(sql.slice(start, end))) return false;

    const results = new Set<string>();
    for (let seed = 0; seed < (results.size > 1 ? SHUFFLES_MAX : SHUFFLES_WITHOUT_EFFECT_MAX); seed++) {
      const rows = `(SELECT * FROM ${sql.slice(start, end)} ORDER BY md5(${name}::text || ${seed})) ${name}`;
      const there = await this.there.runAndUndo({ ...statement, sql: sql.slice(0, start) + rows + sql.slice(end) });
      if (classify(here, there, isOrdered(statement)) === 'equal') return true;
      results.add(JSON.stringify(there.rows));
    }
    return false;
  }
}
