// Checks that includes and calls in src/ go only to lower layers, and that no call cycle spans more than three files.
//
//     tsx scripts/layers.ts [--build build/release] [--all] [--allow VIOLATIONS,CYCLES]
//
// The layer order is that of `foreach(folder ..)` in src/CMakeLists.txt, and within a directory that of `set(folders
// ..)` in its own CMakeLists.txt. Files directly in such a directory rank above its subdirectories, except for state.h.
// Calls are read from the object files, so build first. Calling a function that is restricted to another directory
// also counts as a violation, and so does a function that two files define, and a header that is included in
// more C files than `maxReach` allows. So do a directory with more than 70 C files and headers, and an include that
// the compiler would resolve in a nested directory instead of in src/.
//
// The script prints the first 40 violations and the first 40 large cycles, or all of them with --all. It exits with
// status 1 if there are any, or more than --allow permits.
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const MAX_CYCLE = 3;
const MAX_DIRECTORY_FILES = 70;
const args = process.argv.slice(2);
const build = args.includes('--build') ? args[args.indexOf('--build') + 1] : 'build/release';
const shown = args.includes('--all') ? Infinity : 40;
const [allowedViolations, allowedCycles] = args.includes('--allow')
  ? args[args.indexOf('--allow') + 1].split(',').map(Number)
  : [0, 0];

function listed(file: string, pattern: RegExp): string[] {
  return (existsSync(file) && readFileSync(file, 'utf8').match(pattern)?.[1].trim().split(/\s+/)) || [];
}

// The layer of each directory, counted from the bottom. A directory ranks above all of its subdirectories, except
// for its state.h, which they share.
const ranks = new Map<string, number>();
for (const outer of listed('src/CMakeLists.txt', /foreach\(folder ([^)]*)\)/)) {
  ranks.set(`src/${outer}/state.h`, ranks.size);
  for (const inner of listed(`src/${outer}/CMakeLists.txt`, /set\(folders ([^)]*)\)/))
    ranks.set(`src/${outer}/${inner}`, ranks.size);
  ranks.set(`src/${outer}`, ranks.size);
}
// Returns the layer of a file. A nested directory that is not listed has the layer of its parent.
const rankOf = (path: string): number | undefined =>
  path === 'src' ? undefined : (ranks.get(path) ?? rankOf(dirname(path)));

function files(dir: string): string[] {
  return readdirSync(dir, { withFileTypes: true }).flatMap((e) => {
    if (e.isDirectory()) return files(join(dir, e.name));
    return /\.(c|h|def)$/.test(e.name) ? [join(dir, e.name)] : [];
  });
}

// Functions that may be called from only one directory.
const restricted = new Map([['kl_kv_commit', 'src/commit']]);

// The largest share of the C files that may include each of these headers, directly or indirectly. Few files use them,
// but one include in a central header would make each change to them recompile most of the server.
const maxReach = new Map([
  ['src/catalog/system_tables.def', 1 / 3],
  ['src/duckdb/api.h', 1 / 3],
  ['src/object_store/object_store.h', 1 / 3],
  ['src/raft/api.h', 1 / 2],
  ['src/sql/bind/bind.h', 1 / 3],
  ['src/sql/command/command.h', 1 / 3],
  ['src/sql/exec/exec.h', 1 / 3],
  ['src/storage/writer/locks/locks.h', 1 / 3],
  ['src/topic_log/topic_log.h', 1 / 3],
]);

const upward: string[] = [];
function check(from: string, to: string, relation: string) {
  const a = rankOf(from),
    b = rankOf(to);
  if (a !== undefined && b !== undefined && b > a) upward.push(`${from} ${relation} ${to}`);
}

