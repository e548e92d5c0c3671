// Runs the static checks of `make check`. Each part prints one line, and a part that fails also prints the locations
// and how to fix them. The last line is "N passed, N failed".
//
//     tsx scripts/check.ts [PART...]
//
// The parts run concurrently. build/release must be up to date, because the call graph and the compiler options come
// from it.
import { execFileSync, spawn } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { unlistedPages } from '../docs/.vitepress/sidebar.js';
import { anchorsOf, linksOf } from './docs/markdown.js';

// The number of upward dependencies and cycles that are allowed between the directories of src/.
const ALLOWED_LAYER_FAULTS = '0,0';
const COLUMNS = 120;
const SHOWN = 40;

const git = (...args: string[]) =>
  execFileSync('git', args, { encoding: 'utf8', stdio: 'pipe' }).split('\n').filter(Boolean);
const tracked = git('ls-files', '--cached', '--others', '--exclude-standard').filter((f) => existsSync(f));
const matching = (pattern: RegExp) => tracked.filter((f) => pattern.test(f));
const read = (file: string) => readFileSync(file, 'utf8');

interface Result {
  summary: string; // printed if there are no faults
  faults: string[];
  skipped?: boolean;
}

// A line of a matching file violates the rule if it matches `pattern` and does not match `unless`.
interface Rule {
  files: RegExp;
  pattern: RegExp;
  unless?: RegExp;
  advice: string;
}
const source = /^src\/.*\.[ch]$/;
// Maps each third-party header to the only directory that may include it.
const headers = {
  'rocksdb/c.h': 'kv',
  'duckdb.h': 'duckdb',
  'pg_query.h': 'sql',
  'llhttp.h': 'http',
  'curl/curl.h': 'http/curl',
  'histedit.h': 'cli',
  'libstemmer.h': 'text',
  'utf8proc.h': 'text',
  'unicode/ucol.h': 'text',
  'raft.h': 'raft',
  'stringprep.h': 'auth',
  'librdkafka/rdkafka.h': 'modules/connectors',
};

// The layers of the console, lowest first.
const uiLayers = ['app', 'data', 'parts', 'frame', 'pages'];

