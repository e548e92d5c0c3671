// The rules for comments, error messages and documents. CONTRIBUTING.md explains the style that they enforce.
import { readFileSync } from 'node:fs';
import { endOf, findFunctions, type Token, tokenizeC, tokenizeTypeScript } from './tokens.js';

export interface Finding {
  /** The offset of the problem in the source file. */
  at: number;
  problem: string;
}

const REPORTS_ERROR = /fail|refuse|reject|error|(^|_)bad(_|$)/i;
const CAPITALIZED = /^(?!Parquet|Azure|Google|Raft)[A-Z][a-z]*[ :,]/;
// A search in one of the server's messages, or a comparison of one with a constant. The errors of libpg_query
// (`error->message`) have no code, and are exempt.
const MATCHES_ERROR_TEXT = new RegExp(
  [
    /\b(str(case)?str|memmem)\((?!error->message)[\w.>-]*\b(msg|message|hint)\b/,
    /\b(strn?cmp|kl_slice_(i?eq_str|starts_with|ends_with))\([\w.>-]*\b(msg|message), (KL_S\()?("[^{]|[A-Z_]+[,)])/,
    /\bmessage\.(includes|startsWith|endsWith)\(/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'g',
);

const ADVISES_RETRY = /([;,] |^")(try again|retry|subscribe again)\b/i;
// The functions that report an error to a subscriber without the flag `retryable`.
const NEVER_RETRYABLE = /^(kl_live__sub_end|kl_live__batch_error|kl_live_client_error|kl_net__ws_error)$/;
const PERMANENT_CODES = new Set(
  [
    ...readFileSync(new URL('../../api/errors.def', import.meta.url), 'utf8').matchAll(
      /^KL_ERROR\((\w+), "\w+", \d+, 0,/gm,
    ),
  ].map(([, name]) => `KL_E_${name}`),
);
// These limits last until a reset, and their errors state how long the caller must wait.
const WAITS_FOR_RESET = /^KL_E_(QUOTA|BUDGET)$/;

const LONG_FUNCTION_LINES = 15;
const MAX_PAGE_LINES = 400;
const MAX_SENTENCE_WORDS = 35;
const MAX_CELL_WORDS = 30;

const blank = (text: string) => text.replace(/[^\n]/g, ' ');
const countWords = (text: string) => text.split(/\s+/).filter((word) => /\w/.test(word)).length;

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

/** Applies the rules for error messages. */
function checkErrors(source: string, tokens: Token[], exempt: Set<string>): Finding[] {
  const findings: Finding[] = [];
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

/** Reports the errors in a C file whose message or hint advises to try again, although they are not retryable. */
function checkRetryAdvice(tokens: Token[]): Finding[] {
  const findings: Finding[] = [];
  let isPermanent = false; // applies to the latest error, until the end of its block or a return statement
  let isInError = false;
  tokens.forEach(({ kind, text, start }, i) => {
    if (/^kl_fail(_state)?(_at)?$/.test(text)) {
      const rest = tokens.slice(i + 1, i + 40).map((token) => token.text);
      const code = rest[rest.indexOf(',') + 1]!;
      isPermanent = PERMANENT_CODES.has(code) && !WAITS_FOR_RESET.test(code);
      isInError = true;
    } else if (NEVER_RETRYABLE.test(text)) {
      isPermanent = isInError = true;
    } else if (text === 'kl_err_hint') {
      isInError = true;
    } else if (text === ';') {
      isInError = false;
    } else if (text === '}' || text === 'return') {
      isPermanent = false;
    } else if (kind === 'string' && isInError && isPermanent && ADVISES_RETRY.test(text.replace(/"\s*"/g, ''))) {
      findings.push({ at: start, problem: 'an error that advises to try again must be retryable' });
    }
  });
  return findings;
}

/** Applies the length limits of the pages in docs/. */
function checkPage(source: string): Finding[] {
  const findings: Finding[] = [];
  if (!source.includes('<!-- Generated') && source.trimEnd().split('\n').length > MAX_PAGE_LINES) {
    findings.push({ at: 0, problem: `the page has more than ${MAX_PAGE_LINES} lines` });
  }
  // Blank out code blocks and HTML comments, and mask each inline code span so that it counts as one word.
  const prose = source
    .replace(/^ *```[^]*?^ *```|<!--[^]*?-->/gm, blank)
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

/** Returns the violations in one file. `exempt` contains the error messages that must not change. */
export function checkFile(path: string, source: string, exempt: Set<string>): Finding[] {
  const isProduct = /^(src|ui\/src|sdk\/\w+\/src)\//.test(path);
  if (/\.[ch]$/.test(path)) {
    const tokens = tokenizeC(source);
    const errors = isProduct ? [...checkErrors(source, tokens, exempt), ...checkRetryAdvice(tokens)] : [];
    return [...errors, ...checkFunctionComments(path, source, tokens)];
  }
  if (isProduct && /\.tsx?$/.test(path)) {
    return checkErrors(source, tokenizeTypeScript(source, path.endsWith('x')), exempt);
  }
  return /^docs\/.*(\.md|llms\.txt)$/.test(path) ? checkPage(source) : [];
}
