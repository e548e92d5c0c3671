// The rules for comments, messages, identifiers and documents. CONTRIBUTING.md explains the style that they enforce.
import { endOf, findFunctions, lineComments, type Token, tokenizeC, tokenizeTypeScript } from './tokens.js';

export interface Finding {
  /** The offset of the problem in the source file. */
  at: number;
  problem: string;
}

const BANNED_WORDS = new RegExp(
  String.raw`\b(whoever|somebody|nobody|everybody|anybody|anew|mend(s|ed)?|told|beside|doors?|he|his|him|any\s+more|` +
  String.raw`(?<!there\s)(is|are) no(?= (?!longer|more|less)))\b(?![-_/@])`, 'gi');
const BANNED_OPENINGS = /^(What|Who|Of|The same|Likewise)\b|^(true|false|null|undefined|-?\d):/i;
const BANNED_IN_NAMES =
  /_(tell(s|ing)?|told|say(s|ing)?|said|ask(s|ed|er|ing)?|hear(s|d)?|beside|doors?|ways?|price[sd]?|moments?|go_on)_/;
const SQL = /^\W*(SELECT|INSERT|UPDATE|DELETE|CREATE|ALTER|DROP|WITH|BEGIN|VALUES|EXPLAIN|EXECUTE|COPY|RESTORE)\b/;
const REPORTS_ERROR = /fail|refuse|reject|error|(^|_)bad(_|$)/i;
const CAPITALIZED = /^(?!Parquet|Azure|Google|Raft)[A-Z][a-z]*[ :,]/;
const MATCHES_ERROR_TEXT =
  /\b(strstr|strn?cmp)\(\w*err(->|\.)msg, "|\bmessage\.(includes|startsWith|endsWith)\(/g;

const LONG_FUNCTION_LINES = 15;
const MAX_PAGE_LINES = 400;
const MAX_SENTENCE_WORDS = 35;
const MAX_CELL_WORDS = 30;

const blank = (text: string) => text.replace(/[^\n]/g, ' ');
const countWords = (text: string) => text.split(/\s+/).filter((word) => /\w/.test(word)).length;

/** Reports the banned words in `text`, which starts at offset `start`. Code between backticks is exempt. */
export function findBannedWords(text: string, start = 0): Finding[] {
  const prose = text.replace(/`[^`\n]*`/g, blank).replace(/\n\s*(\*|\/\/|#)?/g, (gap) => ' '.repeat(gap.length));
  return [...prose.matchAll(BANNED_WORDS)]
    .filter((match) => !/there\s+$/i.test(prose.slice(Math.max(0, match.index - 20), match.index)))
    .map((match) => ({ at: start + match.index, problem: `"${match[0]}" is not standard technical English` }));
}

function checkComment({ start, text }: Token): Finding[] {
  const opening = BANNED_OPENINGS.exec(text.replace(/^[-/*#\s]+/, ''));
  const findings = findBannedWords(text, start);
  if (opening) findings.push({ at: start, problem: `a comment must not start with "${opening[0]}"` });
  return findings;
}

function checkName(tokens: Token[], i: number): Finding[] {
  const { start, text } = tokens[i]!;
  const words = `_${text.replace(/(?<=[a-z0-9])[A-Z]/g, '_$&').toLowerCase()}_`;
  const word = BANNED_IN_NAMES.exec(words)?.[1];
  return word ? [{ at: start, problem: `the identifier ${text} contains "${word}"` }] : [];
}

/** Returns the message of each call that reports an error, which is the first argument that contains several words. */
export function findErrorMessages(tokens: Token[]): Token[] {
  const messages: Token[] = [];
  const expectsMessage: boolean[] = []; // one entry per open parenthesis
  tokens.forEach((token, i) => {
    if (token.kind === 'symbol' && token.text === '(') {
      const callee = tokens[i - 1]?.text ?? '';
      expectsMessage.push(REPORTS_ERROR.test(callee) && !/hint|^setError$/.test(callee));
    } else if (token.kind === 'symbol' && token.text === ')') {
      expectsMessage.pop();
    } else if (token.kind === 'string' && expectsMessage.at(-1) && token.text.includes(' ')) {
      messages.push(token);
      expectsMessage[expectsMessage.length - 1] = false;
    }
  });
  return messages;
}

/** Reports functions in headers, and long static functions, that have no comment above or after the declaration. */
function checkFunctionComments(path: string, source: string, tokens: Token[]): Finding[] {
  const startsLine = (token: Token) =>
    source.slice(source.lastIndexOf('\n', token.start) + 1, token.start).trim() === '';
  return findFunctions(source, tokens).flatMap(({ name, isStatic, first, last }) => {
    const start = tokens[first]!.start;
    const lines = source.slice(start, tokens[last]!.start).split('\n').length;
    if (!path.endsWith('.h') && !(isStatic && lines > LONG_FUNCTION_LINES)) return [];
    const [above, after] = [tokens[first - 1], tokens[last + 1]];
    if (above?.kind === 'comment' && startsLine(above) && source.slice(endOf(above), start) === '\n') return [];
    if (after?.kind === 'comment' && !startsLine(after)) return [];
    return [{ at: start, problem: `${name}() has no comment` }];
  });
}

/** Applies the rules for C and TypeScript. The rules for errors apply to the product, and not to its tests. */
function checkCode(path: string, source: string, tokens: Token[], exempt: Set<string>): Finding[] {
  const findings = tokens.flatMap((token, i) => {
    if (token.kind === 'comment') return checkComment(token);
    if (exempt.has(token.text) || exempt.has(`${path}: ${token.text}`)) return [];
    if (token.kind === 'name') return checkName(tokens, i);
    const isProse = token.kind !== 'symbol' && token.text.includes(' ') && !SQL.test(token.text);
    return isProse ? findBannedWords(token.text, token.start) : [];
  });
  if (!/^(src|ui\/src|sdk\/\w+\/src)\//.test(path)) return findings;

  for (const { start, text } of findErrorMessages(tokens)) {
    const message = text.replace(/"\s*"/g, '');
    if (CAPITALIZED.test(message.replace(/^['"]/, '')) && !exempt.has(message)) {
      findings.push({ at: start, problem: 'an error message must start in lowercase or with an SQL keyword' });
    }
  }
  for (const match of source.matchAll(MATCHES_ERROR_TEXT)) {
    findings.push({ at: match.index, problem: 'identify an error by its code, not by its text' });
  }
  return findings;
}

/** Applies the rules for Markdown. Pages in docs/ also have length limits. */
function checkMarkdown(path: string, source: string): Finding[] {
  const withoutData = source.replace(/^ *```(sql|json|text|csv)\b[^]*?^ *```/gm, blank);
  const findings = findBannedWords(withoutData.replace(/\]\([^)]*\)/g, blank));
  if (!path.startsWith('docs/')) return findings;

  if (!source.includes('<!-- Generated') && source.trimEnd().split('\n').length > MAX_PAGE_LINES) {
    findings.push({ at: 0, problem: `the page has more than ${MAX_PAGE_LINES} lines` });
  }
  // Blank out code blocks and HTML comments, and mask each inline code span so that it counts as one word.
  const prose = source.replace(/^ *```[^]*?^ *```|<!--[^]*?-->/gm, blank)
    .replace(/`[^`]*`/g, (code) => 'x'.repeat(code.length));
  for (const cell of prose.matchAll(/(?<=^\|.*)(?<=\|)[^|\n]+/gm)) {
    if (countWords(cell[0]) > MAX_CELL_WORDS) {
      findings.push({ at: cell.index, problem: `a table cell has more than ${MAX_CELL_WORDS} words` });
    }
  }
  const paragraphs = prose.replace(/^[|#].*/gm, blank);
  for (const sentence of paragraphs.matchAll(/\S[^]*?(?:[.?!][*")]*(?=\s)|(?=\n\s*\n|\n *(?:[-*]|\d+\.) )|$)/g)) {
    if (countWords(sentence[0]) > MAX_SENTENCE_WORDS) {
      findings.push({ at: sentence.index, problem: `a sentence has more than ${MAX_SENTENCE_WORDS} words` });
    }
  }
  return findings;
}

/**
 * Returns the violations in one file. Files of unknown types have none. `exempt` contains the identifiers and string
 * literals that must not change, each either alone or as "path: token".
 */
export function checkFile(path: string, source: string, exempt: Set<string>): Finding[] {
  if (/\.(c|h|def)$/.test(path)) {
    const tokens = tokenizeC(source);
    const functions = path.endsWith('.def') ? [] : checkFunctionComments(path, source, tokens);
    return [...checkCode(path, source, tokens, exempt), ...functions];
  }
  if (/\.(tsx?|mts|mjs)$/.test(path)) {
    return checkCode(path, source, tokenizeTypeScript(source, path.endsWith('x')), exempt);
  }
  if (/\.md$|llms\.txt$/.test(path)) return checkMarkdown(path, source);
  if (/\.(sh|bash|html|css|json)$|Makefile$/.test(path) && !/lock\.json$|\/data\//.test(path)) {
    const comments = lineComments(source, '#');
    const rest = comments.reduce((text, comment) => text.replace(comment.text, blank), source);
    return [...comments.flatMap(checkComment), ...findBannedWords(rest)];
  }
  if (path.endsWith('.sql')) return lineComments(source, '--').flatMap(checkComment);
  if (/\.(slt|txt|yml|toml|example|cmake|awk|service)$|Dockerfile$/.test(path)) {
    return lineComments(source, '#').flatMap(checkComment);
  }
  return [];
}
