// Extracts headings, links and code blocks from Markdown, for the documentation site, its checks and its tests.
import { readFileSync } from 'node:fs';

const FENCED = /^ *```(\S*)\n([^]*?)^ *```/gm;

/** Replaces each code block and HTML comment with blank lines, which keeps the line numbers. */
const proseOf = (markdown: string) =>
  markdown.replace(FENCED, (block) => block.replace(/.+/g, '')).replace(/<!--[^]*?-->/g, (c) => c.replace(/.+/g, ''));

/** Returns the anchor of a heading, as GitHub derives it. */
export const slugify = (heading: string): string =>
  heading
    .trim()
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-');

/** Returns the anchors of all headings. */
export const anchorsOf = (markdown: string): string[] =>
  [...proseOf(markdown).matchAll(/^#+ (.*)/gm)].map(([, heading]) => slugify(heading!.replace(/\]\([^)]*\)/g, '')));

/** Returns the relative links. `path` is empty for a link within the page, and `line` starts at 1. */
export function linksOf(markdown: string): { path: string; anchor?: string; line: number }[] {
  return proseOf(markdown)
    .split('\n')
    .flatMap((text, i) =>
      [...text.replace(/`[^`]*`/g, '').matchAll(/\]\((?!\w+:)([^)# ]*)(?:#([^)]+))?\)/g)].map(([, path, anchor]) => ({
        path: path!,
        anchor,
        line: i + 1,
      })),
    );
}

/**
 * Returns the files that a page tells the reader to create, by name. The first line of such a code block is a comment
 * with the file's name. A block whose comment ends in ", continued" is appended to the file.
 */
export function filesOf(markdown: string): Record<string, string> {
  const files: Record<string, string> = {};
  for (const [, , text] of markdown.matchAll(FENCED)) {
    const name = /^(?:#|\/\/|--|\/\*|<!--) ([\w./]+\.\w+)(?:, continued| \*\/| -->)?\n/.exec(text!)?.[1];
    if (name) files[name] = (files[name] ?? '') + text;
  }
  return files;
}

/** Returns the SDK's reference pages as one document, in the order in which their examples run. */
export function sdkManual(): string {
  return ['sdk', 'sdk-live', 'sdk-queries', 'sdk-frameworks', 'sdk-agents', 'sdk-workers']
    .map((name) => readFileSync(new URL(`../../docs/reference/${name}.md`, import.meta.url), 'utf8'))
    .join('\n');
}
