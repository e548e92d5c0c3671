// Reports what makes a test of `make test` depend on the machine's speed: a fixed sleep, a measurement of CPU time or
// resident memory, or a bound on elapsed time.
//
//     tsx scripts/timing.ts [PATH...]
//
// The paths restrict the output to files that begin with them. A TypeScript helper is checked if such a test uses it.
// A comment "timing: REASON" on the same line or the line before makes an exception.
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { parse } from '@babel/parser';
import { readHeader } from '../tests/runner/header.js';

const MAX_EXCEPTIONS = 10;

const SLEEP = 'a fixed sleep; wait for a condition, as with eventually() or WAIT_FOR(), or advance the clock';
const SHORT_SQL = 'a fixed sleep; wait at an AdvisoryGate, or cancel pg_sleep(1000)';
const CPU = 'CPU time; assert counted work, or measure it in bench/thresholds';
const MEMORY = 'resident memory; assert charged bytes, or measure it in bench/thresholds';
const ELAPSED = 'elapsed time; assert an order or a count, or measure it in bench/thresholds';
const TIMEOUT = 'a timeout that a busy machine can reach; use PATIENCE_MS';

type Rules = [pattern: RegExp, fault: string][];

// These apply to the text of a string or pattern in TypeScript, and to all code in other languages.
const STRING_RULES: Rules = [
  // A millisecond only moves a statement to the query pool, and a sleep of 1,000 seconds or more must be canceled.
  [/\bpg_sleep\w*\((?!(0|0\.001|-1|NULL|\d{4,})\))/gi, SHORT_SQL],
  [/\bschedstat\b/g, CPU],
  [/\b(VmRSS|VmHWM|RssAnon|statm|smaps|ru_maxrss|memory_info\b|o rss=)/g, MEMORY],
];
// Only the tests of monitoring may name these metrics.
const METRIC_RULES: Rules = [
  [/\b(process_cpu_seconds_total|cpu_usage_percent)\b/g, CPU],
  [/\b(process_resident_memory|memory_rss_)/g, MEMORY],
];
// These apply to the name of a called function.
const CALL_RULES: Rules = [
  [/\.setDefault\w*Timeout$|^AbortSignal\.timeout$/g, TIMEOUT],
  [
    /^(sleep|delay|((globalThis|timers|window)\.)?setTimeout)$|\b(Atomics\.wait|scheduler\.wait|waitForTimeout)$/g,
    SLEEP,
  ],
  [/\b(cpuUsage|resourceUsage|cpuMs|threadCpuNs|cpuNs)$/g, CPU],
  [/\bmemoryUsage\b/g, MEMORY],
  [/^(performance\.now|(process\.)?hrtime|process\.uptime|assertTiming)/g, ELAPSED],
];
const C_RULES: Rules = [
  ...STRING_RULES,
  [/\b(u|(clock_)?nano|thrd_|uv_)?sleep\(|\bpoll\(NULL/g, SLEEP],
  [/\b(kl_clock_cpu_ns|getrusage|CLOCK_\w+_CPUTIME_ID)\b|\bclock\(\)/g, CPU],
  [/\b((kl_clock_mono|kl_real_time)_[mn]s\(\)|time\(NULL\)) (- [a-z]|[<>])/g, ELAPSED],
];
const PYTHON_RULES: Rules = [
  ...STRING_RULES,
  [/\bsleep\((?!0\))/g, SLEEP],
  [/\b(process_time|thread_time|getrusage)\w*\(/g, CPU],
  [/\b(monotonic|perf_counter)\w*\(|\b(time|now)\(\) (- (?!timedelta)|[<>])/g, ELAPSED],
];

interface Node {
  type: string;
  start: number;
  end: number;
  [field: string]: any;
}

const read = (file: string): string => readFileSync(file, 'utf8');
const faults = new Set<string>();
const exceptions = new Set<string>();

function report(file: string, source: string, offset: number, fault: string): void {
  const lines = source.split('\n');
  const line = source.slice(0, offset).split('\n').length;
  const isExcepted =
    /\btiming: \S/.test(lines[line - 1]!) || /^\s*(\/\/|\/\*|#) timing: \S/.test(lines[line - 2] ?? '');
  (isExcepted ? exceptions : faults).add(`${file}:${line}: ${fault}`);
}

function checkText(file: string, source: string, rules: Rules, { start, end }: Pick<Node, 'start' | 'end'>): void {
  for (const [pattern, fault] of rules) {
    for (const { index } of source.slice(start, end).matchAll(pattern)) report(file, source, start + index, fault);
  }
}

interface Module {
  source: string;
  /** The statements that run when the module is loaded. */
  effects: Node[];
  declarations: Map<string, Node>;
  /** The name under which the module imports setTimeout, if that differs. */
  timerAlias?: string;
  imports: Map<string, { file: string; name: string }>;
}
const modules = new Map<string, Module>();

// Returns the helper that a module imports, or undefined for a package or for the code under test.
function resolveImport(file: string, specifier: string): string | undefined {
  const path = join(dirname(file), specifier.replace(/\.js$/, '.ts'));
  return /^(tests\/it|sdk\/test|ui\/test)\/.*\.ts$/.test(path) && existsSync(path) ? path : undefined;
}

function load(file: string): Module {
  return modules.getOrInsertComputed(file, () => {
    const module: Module = { source: read(file), effects: [], declarations: new Map(), imports: new Map() };
    const { program } = parse(module.source, { sourceType: 'module', plugins: ['typescript'] });
    for (const statement of program.body as Node[]) {
      const node: Node = statement.declaration ?? statement;
      const imported = node.source && resolveImport(file, node.source.value);
      const ids: Node[] = node.declarations?.map(({ id }: Node) => id) ?? (node.id ? [node.id] : []);
      if (node.source) {
        module.timerAlias ??= node.specifiers?.find(
          ({ imported: name, local }: Node) => name?.name === 'setTimeout' && local.name !== name.name,
        )?.local.name;
        for (const { local, exported, imported: name = local } of imported ? node.specifiers : []) {
          module.imports.set((exported ?? local).name, { file: imported, name: name.name });
        }
      } else if (ids.length > 0 && ids.every(({ type }) => type === 'Identifier')) {
        for (const { name } of ids) module.declarations.set(name, node);
      } else {
        module.effects.push(node);
      }
    }
    return module;
  });
}

// Returns true if the options of a test, or the constant that they name or spread, choose one of the long lists.
function hasLongList(file: string, options: Node | undefined): boolean {
  if (options?.type === 'Identifier') {
    const init = load(file).declarations.get(options.name)?.declarations?.[0].init;
    return hasLongList(file, init?.expression ?? init); // `as const` wraps the object
  }
  return (options?.properties ?? []).some(({ key, value, argument }: Node) =>
    argument ? hasLongList(file, argument) : key.name === 'list' && value.type === 'StringLiteral',
  );
}

// A timer without a delay only yields, and one of PATIENCE_MS only ends a test that has failed. eventually() names
// that parameter `patienceMs`, and its callers are checked.
const isHarmlessTimer = ({ callee, arguments: args }: Node): boolean =>
  args.some(({ name }: Node) => name === 'PATIENCE_MS' || name === 'patienceMs') ||
  (callee.name === 'setTimeout' && args.length === 1 && args[0].type !== 'NumericLiteral');

// Matches an operation that compares the current time with a limit, or subtracts an earlier time from it.
const USES_ELAPSED_TIME = /^Date\.now\(\) (- [a-z]|[<>])|[<>]=? Date\.now\(\)$/;

// The timeout of an HTTP agent that keeps connections alive applies only to idle ones.
function hasOwnTimeout({ properties }: Node): boolean {
  const valueOf = (name: string): Node | undefined => properties.find(({ key }: Node) => key?.name === name)?.value;
  return ['NumericLiteral', 'BinaryExpression'].includes(valueOf('timeout')?.type ?? '') && !valueOf('keepAlive');
}

function checkNode(file: string, source: string, node: Node): void {
  if (node.type === 'CallExpression' && !isHarmlessTimer(node)) {
    checkText(file, source, CALL_RULES, node.callee);
    if (node.callee.name && node.callee.name === load(file).timerAlias) report(file, source, node.start, SLEEP);
    if (node.callee.name === 'eventually' && node.arguments.length > 1) report(file, source, node.start, TIMEOUT);
  } else if (['StringLiteral', 'TemplateElement', 'RegExpLiteral'].includes(node.type)) {
    checkText(file, source, STRING_RULES, node);
    if (!file.startsWith('tests/it/monitoring/')) checkText(file, source, METRIC_RULES, node);
  } else if (node.type === 'BinaryExpression' && USES_ELAPSED_TIME.test(source.slice(node.start, node.end))) {
    report(file, source, node.start, ELAPSED);
  } else if (node.type === 'ObjectExpression' && hasOwnTimeout(node)) {
    report(file, source, node.start, TIMEOUT);
  }
}

// Each call of these helpers is reported, instead of their definitions.
const TIMING_HELPERS = ['sleep', 'assertTiming', 'cpuNs', 'cpuMs', 'threadCpuNs'];

const visited = new Set<Node>();

function visitName(file: string, name: string): void {
  const { declarations, imports } = load(file);
  const [declaration, imported] = [declarations.get(name), imports.get(name)];
  if (TIMING_HELPERS.includes(name)) return;
  if (declaration) visit(file, declaration);
  if (imported) visitName(imported.file, imported.name);
}

// Checks a node, and all declarations that it uses.
function visit(file: string, node: Node): void {
  const isHelper = node.type === 'ClassMethod' && TIMING_HELPERS.includes(node.key.name);
  if (visited.has(node) || isHelper || (node.type === 'CallExpression' && hasLongList(file, node.arguments[1]))) return;
  visited.add(node);
  const { source } = load(file);
  if (node.type === 'Identifier') visitName(file, node.name);
  checkNode(file, source, node);
  for (const [field, value] of Object.entries(node)) {
    const isLabel = (field === 'property' || field === 'key') && !node.computed;
    if (isLabel || field.endsWith('Comments')) continue;
    for (const child of [value].flat()) {
      if (typeof child?.type === 'string') visit(file, child);
    }
  }
}

// Checks a C or Python file, without its comments and the C tests whose names put them in the long lists.
function checkOther(file: string, rules: Rules): void {
  const source = read(file);
  const omitted = /^static void test_long_[^]*?^\}$|\/\*[^]*?\*\/|(?<=^|\s)# .*/gm;
  const code = source.replace(omitted, (text) => text.replace(/./g, ' '));
  for (const [pattern, fault] of rules) {
    for (const { index } of code.matchAll(pattern)) report(file, source, index, fault);
  }
}

const files = execFileSync('git', ['ls-files', '--cached', '--others', '--exclude-standard'], { encoding: 'utf8' })
  .split('\n')
  .filter((file) => /^(tests\/(it|unit)|sdk\/test|sdk\/python\/tests|ui\/test)\/.*\.(ts|[ch]|py)$/.test(file))
  .filter((file) => existsSync(file) && !readHeader(file).isLong);
for (const file of files) {
  if (file.endsWith('.test.ts')) {
    for (const statement of load(file).effects) visit(file, statement);
  } else if (file.endsWith('.py') && file.startsWith('sdk/')) {
    checkOther(file, PYTHON_RULES);
  } else if (file.startsWith('tests/unit/')) {
    checkOther(file, C_RULES);
  }
}

const prefixes = process.argv.length > 2 ? process.argv.slice(2) : [''];
const shown = [...faults].filter((fault) => prefixes.some((prefix) => fault.startsWith(prefix)));
if (exceptions.size > MAX_EXCEPTIONS) {
  shown.push(...[...exceptions].map((exception) => `${exception} (one of over ${MAX_EXCEPTIONS} exceptions)`));
}
console.log(
  shown.sort(new Intl.Collator('en', { numeric: true }).compare).join('\n') || `${exceptions.size} exceptions`,
);
process.exitCode = Number(shown.length > 0);
