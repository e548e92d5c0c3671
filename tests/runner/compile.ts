// Compiles TypeScript programs once, so that plain `node` can run them without a loader.
import { readFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build, type Plugin } from 'esbuild';

// Replaces `import.meta` paths with those of the source file instead of the bundle, because programs find their data
// files relative to their source.
const sourceLocations: Plugin = {
  name: 'source-locations',
  setup(bundler) {
    bundler.onLoad({ filter: /\.tsx?$/ }, async ({ path }) => {
      const meta = { url: pathToFileURL(path).href, dirname: dirname(path), filename: path };
      const contents = (await readFile(path, 'utf8')).replace(
        /\bimport\.meta\.(url|dirname|filename)\b/g,
        (_, key: keyof typeof meta) => JSON.stringify(meta[key]),
      );
      return { contents, loader: path.endsWith('x') ? 'tsx' : 'ts' };
    });
  },
};

/** Returns the path of the bundle that compile() writes for `source`, which is relative to the repository. */
export function bundlePath(directory: string, source: string): string {
  return join(directory, source.replace(/\.tsx?$/, '.mjs'));
}

/** Writes one bundle for each source below `directory`. The bundles import npm packages from ./node_modules. */
export async function compile(directory: string, sources: string[]): Promise<void> {
  await build({
    entryPoints: sources,
    outdir: directory,
    outbase: '.',
    outExtension: { '.js': '.mjs' },
    bundle: true,
    packages: 'external',
    tsconfig: 'tsconfig.json', // maps the SDK's package names to their source
    platform: 'node',
    format: 'esm',
    target: 'node22',
    sourcemap: true,
    sourcesContent: false,
    logLevel: 'error',
    plugins: [sourceLocations],
  });
}
