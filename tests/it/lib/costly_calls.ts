// Sends calls of the forms of costly.ts, with arguments of a chosen size, to a server that the module starts.
import assert from 'node:assert/strict';
import { after } from 'node:test';
import { type Form, fillersFor, readForms, type Sample, samples, samplesFor } from './costly.js';
import { long, quick, seeded } from './random.js';
import { Server } from './server.js';
import { PASSWORD, query, Wire } from './wire.js';

const TINY = 32;
const MEDIUM = 8000;
export const LARGE = 4_000_000;
export const MEMORY_BYTES = 64 << 20;

export const server = await Server.start({
  config: {
    'limits.user_memory_bytes': MEMORY_BYTES,
    'execution.statement_timeout_ms': 0,
    'execution.max_parameter_size_bytes': 512 << 10,
    'logging.slow_statement_ms': 0,
  },
});
await server.createUser('eve');
const tables = samples.map((s) => `CREATE TABLE s_${s.name} (n INT PRIMARY KEY, v ${s.type}) WITH (TYPE = 'USER')`);
await server.root().all(tables.join(';'));
export const wire = await Wire.connect(server, { user: 'eve', password: PASSWORD });
await wire.rows("SET timezone = 'Europe/London'");
after(() => {
  wire.close();
  return server.stop();
});

const stored = new Set<string>();
// Returns a subquery for a sample of about `bytes` bytes, which is stored on first use.
export async function read(sample: Sample, bytes: number): Promise<string> {
  const sql = `(SELECT v FROM s_${sample.name} WHERE n = ${bytes})`;
  if (!stored.has(sql)) {
    // Computing a large sample can need more memory than Eve may use.
    const insert = `INSERT INTO s_${sample.name} VALUES (${bytes}, ${sample.sql.replace(/\bn\b/g, `${bytes}`)})`;
    await server.root().ok(`EXECUTE AS USER 'eve' (${insert})`);
    stored.add(sql);
  }
  return sql;
}
export const named = (name: string) => samples.find((sample) => sample.name === name)!;

export type Argument = Sample | string;
async function statement(form: Form, args: Argument[], bytes: number, rows: number): Promise<string> {
  const columns = ['1'];
  for (const sample of new Set(args.filter((arg) => typeof arg !== 'string'))) {
    columns.push(`${await read(sample, bytes)} AS v_${sample.name}`);
  }
  // An argument depends on the row, so that the form is evaluated for each one.
  const texts = args.map((arg) => (typeof arg === 'string' ? arg : `CASE WHEN g > 0 THEN v_${arg.name} END`));
  return form.sql
    .replaceAll('FROM input', `FROM (SELECT ${columns} OFFSET 0) t, generate_series(1, ${rows}) g`)
    .replace(/@(\d)/g, (_, i) => texts[i]);
}

// Sends messages, and returns the SQLSTATE of their error, or an empty string.
export async function send(...messages: Buffer[]): Promise<string> {
  wire.send(...messages);
  const error = (await wire.until()).find((m) => m.letter === 'E');
  return error ? /\0C(\w{5})\0/.exec(error.body.toString())![1] : '';
}

const product = (lists: Argument[][]): Argument[][] =>
  lists.reduce<Argument[][]>((all, list) => all.flatMap((args) => list.map((arg) => [...args, arg])), [[]]);

// Returns up to `most` of the argument lists for which the form succeeds on tiny values. If there is none, returns one
// whose types fit, because reaching an error can be slow too.
async function fitting(form: Form, lists: Argument[][], most: number): Promise<Argument[][]> {
  const succeeding: Argument[][] = [];
  let failing: Argument[][] = [];
  for (const args of lists.slice(0, 60)) {
    const state = await send(query(await statement(form, args, TINY, 1)));
    assert.notEqual(state, 'XX000', form.sql);
    if (state === '' && succeeding.push(args) === most) {
      break;
    }
    failing = failing.length > 0 || /^(42|0A)/.test(state) ? failing : [args];
  }
  return succeeding.length > 0 ? succeeding : failing;
}

// Returns calls with the sample at one position. The other arguments are small, or are samples too.
async function callsWith(form: Form, position: number, sample: Sample): Promise<Argument[][]> {
  const choose = (others: (letter: string) => Argument[]) =>
    product([...form.letters].map((letter, i) => (i === position ? [sample] : others(letter))));
  const similar = (letter: string) => {
    const large = [sample, named('key_path'), named('count')].filter((s) => samplesFor(letter).includes(s));
    return [...large, fillersFor(letter)[0]];
  };
  const calls = await fitting(form, choose(fillersFor), 2);
  return position === 0 && form.letters.length > 1 ? [...calls, ...(await fitting(form, choose(similar), 1))] : calls;
}

/** Runs a message with a statement timeout, and returns the limits that it exceeds and its SQLSTATE. */
export type Measure = (timeoutMs: number, action: () => Promise<string>) => Promise<{ excess: string; state: string }>;

// Returns the limits that a call exceeds, if it is repeated on medium values or runs once on large ones.
export async function check(measure: Measure, form: Form, args: Argument[]): Promise<string> {
  const repeated = query(await statement(form, args, MEDIUM, 2000));
  let { excess } = await measure(40, () => send(repeated));

  // Each timeout interrupts a later phase of the call.
  const once = query(await statement(form, args, LARGE, 1));
  for (let ms = 25, state = '57014'; !excess && state === '57014' && ms <= 225; ms *= 3) {
    ({ excess, state } = await measure(ms, () => send(once)));
  }
  return excess && `${form.sql} with ${args.map((arg) => (typeof arg === 'string' ? arg : arg.name))}: ${excess}`;
}

/** Checks all forms in the long lists, and otherwise a sample. KL_IT_FORMS selects forms by a regular expression. */
export async function checkGeneratedCalls(measure: Measure): Promise<void> {
  const selection = process.env.KL_IT_FORMS;
  const all = readForms()
    .filter((form) => new RegExp(selection ?? '').test(form.sql))
    .flatMap((form) => {
      const pairs = [...form.letters].flatMap((letter, i) => samplesFor(letter).map((sample) => [i, sample] as const));
      return pairs.length > 0
        ? pairs.map((pair) => ({ form, calls: () => callsWith(form, ...pair) }))
        : [{ form, calls: () => fitting(form, product([...form.letters].map(fillersFor)), 1) }];
    });
  const random = seeded('cost');
  const chosen = long || selection ? all : Array.from({ length: quick ? 20 : 60 }, () => random.pick(all));

  const failures: string[] = [];
  let checked = 0;
  for (const { form, calls } of chosen) {
    for (const args of await calls()) {
      const failure = await check(measure, form, args);
      checked++;
      if (failure) {
        console.log(failure);
        failures.push(failure);
      }
    }
  }
  console.log(`${checked} calls`);
  assert.ok(checked > chosen.length / 10, 'too few generated calls are valid');
  assert.deepEqual(failures, []);
}
