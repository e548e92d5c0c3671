#!/usr/bin/env node
// `kalamdb-orm`: generates a Drizzle schema module from the tables of a server.
import { writeFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { Auth, createClient } from '@kalamdb/client';
import { generateSchema, type GenerateOptions } from './generate.js';

const usage = `kalamdb-orm --password PASSWORD [OPTION...]

  --url URL                          the server: $KALAMDB_URL, http://localhost:8080
  --user USER                        $KALAMDB_USER, admin
  --password PASSWORD                $KALAMDB_PASSWORD
  --out FILE                         schema.ts; - is the standard output
  --namespace NAME[,NAME...]         only tables of these; may be given several times
  --include-system                   also those of the system
  --include-system-columns [NAMES]   also _seq and _deleted, or the ones that are named
  --bigint-mode MODE                 what a BIGINT is: string, bigint or number
  --no-type-aliases                  tables alone, without types of their rows
`;

function choose<const T extends string>(option: string, given: string, choices: readonly T[]): T {
  if (!choices.includes(given as T)) {
    throw new Error(`Unsupported ${option}: '${given}'; there are ${choices.join(', ')}`);
  }
  return given as T;
}

async function main(args: string[]): Promise<void> {
  const { env } = process;
  // The value of --include-system-columns is optional, which parseArgs does not support, so a default is inserted.
  const given = args.flatMap((arg, i) =>
    arg === '--include-system-columns' && (args[i + 1] ?? '--').startsWith('--') ? [arg, 'all'] : [arg]);
  const { values } = parseArgs({
    args: given,
    options: {
      url: { type: 'string', default: env.KALAMDB_URL || 'http://localhost:8080' },
      user: { type: 'string', default: env.KALAMDB_USER || 'admin' },
      password: { type: 'string', default: env.KALAMDB_PASSWORD },
      out: { type: 'string', default: 'schema.ts' },
      namespace: { type: 'string', multiple: true, default: [] },
      'include-system': { type: 'boolean' },
      'include-system-columns': { type: 'string' },
      'bigint-mode': { type: 'string', default: 'string' },
      'no-type-aliases': { type: 'boolean' },
      help: { type: 'boolean', short: 'h' },
    },
  });
  if (values.help) {
    process.stdout.write(usage);
    return;
  }
  if (!values.password) {
    throw new Error('A password is needed: --password or KALAMDB_PASSWORD');
  }
  const columns = values['include-system-columns'];
  const options: GenerateOptions = {
    namespaces: values.namespace!.flatMap((names) => names.split(',')),
    includeSystem: values['include-system'],
    includeSystemColumns: columns === 'all' ||
      columns?.split(',').map((name) => choose('system column', name, ['_seq', '_deleted'])),
    bigIntMode: choose('--bigint-mode', values['bigint-mode']!, ['string', 'bigint', 'number']),
    includeTypeAliases: !values['no-type-aliases'],
  };
  const client = createClient({ url: values.url!, auth: Auth.basic(values.user!, values.password) });
  const schema = await generateSchema(client, options);
  if (values.out === '-') {
    process.stdout.write(schema);
  } else {
    writeFileSync(values.out!, schema);
  }
}

main(process.argv.slice(2)).catch((error: Error) => {
  console.error(`kalamdb-orm: ${error.message}`);
  process.exitCode = 1;
});
