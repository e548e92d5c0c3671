// Configures the documentation site. Its source directory is the repository's root, so that relative links to files
// such as SECURITY.md work both here and in a source browser.
import { execFileSync } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { defineConfig } from 'vitepress';
import { linksOf, slugify } from '../../scripts/docs/markdown.js';
import { root, sidebar, unlistedPages } from './sidebar.js';

const pages = execFileSync('git', ['ls-files', '--cached', '--others', '--exclude-standard', '*.md'], { cwd: root })
  .toString()
  .trimEnd()
  .split('\n');
const entries = sidebar.flatMap(({ items }) => items);

const unlisted = unlistedPages(pages);
if (unlisted.length > 0) {
  throw new Error(`add these pages to docs/.vitepress/sidebar.ts: ${unlisted.join(', ')}`);
}

/** The files other than pages and images that the pages link to. The site serves them unchanged. */
const attachments = pages.flatMap((page) =>
  linksOf(readFileSync(join(root, page), 'utf8'))
    .filter(({ path }) => path !== '' && !/\.(md|png|svg)$/.test(path))
    .map(({ path }) => join(dirname(page), path)),
);

// Wraps long lines of code, and keeps tables within the width of a phone.
const style = `
  .vp-doc div[class*='language-'] pre code { width: auto; white-space: pre-wrap; overflow-wrap: anywhere; }
  @media (max-width: 640px) {
    .vp-doc table :is(th, td) { padding: 6px; }
    .vp-doc td code { overflow-wrap: anywhere; }
  }`;

export default defineConfig({
  title: 'KalamDB',
  description: 'A SQL database for chat applications and AI assistants',
  srcDir: '..',
  srcExclude: ['build/**', 'data/**'],
  outDir: '../build/docs',
  cacheDir: '../build/deps/docs/cache',
  head: [['style', {}, style]],
  rewrites: { 'README.md': 'index.md' },
  markdown: {
    anchor: { slugify },
    languageAlias: { http: 'js', websocket: 'js', pgsql: 'sql' },
    // Vue removes a line break between two elements, such as bold text and a link.
    config(md) {
      md.renderer.rules.softbreak = () => ' ';
    },
  },
  vite: {
    resolve: { alias: [{ find: /^vue(\/.*)?$/, replacement: join(root, 'docs/node_modules/vue$1') }] },
    // Bundles Vue's own version. Otherwise, Vite finds the one in the tests' packages, and imports it as an ES module.
    ssr: { noExternal: ['entities'] },
  },
  themeConfig: {
    sidebar,
    nav: [
      { text: 'Tutorial', link: '/docs/start/tutorial' },
      { text: 'SQL', link: '/docs/reference/sql/README' },
      { text: 'SDK', link: '/docs/reference/sdk' },
      { text: 'Operating', link: '/docs/operating/README' },
    ],
    outline: [2, 3],
    search: {
      provider: 'local',
      // Internals and source notes are not indexed, because they would rank above the guides for the same terms.
      options: {
        _render: (text, env, md) => (/^docs\/(?!internals\/)/.test(env.relativePath) ? md.render(text, env) : ''),
      },
    },
  },
  buildEnd({ outDir }) {
    for (const file of attachments) cpSync(join(root, file), join(outDir, file), { recursive: true });
    const summary = readFileSync(join(root, 'docs/llms.txt'), 'utf8');
    const index = entries.map(({ text, link }) => `- [${text}](${link}.html)`).join('\n');
    writeFileSync(join(outDir, 'llms.txt'), `${summary}\n## All pages\n\n${index}\n`);
  },
});
