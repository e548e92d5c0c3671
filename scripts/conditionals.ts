// Reports conditional operators in C that hide control flow: those that are nested, and those that run a step only if
// the previous one has succeeded, as in `rc = rc == KL_OK ? f() : rc`.
//
//     tsx scripts/conditionals.ts [PATH...]
//
// The paths are files or directories, and default to src. The script exits with status 1 if it reports anything.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';

interface Token {
  text: string;
  offset: number;
}

function tokenize(source: string): Token[] {
  const pattern = /\/\*[^]*?\*\/|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\w+(?:(?:->|\.)\w+)*|[=!<>]=|[^\s\\]/g;
  return [...source.matchAll(pattern)]
    .map((match) => ({ text: match[0], offset: match.index }))
    .filter(({ text }) => !text.startsWith('/*'));
}

// Returns the tokens on one side of a `?`, up to the boundary of its expression. The contents of argument lists,
// subscripts and initializers are omitted, because a conditional operator there stands on its own.
function side(tokens: Token[], at: number, step: 1 | -1): string[] {
  const [opening, closing] = step > 0 ? ['([{', ')]}'] : [')]}', '([{'];
  const omits: boolean[] = []; // for each open bracket, whether its contents are omitted
  const found: string[] = [];
  for (let i = at + step; i >= 0 && i < tokens.length; i += step) {
    const { text } = tokens[i]!;
    if (omits.length === 0 && (closing.includes(text) || /^([;,]|=|return)$/.test(text))) break;
    if (!omits.includes(true)) found.push(text);
    if (opening.includes(text)) omits.push(text !== '(' || /^\w/.test(tokens[i - 1]!.text));
    if (closing.includes(text)) omits.pop();
  }
  return step > 0 ? found : found.reverse();
}

function fault(tokens: Token[], at: number): string | undefined {
  const branches = side(tokens, at, 1).join(' ');
  if (branches.split(' ').includes('?')) return 'nested conditional operators; use if, switch or a table';

  const result = /(\S+) [=!]= KL_OK\b/.exec(side(tokens, at, -1).join(' '))?.[1];
  const isStep = branches.includes('(');
  if (result && isStep && (branches.startsWith(`${result} :`) || branches.endsWith(`: ${result}`))) {
    return `a step depends on "${result}" through a conditional operator; use KL_TRY or if`;
  }
}

const paths = process.argv.length > 2 ? process.argv.slice(2) : ['src'];
const files = execFileSync('find', [...paths, '-name', '*.[ch]'], { encoding: 'utf8' })
  .split('\n')
  .filter(Boolean)
  .sort();
let count = 0;
for (const file of files) {
  const source = readFileSync(file, 'utf8');
  const tokens = tokenize(source);
  tokens.forEach(({ text, offset }, at) => {
    const message = text === '?' && fault(tokens, at);
    if (message) {
      console.log(`${file}:${source.slice(0, offset).split('\n').length}: ${message}`);
      count++;
    }
  });
}
console.log(`${files.length} files, ${count} conditional operators to replace`);
process.exit(count > 0 ? 1 : 0);
