// Builds the files that the repository's own package.json exports. npm runs this script when an application installs the
// repository's Git URL. It makes no archives, because that needs GNU tar.
import { resolve } from 'node:path';
import { buildPackages } from './build.js';

await buildPackages(resolve('build/npm'), { dirs: ['client'] });
