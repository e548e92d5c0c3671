// Checks the prose of the repository: comments, error messages, documents and new commit messages.
//
//     tsx scripts/prose/main.ts [PATH...]    lists the violations under the paths, or checks everything
//     tsx scripts/prose/main.ts --record     lowers the counts in allowed.json to the current ones
//
// allowed.json holds the number of violations that each directory still has. The check fails if a directory has more,
// and also if it has fewer, so that a count never leaves room for new violations.
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { checkFile } from './rules.js';

const ALLOWED = 'scripts/prose/allowed.json';
const EXEMPT = 'scripts/prose/exempt.txt';
const MAX_LINES_WITHOUT_BODY = 20;

const git = (...args: string[]) => execFileSync('git', args, { encoding: 'utf8', stdio: 'pipe' });
const linesOf = (text: string) => text.split('\n').filter(Boolean);

/** Returns one line for each violation in the files under `paths`, grouped by directory. */
function checkFiles(paths: string[]): Map<string, string[]> {
  const exempt = new Set(linesOf(readFileSync(EXEMPT, 'utf8')).filter((line) => !line.startsWith('#')));
  const byDirectory = new Map<string, string[]>();
  for (const file of linesOf(git('ls-files', '--cached', '--others', '--exclude-standard', '--', ...paths))) {
    if (!existsSync(file)) continue;
    const source = readFileSync(file, 'utf8');
    const lines = checkFile(file, source, exempt).map(
      ({ at, problem }) => `${file}:${source.slice(0, at).split('\n').length}: ${problem}`,
    );
    if (lines.length > 0) byDirectory.set(dirname(file), [...(byDirectory.get(dirname(file)) ?? []), ...lines]);
  }
  return byDirectory;
}

/** Returns the violations in the commits that the upstream branch does not have, or in HEAD if there is no upstream. */
function checkCommits(): string[] {
  const hasUpstream = git('for-each-ref', 'refs/remotes/origin/main') !== '';
  const isShallow = git('rev-parse', '--is-shallow-repository').trim() === 'true';
  if (isShallow) return []; // The oldest commit of a shallow clone appears to add every file.
  return linesOf(git('rev-list', '--no-merges', ...(hasUpstream ? ['origin/main..HEAD'] : ['-1', 'HEAD']))).flatMap(
    (commit) => {
      const [body, stat] = git('show', '--numstat', '--format=%b%x00', commit).split('\0');
      const changed = [...stat!.matchAll(/^(\d+)\t(\d+)/gm)].reduce((sum, m) => sum + Number(m[1]) + Number(m[2]), 0);
      if (changed <= MAX_LINES_WITHOUT_BODY || body!.trim() !== '') return [];
      return [`commit ${commit.slice(0, 8)} changes more than ${MAX_LINES_WITHOUT_BODY} lines, and needs a body`];
    },
  );
}

/** Compares the violations of each directory with allowed.json, and returns the problems. */
function checkAll(allowed: Record<string, number>): string[] {
  const found = checkFiles([]);
  const problems = checkCommits();
  for (const directory of new Set([...found.keys(), ...Object.keys(allowed)])) {
    const lines = found.get(directory) ?? [];
    const limit = allowed[directory] ?? 0;
    if (lines.length > limit) {
      problems.push(`${directory} has ${lines.length} violations, and may have ${limit}:`, ...lines);
    } else if (lines.length < limit) {
      problems.push(`${directory} has fewer violations than ${ALLOWED} allows: run scripts/prose/main.ts --record`);
    }
  }
  return problems;
}

const args = process.argv.slice(2);
const allowed = JSON.parse(readFileSync(ALLOWED, 'utf8')) as Record<string, number>;
if (args[0] === '--record') {
  const counts = [...checkFiles([])].map(
    ([name, lines]) => [name, Math.min(lines.length, allowed[name] ?? 0)] as const,
  );
  writeFileSync(ALLOWED, `${JSON.stringify(Object.fromEntries(counts.filter(([, n]) => n > 0)), null, 2)}\n`);
} else {
  const problems = args.length > 0 ? [...checkFiles(args).values()].flat() : checkAll(allowed);
  const remaining = Object.values(allowed).reduce((sum, n) => sum + n, 0);
  console.log(problems.join('\n') || `${args.length > 0 ? 0 : remaining} known violations, no new ones`);
  process.exitCode = problems.length > 0 ? 1 : 0;
}
