#!/usr/bin/env node
// `kalamdb-orm`: generates a Drizzle schema module from the tables of a server.
import { writeFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { Auth, createClient } from '@kalamdb/client';
import { generateSchema, type GenerateOptions } from './generate.js';

const usage = `kalamdb-orm --password PASSWORD [OPTION...]

  --url URL                          default: $KALAMDB_URL or http://localhost:8080
  --user USER                        default: $KALAMDB_USER or admin
  --password PASSWORD                default: $KALAMDB_PASSWORD
  --out FILE                         default: schema.ts; - for stdout
  --namespace NAME[,NAME...]         only these namespaces; repeatable
  --include-system                   include system tables
  --include-system-columns [NAMES]   include _seq and _deleted, or only NAMES
  --bigint-mode MODE                 BIGINT type: string, bigint or number
  --no-type-aliases                  omit the type aliases for rows
`;

function choose<const T extends string>(option: string, input: string, choices: readonly T[]): T {
  if (!choices.includes(input as T)) {
    throw new Error(`unsupported ${option} "${input}"; expected ${choices.join(', ')}`);
  }
  return input as T;
}

async function main(args: string[]): Promise<void> {
  const { env } = process;
  // The value of --include-system-columns is optional, which parseArgs does not support, so a default is inserted.
  const input = args.flatMap((arg, i) =>
    arg === '--include-system-columns' && (args[i + 1] ?? '--').startsWith('--') ? [arg, 'all'] : [arg],
  );
  const { values } = parseArgs({
    args: input,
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
    throw new Error('--password or KALAMDB_PASSWORD is required');
  }
  const columns = values['include-system-columns'];
  const options: GenerateOptions = {
    namespaces: values.namespace!.flatMap((names) => names.split(',')),
    includeSystem: values['include-system'],
    includeSystemColumns:
      columns === 'all' || columns?.split(',').map((name) => choose('system column', name, ['_seq', '_deleted'])),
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
