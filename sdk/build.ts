// `make sdk`: builds the packages. Each gets a directory in build/sdk/, and an archive for `npm install`.
//
//     tsx sdk/build.ts [DIRECTORY]
//
// The package.json of each source directory lists the entry points, and its `exports` are rewritten to the compiled
// files. Modules are neither bundled nor minified, so that entry points share their modules and stack traces stay
// readable; the application's bundler minifies them. The ES modules and their type declarations go to esm/. CommonJS
// programs load the same files through Node's require(esm).
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build as compile } from 'esbuild';
import { sdkManual } from '../scripts/docs/markdown.js';

const root = resolve(fileURLToPath(import.meta.url), '../..');
/** Second names of packages. Each is built as an additional package that re-exports the first. */
const secondNames: Record<string, string> = { '@kalamdb/client': 'kalam-link' };

interface Manifest {
  name: string;
  version: string;
  exports: Record<string, string>;
  bin?: Record<string, string>;
  peerDependencies?: Record<string, string>;
  peerDependenciesMeta?: Record<string, { optional: boolean }>;
  browser?: Record<string, string | false>;
  [more: string]: unknown;
}

export interface Package {
  /** The name of the package's source directory in sdk/. */
  dir: string;
  name: string;
  /** The directory that the package was built in. */
  path: string;
  /** The import paths of the entry points, such as `@kalamdb/client/offline`. */
  entries: string[];
  /** The peer dependencies, with their version ranges. */
  peers: Record<string, string>;
}

const sources = () =>
  readdirSync(join(root, 'sdk')).filter((dir) => existsSync(join(root, 'sdk', dir, 'package.json')));
const readManifest = (dir: string) =>
  JSON.parse(readFileSync(join(root, 'sdk', dir, 'package.json'), 'utf8')) as Manifest;
const writeJson = (path: string, value: object) => writeFileSync(path, `${JSON.stringify(value, null, 2)}\n`);

const mapValues = <T, U>(object: Record<string, T>, change: (value: T) => U): Record<string, U> =>
  Object.fromEntries(Object.entries(object).map(([key, value]) => [key, change(value)]));

/** Returns the published path of a source file, such as `./esm/index.js` for `./src/index.ts`. */
const compiled = (source: string, ending = 'js') => source.replace(/^\.\/src\/(.*)\.\w+$/, `./esm/$1.${ending}`);

function publish({ exports, bin, browser, ...rest }: Manifest): object {
  const entries = mapValues(exports, (source) => ({ types: compiled(source, 'd.ts'), default: compiled(source) }));
  const main = exports['.']!;
  const ownPeers = Object.keys(rest.peerDependencies ?? {}).filter((name) => name.startsWith('@kalamdb/'));
  const optional = Object.fromEntries(ownPeers.map((name) => [name, { optional: true }]));
  return {
    ...rest,
    private: true, // prevents `npm publish`, because these names on the public registry belong to another project
    // npm would install a missing required peer from that registry.
    ...(ownPeers.length > 0 && { peerDependenciesMeta: { ...rest.peerDependenciesMeta, ...optional } }),
    main: compiled(main),
    types: compiled(main, 'd.ts'), // fallback for tools that do not support the `exports` field of package.json
    exports: { ...entries, './package.json': './package.json' },
    ...(bin && { bin: mapValues(bin, (source) => compiled(source)) }),
    ...(browser && {
      browser: Object.fromEntries(
        Object.entries(browser).map(([source, instead]) => [compiled(source), instead && compiled(instead)]),
      ),
    }),
  };
}

async function compileModules(dir: string, to: string): Promise<void> {
  const source = join(root, 'sdk', dir, 'src');
  const files = readdirSync(source, { recursive: true, encoding: 'utf8' }).filter((file) => /\.tsx?$/.test(file));
  await compile({
    entryPoints: files.map((file) => join(source, file)),
    outbase: source,
    outdir: to,
    format: 'esm',
    target: 'es2022',
    platform: 'neutral', // leaves process.env.NODE_ENV to the application's bundler
    jsx: 'automatic',
    logLevel: 'warning',
    supported: { 'top-level-await': false }, // require() cannot load a module that has it
  });
}

/**
 * Writes modules that re-export a package's entry points, so that its types and classes are identical under both names.
 */