const banned: Rule[] = [
  {
    files: source,
    pattern: /\b(strcpy|strcat|v?sprintf|gets|strtok|alloca)\(/,
    advice: 'it does not check the size of its buffer; use snprintf or struct kl_buf',
  },
  { files: source, pattern: /\bato(i|l|ll|f)\(/, advice: 'it cannot report invalid input; use strtol' },
  { files: source, pattern: /\b(gmtime|localtime|asctime|ctime|rand)\(/, advice: 'it is not thread-safe' },
  { files: /^src\/(?!crypto\/).*\.[ch]$/, pattern: /\bHMAC\(/, advice: 'use kl_hmac_sha256' },
  { files: /^src\/.*\.[ch]$/, pattern: /\bSHA256\(/, advice: 'use kl_sha256' },
  {
    files: /^src\/(?!base\/format).*\.[ch]$/,
    pattern: /(?<!KL_(WRITES|GATE)\(|\bstored_format [<>=!]+ )\bKL_FORMAT_(\d\w*|NEWEST)/,
    advice: 'use KL_WRITES or KL_GATE, or compare the version of stored data in a variable named stored_format',
  },
  {
    files: source,
    pattern: /kl_format\(\) [<>=!]+ (\d+|KL_FORMAT_\w+)|\d [<>=!]+ kl_format\(\)/,
    advice: 'use KL_WRITES, which stops compiling once every server writes the format',
  },
  {
    files: source,
    pattern: /(KL_WRITES|KL_GATE|kl_format_require)\((\d+|KL_FORMAT_NEWEST)/,
    advice: 'name the release that added the format, as in KL_WRITES(KL_FORMAT_0_4)',
  },
  {
    files: /^tests\/unit\/.*\.c$/,
    pattern: /cmocka_unit_test\w*\(slow_/,
    advice: 'the name of a test that belongs to `make test-long` begins with test_long_',
  },
  ...uiLayers.slice(0, -1).map((layer, i) => ({
    files: new RegExp(`^ui/src/${layer}/`),
    pattern: new RegExp(`from '(\\.\\./)+(${uiLayers.slice(i + 1).join('|')})/`),
    unless: /^import type/,
    advice: `ui/src/${layer}/ may import only from earlier layers: ${uiLayers.join(', ')}`,
  })),
  { files: /^ui\/src\/pages\/\w+\//, pattern: /from '\.\.\/\w/, advice: 'a page must not import from another page' },
  ...Object.entries(headers).map(([name, directory]) => ({
    files: new RegExp(`^src/(?!${directory}/).*\\.[ch]$`),
    pattern: new RegExp(`#include [<"]${name.replace('.', '\\.')}`),
    advice: `only src/${directory}/ may include it`,
  })),
];

function checkRules(rules: Rule[]): Result {
  const faults: string[] = [];
  const files = new Set<string>();
  for (const { files: which, pattern, unless, advice } of rules) {
    for (const file of matching(which)) {
      files.add(file);
      read(file)
        .split('\n')
        .forEach((line, i, lines) => {
          const found = pattern.exec(line.replace(/^\s*(\/?\*|\/\/).*/, ''));
          // The formatter moves a comment from the end of `{` to the next line.
          const context = line.endsWith('{') ? line + lines[i + 1] : line;
          if (found && !unless?.test(context)) faults.push(`${file}:${i + 1}: ${found[0]}: ${advice}`);
        });
    }
  }
  return { summary: `${files.size} files`, faults };
}

function checkLines(): Result {
  const files = matching(/\.([ch]|sh)$/);
  const faults = files.flatMap((file) =>
    read(file)
      .split('\n')
      .map((line) => [...line].length)
      .flatMap((n, i) => (n > COLUMNS ? [`${file}:${i + 1}: ${n} columns`] : [])),
  );
  return { summary: `${files.length} files`, faults };
}

// Reports settings that are parsed but never used.
function checkConfig(): Result {
  const keys = [...read('api/config.def').matchAll(/^KL_CONFIG_\w+\("([^"]+)", ([a-z0-9_]+),/gm)];
  const parses = (f: string) => basename(f).startsWith('config') && basename(f) !== 'config_shared.c';
  const readers = matching(/^src\/.*\.[ch]$/)
    .filter((f) => !parses(f))
    .map(read)
    .join('\n');
  const words = new Set(readers.match(/\w+/g));
  const faults = keys.filter((k) => !words.has(k[2]!)).map((k) => `api/config.def: nothing reads ${k[1]}`);
  return { summary: `${keys.length} keys, all read`, faults };
}

// Reports parts of a release whose version differs from the server's. On GitHub, that includes the tag being built.
function checkVersion(): Result {
  const version = /^project\(kalamdb VERSION (\S+)/m.exec(read('CMakeLists.txt'))![1]!;
  const duckdb = /bindings-linux-x64": "([\d.]+)/.exec(read('scripts/duckdb/package.json'))![1]!;
  const manifests = matching(/^sdk\/\w+\/package\.json$/);
  const dependents = manifests.filter((file) => file !== 'sdk/client/package.json');
  const places: [files: string[], pattern: RegExp, expected: string][] = [
    [manifests, /"version": "(.*)"/, version],
    [dependents, /"@kalamdb\/client": "\^(.*)"/, version],
    [['sdk/python/pyproject.toml'], /^version = "(.*)"/m, version],
    [['deploy/helm/kalamdb/Chart.yaml'], /^version: (.*)/m, version],
    [['deploy/helm/kalamdb/Chart.yaml'], /^appVersion: (.*)/m, version],
    [['CHANGELOG.md'], /^## (\d\S*)/m, version],
    [['scripts/duckdb/source.txt'], /^duckdb==(\S+)/m, duckdb], // the header and licenses must be the library's
  ];
  const faults = places.flatMap(([files, pattern, expected]) =>
    files.flatMap((file) => {
      const found = pattern.exec(read(file))?.[1];
      return found === expected ? [] : [`${file}: expected version ${expected}, but found ${found ?? 'none'}`];
    }),
  );
  const { GITHUB_REF_TYPE: type, GITHUB_REF_NAME: tag } = process.env;
  if (type === 'tag' && tag !== `v${version}`) faults.push(`the tag is ${tag}, but the version is ${version}`);
  if (type === 'tag' && !read('tests/fixtures/released.sha256').includes(` ${version}/`)) {
    faults.push(`tests/fixtures/released.sha256 lists no fixture of version ${version}`);
  }
  return { summary: version, faults };
}

// Reports broken links and anchors in documents, and paths in code spans that are not the suffix of an existing path.
function checkPaths(): Result {
  const there = new Set<string>();
  for (const file of tracked) {
    const parts = file.split('/');
    for (let end = parts.length; end > 0; end--) {
      for (let from = 0; from < end; from++) there.add(parts.slice(from, end).join('/'));
    }
  }
  Object.keys(headers).forEach((name) => there.add(name));
  const exists = (path: string) => {
    const pattern = new RegExp(`^${path.replaceAll('.', '\\.').replace(/\*|<\w+>/g, '[^/]*')}$`);
    return there.has(path) || (/[*<]/.test(path) && [...there].some((f) => pattern.test(f)));
  };
  const faults: string[] = [];
  let count = 0;
  for (const file of matching(/\.md$/)) {
    for (const { path, anchor, line } of linksOf(read(file))) {
      const target = path === '' ? file : join(dirname(file), path);
      count++;
      if (!existsSync(target)) {
        faults.push(`${file}:${line}: ${target} does not exist`);
      } else if (anchor && !anchorsOf(read(target)).includes(anchor)) {
        faults.push(`${file}:${line}: ${target} has no heading #${anchor}`);
      }
    }
    // Do not check the file paths in the tutorial, because they refer to the reader's own project.
    if (file === 'docs/start/from-scratch.md') continue;
    read(file)
      .split('\n')
      .forEach((line, i) => {
        const named = [...line.matchAll(/`([\w.*<>/-]+)`/g)]
          .map((m) => m[1]!)
          .filter((path) =>
            /^(src|tests|docs|scripts|bench|api|cmake)\/|^[\w*<>/-]+\.(c|h|def|ts|sh|md|slt)$/.test(path),
          );
        for (const path of named.map((p) => p.replace(/\/$/, ''))) {
          count++;
          if (!exists(path)) faults.push(`${file}:${i + 1}: ${path} does not exist`);
        }
      });
  }
  return { summary: `${count} paths in documents`, faults };
}

// Reports what would break `make docs`, apart from links, without the cost of building the site. VitePress compiles
// each page as a Vue template, so a placeholder in angle brackets is an element, and double braces are an expression.
function checkSite(): Result {
  const pages = matching(/\.md$/);
  const faults = unlistedPages(pages).map((page) => `${page}: add this page to docs/.vitepress/sidebar.ts`);
  for (const page of pages) {
    const text = read(page).replace(/^ *(`{3,})[^]*?^ *\1|<!--[^]*?-->|\n\n(?: {4}.*\n)+/gm, '');
    if (/\{\{[^]*\}\}/.test(text)) faults.push(`${page}: double braces are allowed only in code blocks`);

    const prose = text.replace(/(`+)[^]*?\1|\\</g, '');
    for (const [tag, name] of prose.matchAll(/<(?!(?:br|hr|img)\b)([a-z][\w-]*)(?: [^<>]*)?>/gi)) {
      if (!prose.includes(`</${name}>`)) faults.push(`${page}: ${tag} has no end tag; put it in a code span`);
    }
  }
  return { summary: `${pages.length} pages`, faults };
}

// Runs a program. If it fails, each line of its output is a fault.
async function run(summary: string, command: string, ...args: string[]): Promise<Result> {
  const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'pipe'] });
  let out = '';
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', (text) => (out += text));
  const status = await new Promise<number | null>((done, fail) => child.on('error', fail).on('close', done));
  const lines = out.split('\n').filter(Boolean);
  const faults = status === 0 ? [] : [...lines, `${command} exited with status ${status}`];
  return { summary: summary || (lines.at(-1) ?? ''), faults };
}

// The versions in Debian 12. Other versions format some code differently, and have other warnings.
const toolVersions = { 'clang-format': '14', shellcheck: '0.9' };

const installedVersion = (tool: string) =>
  /version:? ([\d.]+)/.exec(execFileSync(tool, ['--version'], { encoding: 'utf8' }))?.[1];
const hasVersion = (tool: keyof typeof toolVersions) => installedVersion(tool)?.startsWith(`${toolVersions[tool]}.`);

// Runs a check only if the installed tool has the version that the sources conform to.
async function withTool(tool: keyof typeof toolVersions, check: () => Promise<Result>): Promise<Result> {
  if (hasVersion(tool)) return await check();
  const version = installedVersion(tool);
  return { summary: `needs ${tool} ${toolVersions[tool]}, but ${version} is installed`, faults: [], skipped: true };
}

async function checkFormat(): Promise<Result> {
  const { summary, faults } = await run('clang-format', 'scripts/fmt.sh', '--check');
  return { summary, faults: [...new Set(faults.flatMap((line) => /^([^:]+:\d+):/.exec(line)?.[1] ?? []))] };
}

const python = (summary: string, ...args: string[]) =>
  run(summary, 'build/deps/clients/python-sdk/bin/python', '-m', ...args);
const pythonFiles = matching(/\.py$/);
const pythonSources = ['sdk/python/kalamdb', 'examples/assistant-python/backend', 'bench/features/python.py'];

// The shell scripts to check. The other scripts in bench/ are left out, because bench/run.sh sources them.
const scripts = matching(/\.sh$|^\.ci\/run$/).filter((f) => !/^bench\/(?!run)/.test(f));
const parts: Record<string, () => Result | Promise<Result>> = {
  format: () => withTool('clang-format', checkFormat),
  lines: checkLines,
  calls: () => checkRules(banned),
  flow: () => run('', 'node_modules/.bin/tsx', 'scripts/conditionals.ts'),
  timing: () => run('', 'node_modules/.bin/tsx', 'scripts/timing.ts'),
  config: checkConfig,
  paths: checkPaths,
  site: checkSite,
  version: checkVersion,
  layers: () => run('', 'node_modules/.bin/tsx', 'scripts/layers.ts', '--allow', ALLOWED_LAYER_FAULTS),
  biome: () => run('', 'node_modules/.bin/biome', 'check', '--error-on-warnings', '--colors=off'),
  types: () => run('tsc', 'node_modules/.bin/tsc', '--noEmit'),
  hooks: () => run('tsc', 'node_modules/.bin/tsc', '-p', 'sdk/react/tsconfig.users.json'),
  ui: () => run('tsc', 'node_modules/.bin/tsc', '--noEmit', '-p', 'ui'),
  current: () => run('generated files', 'node_modules/.bin/tsx', 'scripts/generate.ts', '--check'),
  prose: () => run('', 'node_modules/.bin/tsx', 'scripts/prose/main.ts'),
  shell: () =>
    withTool('shellcheck', () =>
      run(`${scripts.length} scripts`, 'shellcheck', '-x', '-P', 'bench', '-S', 'warning', '-f', 'gcc', ...scripts),
    ),
  ruff: () => python(`${pythonFiles.length} files`, 'ruff', 'check', '--output-format=concise', ...pythonFiles),
  pyfmt: () => python('', 'ruff', 'format', '--check', '--output-format=concise', ...pythonFiles),
  mypy: () => python('', 'mypy', '--config-file=sdk/python/pyproject.toml', ...pythonSources),
  tidy: () => run('', 'node_modules/.bin/tsx', 'scripts/tidy.ts', ...matching(/\.cc?$/)),
};
const advice: Record<string, string> = {
  format: '`make fmt` formats them',
  biome: '`make fmt` formats them, and applies the safe fixes',
  layers: 'a directory may use only those that precede it in src/CMakeLists.txt',
  lines: `a line has at most ${COLUMNS} columns`,
  timing: 'see "Write a test" in tests/README.md',
  prose: 'see the writing rules in CONTRIBUTING.md',
  pyfmt: '`make fmt` formats them',
  ui: '`make setup` installs its packages',
  version: 'see docs/internals/release.md',
};

const chosen = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts);
let passed = 0;
let failed = 0;
const running = chosen.map((name) => [name, Promise.resolve().then(parts[name])] as const);
for (const [name, result] of running) {
  const { summary, faults, skipped } = await result;
  if (skipped) {
    console.log(`skip   ${name.padEnd(8)}${summary}`);
    continue;
  }
  const bad = faults.length > 0;
  console.log(`${bad ? 'FAILED' : 'ok    '} ${name.padEnd(8)}${bad ? (advice[name] ?? '') : summary}`);
  for (const fault of faults.slice(0, SHOWN)) console.log(`       ${fault}`);
  if (faults.length > SHOWN) console.log(`       and ${faults.length - SHOWN} more`);
  passed += Number(!bad);
  failed += Number(bad);
}
console.log(`${passed} passed, ${failed} failed`);
process.exit(failed > 0 ? 1 : 0);
