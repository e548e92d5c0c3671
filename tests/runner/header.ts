// Reads the declarations in the header comment of a test file. They are in a comment, so that the runner can list and
// omit a job without running it. tests/README.md describes them.
import { readFileSync } from 'node:fs';

/** The configurations in which a line "Also in LIST: CONFIGURATION [VARIABLE=VALUE...]" can repeat a file. */
const REPETITIONS = [
  'test: executors',
  'test: encrypted',
  'test-long: encrypted',
  'test-long: models',
  'test-long: checkers',
  'test-long: cluster',
  'test-long and qualify: features',
  'qualify: scenarios',
  'qualify: tsan',
] as const;
export type Repetition = (typeof REPETITIONS)[number];

export interface Header {
  /** True if the whole file belongs to `make test-long`. */
  isLong?: boolean;
  /** True if none of the file's tests can run while shards move. */
  singleGroup?: boolean;
  /** True if the job measures time, so that neither other jobs nor other programs may load the machine. */
  needsQuiet?: boolean;
  needsRoot?: boolean;
  /** The file's repetitions, each with its environment variables. */
  alsoIn?: Partial<Record<Repetition, string[]>>;
}

/** Returns the declarations of a TypeScript, C or SQL file. Throws if one is invalid. */
export function readHeader(file: string): Header {
  const header: Header = {};
  for (const [, line] of readFileSync(file, 'utf8').matchAll(/^(?:\/\/|\/\*|#) (.*?)(?: \*\/)?$/gm)) {
    header.needsQuiet ||= line.startsWith('Runs alone');
    header.needsRoot ||= line.startsWith('Needs root');
    if (line.startsWith('Options: ')) {
      if (!/^Options: \{ ((list: 'test-long'|singleGroup: '[a-z ]+'),? )*\}$/.test(line)) {
        throw new Error(`${file}: a file accepts only the options list: 'test-long' and singleGroup, not "${line}"`);
      }
      header.isLong = line.includes('list:');
      header.singleGroup = line.includes('singleGroup:');
    }
    const [, name, variables] = /^Also in ([a-z -]+: \S+)(.*)/.exec(line) ?? [];
    if (name !== undefined) {
      if (!REPETITIONS.includes(name as Repetition)) {
        throw new Error(`${file}: "Also in" must be followed by one of these: ${REPETITIONS.join(', ')}`);
      }
      header.alsoIn = { ...header.alsoIn, [name]: variables.split(' ').filter(Boolean) };
    }
  }
  return header;
}