function writeReexports({ name, exports }: Manifest, to: string): void {
  mkdirSync(to, { recursive: true });
  for (const [entry, source] of Object.entries(exports)) {
    const module = `export * from '${name}${entry.slice(1)}';\n`;
    const file = join(to, source.replace('./src/', '').replace('.ts', ''));
    writeFileSync(`${file}.js`, module);
    writeFileSync(`${file}.d.ts`, module);
  }
}

/** Returns a package's reference. Relative links are removed, because their targets are not included. */
function readmeOf(dir: string): string {
  const page = dir === 'ai' ? readFileSync(join(root, 'docs/reference/sdk-ai.md'), 'utf8') : sdkManual();
  return page.replace(/\[([^\]]+)\]\((?!https?:|#)[^)]+\)/g, '$1');
}

/** Runs tsc to write the type declarations of all packages to `to`, with one subdirectory per package. */
function declare(dirs: string[], to: string): void {
  const config = {
    extends: join(root, 'tsconfig.json'),
    compilerOptions: {
      noEmit: false,
      noCheck: true, // `make check` checks the types
      incremental: false,
      declaration: true,
      emitDeclarationOnly: true,
      stripInternal: true,
      rootDir: join(root, 'sdk'),
      outDir: to,
      tsBuildInfoFile: null,
      typeRoots: [join(root, 'node_modules/@types')],
    },
    include: dirs.map((dir) => join(root, 'sdk', dir, 'src')),
    exclude: [], // The repository's type check omits the files whose libraries it does not install.
  };
  mkdirSync(to, { recursive: true });
  writeJson(join(to, 'tsconfig.json'), config);
  execFileSync(join(root, 'node_modules/.bin/tsc'), ['-p', join(to, 'tsconfig.json')], { stdio: ['ignore', 2, 2] });
}

/**
 * Builds the packages whose sources are in `dirs`, in the directory `out`. With `types: false` it skips the
 * declarations, and takes less than a second.
 */
export async function buildPackages(out: string, { types = true, dirs = sources() } = {}): Promise<Package[]> {
  const declarations = join(out, '.types');
  rmSync(out, { recursive: true, force: true });
  if (types) {
    declare(dirs, declarations);
  }
  const packages: Package[] = [];
  for (const dir of dirs) {
    const manifest = readManifest(dir);
    for (const name of [manifest.name, secondNames[manifest.name]].filter((n) => n !== undefined)) {
      const path = join(out, name.replace('@kalamdb/', ''));
      const modules = join(path, 'esm');
      if (name === manifest.name) {
        await compileModules(dir, modules);
        if (types) {
          cpSync(join(declarations, dir, 'src'), modules, { recursive: true });
        }
      } else {
        writeReexports(manifest, modules);
      }
      const other = { browser: undefined, peerDependencies: { [manifest.name]: manifest.version } };
      writeJson(join(path, 'package.json'), publish({ ...manifest, ...(name !== manifest.name && other), name }));
      cpSync(join(root, 'LICENSE'), join(path, 'LICENSE'));
      for (const file of readdirSync(join(root, 'sdk', dir)).filter((one) => one.endsWith('.sql'))) {
        cpSync(join(root, 'sdk', dir, file), join(path, file));
      }
      writeFileSync(join(path, 'README.md'), readmeOf(dir));
      const entries = Object.keys(manifest.exports).map((entry) => name + entry.slice(1));
      packages.push({ dir, name, path, entries, peers: manifest.peerDependencies ?? {} });
    }
  }
  rmSync(declarations, { recursive: true, force: true });
  return packages;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const out = resolve(process.argv[2] ?? join(root, 'build/sdk'));
  for (const { name, path } of await buildPackages(out)) {
    // npm would install a directory as a symbolic link, from which the peer dependencies cannot be resolved, so each
    // package is packed. Every build of the server does this, and tar is much faster than `npm pack`.
    const reproducible = ['--sort=name', '--mtime=@499162500', '--owner=0', '--group=0', '--mode=u=rwX,go=rX'];
    execFileSync('tar', ['-czf', `${path}.tgz`, ...reproducible, '--transform=s/^./package/', '-C', path, '.']);
    console.log(`${name.padEnd(20)} ${path}.tgz`);
  }
}