const sources = files('src');
const includers = new Map<string, string[]>(sources.map((file) => [file, []])); // header -> its direct includers
for (const file of sources) {
  if (rankOf(file) === undefined) upward.push(`${file} is in a directory that no CMakeLists.txt lists`);
  for (const m of readFileSync(file, 'utf8').matchAll(/^#include "([^"]+)"/gm)) {
    if (existsSync(`src/${m[1]}`)) check(file, `src/${m[1]}`, 'includes');
    if (existsSync(`src/${m[1]}`) && existsSync(join(dirname(file), m[1])))
      upward.push(`${file} includes ${m[1]}, which a header below its own directory hides`);
    (includers.get(join(dirname(file), m[1])) ?? includers.get(`src/${m[1]}`))?.push(file);
  }
}

const directories = sources.filter((file) => !file.endsWith('.def')).map((file) => dirname(file));
for (const dir of new Set(directories)) {
  const count = directories.filter((other) => other === dir).length;
  if (count > MAX_DIRECTORY_FILES)
    upward.push(
      `${dir} has ${count} C files and headers, but the limit is ${MAX_DIRECTORY_FILES}; split it by subject`,
    );
}

const countCFiles = (paths: Iterable<string>) => [...paths].filter((path) => path.endsWith('.c')).length;
for (const [header, share] of maxReach) {
  if (!includers.has(header)) throw new Error(`maxReach lists ${header}, which does not exist`);
  // The iterator of a Set also visits the elements that the loop adds.
  const reached = new Set([header]);
  for (const file of reached) for (const includer of includers.get(file)!) reached.add(includer);

  const count = countCFiles(reached);
  const limit = Math.floor(countCFiles(sources) * share);
  if (count > limit)
    upward.push(`${header} reaches ${count} C files, but the limit is ${limit}; include it in fewer headers`);
}

// Determine which file defines each symbol, and which files reference it.
const found = execFileSync('find', [join(build, 'src'), '-name', '*.c.o', '-printf', '%T@ %p\n'], { encoding: 'utf8' });
// Keep the newest object file for each source, because a source that moved to another library leaves a stale one.
const objects = new Map<string, string>();
for (const line of found
  .trim()
  .split('\n')
  .sort((a, b) => parseFloat(a) - parseFloat(b))) {
  const object = line.slice(line.indexOf(' ') + 1);
  objects.set(object.replace(/CMakeFiles\/[^/]+\.dir\//, ''), object);
}
const owner = new Map<string, string>();
const data = new Set<string>(); // data symbols; referencing one is not a call
const needs = new Map<string, Set<string>>();
const nm = execFileSync('nm', ['-A', '--extern-only', ...objects.values()], {
  encoding: 'utf8',
  maxBuffer: 1 << 28,
  stdio: ['ignore', 'pipe', 'ignore'],
});
for (const line of nm.split('\n')) {
  const m = line.match(/src\/(.*?)\/?CMakeFiles\/[^/]+\.dir\/(.+\.c)\.o:\s*[0-9a-f]*\s+(\w) (\w+)$/);
  if (!m) continue;
  const file = join('src', m[1], m[2]);
  if (!existsSync(file)) continue; // stale object file of a source that has moved
  // With two definitions, the callee would depend on the order in which the files were compiled.
  if (m[3] === 'T' && m[4] !== 'main' && owner.has(m[4]))
    upward.push(`${file} and ${owner.get(m[4])} both define ${m[4]}`);
  if (m[3] === 'U') needs.set(file, (needs.get(file) ?? new Set()).add(m[4]));
  else owner.set(m[4], file);
  if (/[BDR]/.test(m[3])) data.add(m[4]);
}
const calls = new Map<string, Map<string, string>>(); // caller file -> callee file -> one of the called functions
for (const [file, names] of needs) {
  const to = new Map<string, string>();
  for (const name of names) {
    const other = owner.get(name);
    if (other && other !== file && !to.has(other) && !data.has(name)) to.set(other, name);
    if (other) check(file, other, `calls ${name} of`);
    if (restricted.has(name) && dirname(file) !== restricted.get(name))
      upward.push(`${file} calls ${name}, which only ${restricted.get(name)}/ may call`);
  }
  calls.set(file, to);
}

// Finds cycles as strongly connected components; see Tarjan, "Depth-first search and linear graph algorithms" (1972).
const cycles: string[][] = [];
const index = new Map<string, number>(),
  low = new Map<string, number>();
const stack: string[] = [];
function visit(file: string) {
  index.set(file, index.size);
  low.set(file, index.get(file)!);
  stack.push(file);
  for (const to of calls.get(file)?.keys() ?? []) {
    if (!index.has(to)) visit(to);
    if (stack.includes(to)) low.set(file, Math.min(low.get(file)!, low.get(to)!));
  }
  if (low.get(file) !== index.get(file)) return;
  const cycle = stack.splice(stack.indexOf(file));
  if (cycle.length > MAX_CYCLE) cycles.push(cycle.sort());
}
for (const file of calls.keys()) if (!index.has(file)) visit(file);

function print(lines: string[]) {
  for (const line of lines.slice(0, shown)) console.log(line);
  if (lines.length > shown) console.log(`... and ${lines.length - shown} more; see them with --all`);
}
const fine = upward.length <= allowedViolations && cycles.length <= allowedCycles;
if (!fine || args.includes('--all')) {
  print(upward.sort());
  print(cycles.map((c) => `cycle of ${c.length} files: ${c.join(' ')}`));
}
console.log(
  `${sources.length} files, ${upward.length} layer violations, ${cycles.length} cycles of more than ` +
    `${MAX_CYCLE} files`,
);
process.exit(fine ? 0 : 1);
