// The chat's schema, query, mutator and page for Zero. With the arguments `serve PORT`, this is the API server that
// zero-cache calls. The file is JavaScript, because Zero's types are not installed when the project is type-checked.
import { createServer } from 'node:http';
import * as z from '@rocicorp/zero';

const members = z.table('members').columns({ user_id: z.string(), room: z.string() }).primaryKey('user_id', 'room');
const messages = z
  .table('messages')
  .columns({ n: z.number(), room: z.string(), sender: z.string(), body: z.string() })
  .primaryKey('n');
const related = z.relationships(messages, ({ many }) => ({
  members: many({ sourceField: ['room'], destSchema: members, destField: ['room'] }),
}));
const schema = z.createSchema({ tables: [members, messages], relationships: [related] });
const zql = z.createBuilder(schema);
const unvalidated = { '~standard': { version: 1, vendor: 'bench', validate: (value) => ({ value }) } };

// A scalar subquery lets Zero resolve the membership once, instead of joining it to each message.
const queries = z.defineQueries({
  newest: z.defineQuery(unvalidated, ({ args: { room, limit }, ctx }) =>
    zql.messages
      .where('room', room)
      .whereExists('members', (q) => q.where('user_id', ctx.user).where('room', room), { scalar: true })
      .orderBy('n', 'desc')
      .limit(limit),
  ),
});

// The client does not apply the write optimistically, so a page shows only what the server has delivered.
const mutators = z.defineMutators({
  send: z.defineMutator(unvalidated, async ({ tx, args, ctx }) => {
    if (tx.location !== 'server') return;
    const membership = zql.members.where('user_id', ctx.user).where('room', args.room).one();
    if (!(await tx.run(membership))) throw new Error('not a member');
    await tx.mutate.messages.insert({ ...args, sender: ctx.user });
  }),
});

/** Implements `Product.open` of workload.ts. */
export async function openPage({ url, limit, body, user, room }, { show, fail }) {
  const zero = new z.Zero({
    schema,
    mutators,
    cacheURL: url,
    userID: user,
    auth: user,
    context: { user },
    kvStore: 'mem',
    logLevel: 'error',
    logSink: { log: (...parts) => fail(parts) },
    pingTimeoutMs: 60_000, // All pages share one process, which can be too busy to receive a reply in time.
  });
  await new Promise((loaded) =>
    zero.materialize(queries.newest({ room, limit })).addListener((rows, type) => {
      if (type !== 'complete') return;
      show(rows);
      loaded();
    }),
  );
  zero.connection.state.subscribe((state) => state.name === 'connected' || fail(state));
  return async (n) => {
    const result = await zero.mutate(mutators.send({ n, room, body })).server;
    if (result.type !== 'success') throw new Error(JSON.stringify(result.error));
  };
}

async function serve(port) {
  const { handleMutateRequest, handleQueryRequest } = await import('@rocicorp/zero/server');
  const { zeroPostgresJS } = await import('@rocicorp/zero/server/adapters/postgresjs');
  const { default: postgres } = await import('postgres');
  const dbProvider = zeroPostgresJS(schema, postgres(process.env.ZERO_UPSTREAM_DB));
  createServer(async (incoming, response) => {
    const { method, headers, url } = incoming;
    if (method === 'GET') return response.end(); // the check for readiness
    const body = Buffer.concat(await incoming.toArray());
    const request = new Request(`http://127.0.0.1${url}`, { method, headers, body });
    const userID = headers.authorization.slice('Bearer '.length); // In Zero's favor, no signature is verified.
    const ctx = { user: userID };
    const query = (name, args) => z.mustGetQuery(queries, name).fn({ args, ctx });
    const mutate = (tx, name, args) => z.mustGetMutator(mutators, name).fn({ tx, args, ctx });
    const common = { request, userID, logLevel: 'error' };
    const result = url.startsWith('/query')
      ? await handleQueryRequest({ ...common, schema, handler: query })
      : await handleMutateRequest({ ...common, dbProvider, handler: (transact) => transact(mutate) });
    response.setHeader('Content-Type', 'application/json').end(JSON.stringify(result));
  }).listen(port, '127.0.0.1');
}

if (process.argv[2] === 'serve') await serve(Number(process.argv[3]));
