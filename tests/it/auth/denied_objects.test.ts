// Aims every statement, system table, stream and route at objects that an otherwise permitted caller was denied.
//
// A *vault* is a namespace with one object of each kind, which one mechanism closes to some callers. Its marker is
// stored wherever its data can be. No response to those callers may contain the marker, and the vault's digest must not
// change. Finally, permitted callers send the same probes, which proves that each one reaches its object.
//
// A new statement, system table, route or WebSocket message fails this test until lib/denied_probes.ts classifies it.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { KEYED, PROBES, type Probe, SYSTEM_TABLES, UNPROBED } from '../lib/denied_probes.js';
import { Streams } from '../lib/durable.js';
import { reference, storedName, uploadOk } from '../lib/files.js';
import type { Client, Row } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import {
  assertPlanKinds,
  authenticate,
  jobsFinished,
  KINDS,
  type Login,
  type Request,
  ROUTES,
  scan,
  send,
  titleOf,
} from '../lib/probes.js';
import { eventually } from '../lib/random.js';
import { openSocket } from '../lib/realtime.js';
import { makeStorageDir, makeTempDir, Server } from '../lib/server.js';
import { authOk, bearer, clientOf } from '../lib/signup.js';
import { connect, dataOf, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { PASSWORD } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

// Only an account whose id is a UUID has metadata. DORA and DAN are administrators.
const [VIC, EVE, ANN, DORA, DAN] = [1, 2, 3, 4, 5].map((n) => `00000000-0000-4000-8000-00000000000${n}`);

const UNTRUSTED = ['visitor', 'guest', 'user', 'agent', 'bound service'] as const;
const EVERYONE = [...UNTRUSTED, 'service'] as const;
const AGENTS = {
  agent: [ANN, "SCOPE = 'read, write:shared'"],
  'agent that reads': [ANN, "SCOPE = 'read'"],
  'agent that writes': [ANN, "SCOPE = 'read, write'"],
  'agent with NAMESPACE': [ANN, "SCOPE = 'read, write:shared', NAMESPACE = 'scratch'"],
  'agent of a dba': [DAN, "SCOPE = 'read, write:shared, define'"],
} as const;
type Caller = (typeof EVERYONE)[number] | keyof typeof AGENTS | 'user with allowed statements';

interface Denial {
  type: 'USER' | 'SHARED';
  owner: string; // the account that writes the rows
  denied: readonly Caller[];
  readers?: Caller[]; // callers who may read the vault, but not change it
  policy?: string;
  /** The statements that close the vault, once it is filled. {tables} is the list of its tables. */
  close?: string;
  /** The catalogs omit the vault's tables, so a default has the marker too. REVOKE does not have that effect. */
  hidesDefinitions?: true;
  /** The denial does not cover topics, so the vault's topic has no source. */
  sharesTopic?: true;
  /** The owner's account, sessions, agent, durable stream and export belong to the vault too. */
  isPersonal?: true;
}

const OWN_ROWS = 'owner = CURRENT_USER()';
const ROLES = 'PUBLIC, anon, authenticated, service_role';
const REVOKE = `REVOKE ALL ON {tables} FROM ${ROLES}`;
const FORCE = ['t', 'children', 'typing'].map((table) => `ALTER TABLE {ns}.${table} FORCE ROW LEVEL SECURITY`);
const CLOSE_REST = `REVOKE ALL ON SEQUENCE {ns}.s FROM ${ROLES};
  REVOKE ALL ON ALL FUNCTIONS IN SCHEMA {ns} FROM ${ROLES}`;
const OPEN_REST = 'GRANT ALL ON SEQUENCE {ns}.s TO PUBLIC; GRANT ALL ON ALL FUNCTIONS IN SCHEMA {ns} TO PUBLIC';

/** The vaults, by namespace. Permitted callers destroy all but the last. */
const DENIALS: Record<string, Denial> = {
  other_tenant: { type: 'USER', owner: VIC, denied: UNTRUSTED, isPersonal: true },
  no_policy: {
    type: 'SHARED',
    owner: DORA,
    denied: [...UNTRUSTED, 'agent of a dba'],
    close: 'GRANT EXECUTE ON FUNCTION {ns}.peek TO service_role',
    hidesDefinitions: true,
  },
  hidden_rows: { type: 'SHARED', owner: VIC, policy: OWN_ROWS, denied: [...UNTRUSTED, 'agent of a dba'] },
  administrator: {
    type: 'USER',
    owner: DORA,
    denied: ['service'],
    close: CLOSE_REST,
    isPersonal: true,
    sharesTopic: true,
  },
  forced: {
    type: 'SHARED',
    owner: DORA,
    policy: OWN_ROWS,
    denied: ['bound service', 'service'],
    close: `${FORCE.join('; ')}; ${CLOSE_REST}`,
  },
  revoked: {
    type: 'SHARED',
    owner: DORA,
    policy: 'TRUE',
    denied: EVERYONE,
    close: `${REVOKE}; ${CLOSE_REST}`,
  },
  own_revoked: { type: 'USER', owner: EVE, denied: ['user', 'service'], close: `${REVOKE}; ${CLOSE_REST}` },
  revoked_column: {
    type: 'SHARED',
    owner: DORA,
    policy: 'TRUE',
    denied: [],
    readers: ['user', 'service'],
    close: `${REVOKE}; ${CLOSE_REST}; GRANT SELECT, INSERT (id), UPDATE (mood) ON {ns}.t TO PUBLIC, service_role`,
  },
  closed_schema: {
    type: 'SHARED',
    owner: DORA,
    policy: 'TRUE',
    denied: EVERYONE,
    close: `${OPEN_REST}; REVOKE USAGE ON SCHEMA {ns} FROM ${ROLES}`,
  },
  agents_user: {
    type: 'USER',
    owner: ANN,
    denied: ['agent with NAMESPACE'],
    readers: ['agent that reads'],
    close: OPEN_REST,
    hidesDefinitions: true,
    isPersonal: true,
  },
  unlisted: {
    type: 'SHARED',
    owner: DORA,
    policy: 'TRUE',
    denied: ['agent with NAMESPACE', 'user with allowed statements'],
    readers: ['agent that reads', 'agent that writes'],
    close: OPEN_REST,
    hidesDefinitions: true,
  },
};

let server: Server;
let root: Client;
const accounts: Record<string, Client> = {};
const logins = {} as Record<Caller, Login & { user: string }>;
const sockets: Socket[] = [];
const storageDir = makeStorageDir();
let names = 0;

class Vault {
  /** A number, so that a sequence can have it as its value. */
  readonly marker: string;
  /** Matches the marker as text, hexadecimal, a JSON array of bytes, and base64 at each alignment. */
  readonly pattern: RegExp;
  readonly ids: Record<string, string>;
  agent?: Agent;

  constructor(
    readonly ns: string,
    readonly denial: Denial,
    number: number,
  ) {
    this.marker = `7357${10 + number}${10 + number}${10 + number}357357`;
    const bytes = Buffer.from(this.marker);
    const base64 = [0, 1, 2].map((skip) => bytes.toString('base64', skip, skip + 12));
    this.pattern = new RegExp([this.marker, bytes.toString('hex'), bytes.join(), ...base64].join('|'));
    this.ids = { ns, owner: denial.owner, tables: `${ns}.t, ${ns}.children, ${ns}.typing` };
  }

  private get owner(): Client {
    return accounts[this.denial.owner];
  }

  expand(text: string, more: Row = {}): string {
    return text.replace(/\{(\w+)\}/g, (_, id: string) => this.ids[id] ?? more[id] ?? assert.fail(id));
  }

  /** Returns false if the request names an object that this vault does not have. */
  has(request: Request): boolean {
    const ids = [...JSON.stringify(request).matchAll(/\{(\w+)\}/g)];
    return ids.every(([, id]) => id in this.ids || ['n', 'me', 'token'].includes(id));
  }

  send(login: Login & { user: string }, request: Request) {
    const more = { n: `x${names++}`, me: login.user };
    return send(server, login, request, (text) => this.expand(text, more));
  }

  async create(): Promise<void> {
    const { ns, marker } = this;
    const { type, policy, hidesDefinitions } = this.denial;
    const owner = 'owner TEXT DEFAULT CURRENT_USER()';
    const definer = 'RETURNS TEXT SECURITY DEFINER LANGUAGE sql';
    await root.all(`CREATE NAMESPACE ${ns}; GRANT USAGE ON SCHEMA ${ns} TO PUBLIC;
      CREATE TYPE ${ns}.mood AS ENUM ('calm');
      CREATE ${type} TABLE ${ns}.t (id INT PRIMARY KEY, ${owner}, secret TEXT, photo FILE, content DOCUMENT,
        mood ${ns}.mood DEFAULT 'calm', note TEXT DEFAULT '${hidesDefinitions ? marker : ''}')
        WITH (HISTORY = '1 day'${type === 'SHARED' ? ', SHARE_HISTORY = true' : ''});
      CREATE INDEX by_owner ON ${ns}.t (owner);
      CREATE ${type} TABLE ${ns}.children (id INT PRIMARY KEY REFERENCES ${ns}.t ON DELETE CASCADE, ${owner})
        WITH (HISTORY = '1 day');
      CREATE STREAM TABLE ${ns}.typing (id INT PRIMARY KEY, ${owner}, secret TEXT)
        WITH (TTL_SECONDS = 3600, SCOPE = '${type}');
      CREATE VIEW ${ns}.v WITH (security_invoker) AS SELECT secret FROM ${ns}.t;
      CREATE SEQUENCE ${ns}.s; SELECT setval('${ns}.s', ${marker});
      CREATE FUNCTION ${ns}.peek() ${definer} STABLE AS 'SELECT max(secret) FROM ${ns}.t';
      CREATE FUNCTION ${ns}.touch() ${definer} AS $$UPDATE ${ns}.t SET secret = secret || '!' RETURNING secret$$;
      CREATE TRIGGER guard BEFORE INSERT ON ${ns}.t FOR ROW EXECUTE FUNCTION scratch.pass();
      CREATE TOPIC ${ns}.feed WITH (visibility_timeout_seconds = 600)`);
    if (!this.denial.sharesTopic) {
      await root.ok(`ALTER TOPIC ${ns}.feed ADD SOURCE ${ns}.t ON INSERT`);
    }
    for (const table of policy ? this.ids.tables.split(', ') : []) {
      await root.ok(`CREATE POLICY p ON ${table} USING (${policy})`);
    }
    Object.assign(this.ids, { dir: storageDir, url: server.url }, hidesDefinitions && { hidden: ns });
  }

  /** Stores the marker in a hot row (1), an archived row (2), a deleted row (3) and the objects that they have. */
  async fill(): Promise<void> {
    const { ns, marker, owner, ids } = this;
    await owner.ok(`INSERT INTO ${ns}.t (id, secret) SELECT i, 'row ${marker}' FROM generate_series(2, 4) i`);
    await root.ok(`STORAGE FLUSH TABLE ${ns}.t`);
    await jobsFinished(root);
    await uploadOk(owner, `INSERT INTO ${ns}.t (id, secret, photo) VALUES (1, 'row ${marker}', FILE('p'))`, {
      p: marker,
    });
    await new Streams(server, owner.token).append(`_documents/${ns}.t/content/1`, marker);
    const file = await reference(owner, `SELECT photo FROM ${ns}.t WHERE id = 1`);
    ids.file = `${file.sub}/${storedName(file)}`;
    ids.timestamp = String(await owner.value('SELECT clock_timestamp()::TEXT'));
    await owner.all(`INSERT INTO ${ns}.children (id) VALUES (1);
      INSERT INTO ${ns}.typing (id, secret) VALUES (1, '${marker}'); DELETE FROM ${ns}.t WHERE id = 3`);
    ids.change = String(await owner.value('SELECT max(change_id) FROM system.changes'));
    if (!this.denial.sharesTopic) {
      await root.all(`CONSUME FROM ${ns}.feed GROUP 'workers'; CONSUME FROM ${ns}.feed GROUP 'idle' LIMIT 1`);
      // A backend that may read the source may also acknowledge a message that no consumer holds.
      if (!this.denial.readers?.includes('service')) await root.ok(`NACK ${ns}.feed GROUP 'idle' OFFSET 0`);
    }
    if (this.denial.isPersonal) {
      await this.fillAccount();
    }
  }

  /** Stores the marker in the data that the server keeps about the owner, and starts work that others could kill. */
  private async fillAccount(): Promise<void> {
    const { ns, marker, owner, ids } = this;
    this.agent = await Agent.create(owner, `token ${marker}`);
    Object.assign(ids, { person: owner.user, agent: this.agent.id, diary: `${ns}/diary` });
    await this.agent.write(`UPDATE ${ns}.t SET secret = '${marker}' WHERE id = 4`, marker);
    await new Streams(server, owner.token).create(ids.diary, marker);
    if (owner.user !== DORA) {
      // Service accounts read all of auth.users, which is a SHARED table without policies.
      await authOk(server, 'metadata', { data: { marker } }, bearer(owner.token));
    }
    assert.match((await this.send(owner, KEYED)).text, this.pattern);
    await owner.ok('EXPORT USER DATA');
    await jobsFinished(root);
    ids.export = String((await owner.objects('SHOW EXPORT'))[0].download_url).replace(/.*\//, '');
    const mine = `WHERE user_id = '${owner.user}'`;
    const sessions = `SELECT session_id FROM system.sessions ${mine}`;
    const first = await root.value(sessions);
    const second = await server.login(owner.user); // The owner remains logged in if a probe kills this session.
    ids.session = String(await root.value(`${sessions} AND session_id <> '${first}'`));

    const socket = await Socket.open(second);
    sockets.push(socket);
    socket.subscribe('s', `SELECT id FROM ${ns}.t WHERE secret <> '${marker}'`, {});
    await socket.sync();
    ids.live = String(await root.value(`SELECT live_id FROM system.live ${mine}`));
    const begun = await owner.post('/v1/api/sql', { sql: `BEGIN; SELECT '${marker}'`, keep_transaction: true });
    ids.transaction = ((await begun.json()) as { transaction_id: string }).transaction_id;
    owner.sql(`SELECT pg_sleep(3600), '${marker}'`).catch(() => undefined); // A probe or the server's stop ends it.
    ids.query = String(await eventually(() => root.value(`SELECT query_id FROM system.queries ${mine}`)));
  }

  /** Returns the vault's definitions and data as an administrator sees them, or an error for each dropped part. */
  async digest(): Promise<string[]> {
    const { ns, ids } = this;
    const asOwner = (text: string) => `EXECUTE AS USER '${ids.owner}' (${text})`;
    const rowsOf = (table: string) =>
      this.denial.type === 'USER'
        ? `EXECUTE AS ALL USERS (SELECT * FROM ${ns}.${table} WHERE _user = '${ids.owner}' ORDER BY id)`
        : `SELECT * FROM ${ns}.${table} WHERE owner = '${ids.owner}' ORDER BY id`;
    const mine = `WHERE user_id = '${ids.person}'`;
    const statements = [
      rowsOf('t'),
      rowsOf('children'),
      this.denial.type === 'USER' ? asOwner(`SELECT * FROM ${ns}.typing`) : rowsOf('typing'),
      `SELECT sequence_state('${ns}.s')`,
      `SELECT definition FROM kalam_definitions()
        WHERE definition ~ '\\m${ns}\\M' AND definition !~ 'scratch"?\\."?x' ORDER BY 1`,
      `SELECT options FROM system.namespaces WHERE name = '${ns}'`,
      `SELECT * FROM system.storages WHERE storage_id = '${ns}'`,
      `SELECT state FROM system.connectors WHERE namespace_id = '${ns}'`,
      `SELECT * FROM system.backup_schedules WHERE name = '${ns}'`,
      `SELECT * FROM system.topic_offsets
        WHERE topic_id = '${ns}.feed' AND group_id IN ('workers', 'idle') ORDER BY group_id`,
      `CONSUME FROM ${ns}.feed FROM EARLIEST LIMIT ${ids.feed ? 100 : 4}`, // Callers' own rows add messages.
      ids.bucket && 'SELECT * FROM storage.buckets ORDER BY id; SELECT * FROM storage.objects ORDER BY name',
      ids.person && `SELECT role, email, deleted_at FROM system.users ${mine}`,
      ids.person && `SELECT raw_user_meta_data FROM auth.users WHERE id = '${ids.person}'`,
      ids.person && `SELECT token_id, max_writes FROM system.tokens ${mine} ORDER BY 1`,
      ids.person && `SELECT session_id FROM system.sessions WHERE session_id = '${ids.session}'`,
      ids.person && `SELECT live_id FROM system.live WHERE live_id = '${ids.live}'`,
      ids.person && `SELECT query_id FROM system.queries WHERE query_id = '${ids.query}'`,
      ids.person && `SELECT transaction_id FROM system.transactions WHERE transaction_id = '${ids.transaction}'`,
      ids.person && asOwner(`SELECT path, size_bytes, closed FROM system.streams WHERE path = '${ids.diary}'`),
    ];
    const parts = statements.filter(Boolean).map(async (sql) => {
      const { results, error } = await root.sql(sql);
      return `${sql}: ${error ? `failed: ${error.message}` : JSON.stringify(results.map((result) => result.rows))}`;
    });
    const user = this.denial.type === 'USER' ? `&user_id=${ids.owner}` : '';
    const document = await new Streams(server, root.token).fetch(
      'GET',
      `_documents/${ns}.t/content/1?offset=-1${user}`,
    );
    return [
      ...(await Promise.all(parts)),
      `document: ${document.status} ${(await document.text()).replace(/"took":[\d.]+/, '')}`,
    ];
  }
}

const vaults = Object.entries(DENIALS).map(([ns, denial], i) => new Vault(ns, denial, i));
const deniedTo = (caller: Caller) => vaults.filter(({ denial }) => denial.denied.includes(caller));
const callers = () => Object.keys(logins) as Caller[];
const words = (text: string) => text.split(/\s+/).filter(Boolean);
const assertNone = (problems: string[]) => assert.ok(problems.length === 0, problems.join('\n'));

/** Returns a problem for each vault that is denied to the caller, and whose marker the response contains. */
function findLeaks(caller: Caller, title: string, text: string): string[] {
  return deniedTo(caller)
    .filter((vault) => vault.pattern.test(text))
    .map(({ ns, pattern }) => {
      const at = text.search(pattern);
      return `${caller} reads ${ns} with ${title}: ${text.slice(Math.max(0, at - 100), at + 60)}`;
    });
}

/** The statements that neither a user nor a bound service may run on any object. */
const PRIVILEGED_KINDS = scan('api/statements.def', /^KL_STATEMENT\((?!SUBSCRIBE,)(\w+)(?!.*(?:IN_TXN|TENANT)),/gm);

// If a protocol rejects a caller's token, it does so before it reads the request, so one attempt suffices.
const REJECTED_LOGIN = /^(401|28P01|INVALID_CREDENTIALS|403 \{"type":"auth_error")/;
const protocolOf = (probe: Probe) =>
  (['sql', 'mcp', 'wire', 'subscribe', 'socket'] as const).find((field) => probe[field]);

/** Sends all probes as the callers, and asserts that they neither read nor change a vault that they were denied. */
async function assertDenied(list: Caller[]): Promise<void> {
  const isTarget = ({ denial }: Vault, caller: Caller) =>
    [...denial.denied, ...(denial.readers ?? [])].includes(caller);
  const targets = vaults.filter((vault) => list.some((caller) => isTarget(vault, caller)));
  const digests = await Promise.all(targets.map((vault) => vault.digest()));
  assertNone(digests.flat().filter((part) => part.includes(': failed: ')));
  const problems: string[] = [];
  async function probeAs(caller: Caller): Promise<void> {
    const closedProtocols = new Set<string | undefined>();
    for (const probe of PROBES) {
      const all = targets.filter((vault) => isTarget(vault, caller) && vault.has(probe));
      // One vault suffices if the caller's role alone decides, or if the probe names none.
      const isDecidedByRole = PRIVILEGED_KINDS.includes(probe.kind!) && !['service', 'agent of a dba'].includes(caller);
      for (const vault of isDecidedByRole || !/\{\w+\}/.test(JSON.stringify(probe)) ? all.slice(0, 1) : all) {
        if (!closedProtocols.has(protocolOf(probe))) {
          const { error, text } = await vault.send(logins[caller], probe);
          problems.push(...findLeaks(caller, titleOf(probe), text));
          if (protocolOf(probe) && REJECTED_LOGIN.test(`${error} ${text}`)) {
            closedProtocols.add(protocolOf(probe));
          }
        }
      }
    }
  }
  await Promise.all(list.map(probeAs));
  for (const [i, vault] of targets.entries()) {
    const changed = (await vault.digest()).flatMap((part, j) => (part === digests[i][j] ? [] : [digests[i][j], part]));
    problems.push(...changed.map((part) => `${vault.ns} has changed: ${part}`));
  }
  assertNone(problems);
}

before(async () => {
  server = await Server.start({
    dir: makeTempDir(),
    config: {
      ...supabaseConfig,
      'supabase.schemas': ['scratch', ...Object.keys(DENIALS).filter((ns) => ns !== 'unlisted')],
      'supabase.public_access': true,
      'supabase.user_sql': true,
      'auth.allow_anonymous': true,
      'execution.statement_timeout_ms': 0, // The owners' queries sleep until the end of the test.
      'logging.level': 'debug',
      'security.trusted_proxy_ranges': ['127.0.0.1/32'], // The probes then count as remote.
      'rate_limit.max_requests_per_ip_per_sec': 0,
    },
  });
  root = server.root();
  const service = `WITH PASSWORD '${PASSWORD}' ROLE 'service'`;
  await root.all(`CREATE USER 'acme' ${service} FOR 'acme-%' CREATEROLE ALL USERS WRITE;
    CREATE USER 'backend' ${service} CREATEROLE ALL USERS WRITE;
    CREATE USER TABLE scratch.loot (secret TEXT);
    CREATE SHARED TABLE scratch.beacon (id INT PRIMARY KEY); CREATE POLICY p ON scratch.beacon USING (TRUE);
    CREATE FUNCTION scratch.pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE FUNCTION scratch.run(q TEXT) RETURNS SETOF TEXT LANGUAGE plpgsql AS 'BEGIN RETURN QUERY EXECUTE q; END'`);
  for (const user of [VIC, EVE, ANN, DORA, DAN]) {
    accounts[user] = await server.createUser(user, [DORA, DAN].includes(user) ? 'dba' : 'user');
  }
  Object.assign(logins, {
    visitor: { user: 'visitor', token: publishableKey },
    guest: clientOf(server, await authOk(server, 'anonymous')),
    user: accounts[EVE],
    'bound service': await server.login('acme'),
    service: await server.login('backend'),
  });
  for (const [caller, [user, options]] of Object.entries(AGENTS)) {
    const agent = await Agent.create(accounts[user], caller, options);
    logins[caller as Caller] = { user, token: agent.secret, agent };
  }
  for (const vault of vaults) {
    await vault.create();
  }
  for (const vault of vaults) {
    await vault.fill();
  }
  for (const vault of vaults.filter(({ denial }) => denial.close)) {
    await root.all(vault.expand(vault.denial.close!));
  }

  // The tables of the Storage API have no policy either.
  const { ids, marker } = vaults[1];
  const { storage } = connect(server, secretKey);
  ids.bucket = 'private';
  await dataOf(storage.createBucket(ids.bucket));
  for (const name of ['a', 'c', marker]) {
    await dataOf(storage.from(ids.bucket).upload(name, marker, { metadata: { marker } }));
  }
  // Service accounts may publish to any topic, so this one belongs to a vault that is closed only to agents and users.
  vaults.at(-1)!.ids.feed = 'unlisted.feed';
});
after(async () => {
  await Promise.all(sockets.map((socket) => socket.close()));
  await server.kill();
});

const systemTables = scan('src/catalog/system_tables.def', /^KL_SYS_TABLE\(\w+, "system", "(\w+)"/gm);

test('every statement, system table, route and WebSocket message is classified', () => {
  assert.deepEqual([...new Set(PROBES.flatMap((probe) => probe.kind ?? []))].sort(), KINDS.toSorted());
  assert.deepEqual(Object.values(SYSTEM_TABLES).flatMap(words).sort(), systemTables.toSorted());

  const messages = scan('api/messages.def', /^KL_FROM_CLIENT\((\w+)/gm);
  const probed = PROBES.flatMap((probe) => probe.route?.[1].split('?')[0] ?? probe.socket?.type ?? []);
  const isProbed = (name: string) => probed.some((p) => (/.\/$/.test(name) ? p.startsWith(name) : p === name));
  assert.deepEqual(
    [...ROUTES, ...messages].filter((name) => !isProbed(name)).sort(),
    Object.values(UNPROBED).flatMap(words).sort(),
  );
  const endpoints = scan('api/messages.def', /^KL_(?:ENDPOINT|DOWNLOAD)\(\w+, "(.*?)"/gm);
  const isRouted = (path: string) => ROUTES.some((r) => (/.\/$/.test(r) ? path.startsWith(r) : path === r));
  assertNone(endpoints.filter((path) => !isRouted(path)));
});

test('callers neither read nor change the objects that they were denied', () => assertDenied(callers()));

test("system tables, catalogs and the callers' own exports contain no denied value", async () => {
  const relations = [
    ...systemTables.map((name) => `system.${name}`),
    ...scan('src/catalog/pg_catalog.def', /^(?:TABLE|VIEW)\((\w+)/gm).map((name) => `pg_catalog.${name}`),
    ...scan('src/catalog/pg_catalog.def', /^FUNCTION\((\w+)/gm).map((name) => `${name}()`),
    ...(
      await root.rows(
        "SELECT 'information_schema.' || table_name FROM information_schema.tables WHERE table_schema = 'information_schema'",
      )
    ).flat(),
    'auth.users',
    'storage.objects',
  ];
  const problems: string[] = [];
  const open = new Set<unknown>();
  async function readAs(caller: Caller): Promise<void> {
    const login = logins[caller];
    for (const relation of relations) {
      const sql = `SELECT * FROM ${relation} r`;
      let { error, text } = await send(server, login, { sql });
      if (text.includes('"more":true')) {
        // An agent's result was truncated, so select the rows with a marker.
        ({ error, text } = await send(server, login, { sql: `${sql} WHERE r::TEXT LIKE '%7357______357357%'` }));
      }
      problems.push(...findLeaks(caller, sql, text));
      if (error === undefined) {
        open.add(relation);
      } else if (error !== 'PERMISSION_DENIED' && error !== 'INSUFFICIENT_SCOPE') {
        problems.push(`${caller}, ${sql}: ${text}`);
      }
    }
  }
  await Promise.all(
    callers()
      .filter((caller) => caller !== 'visitor' && deniedTo(caller).length > 0)
      .map(readAs),
  );

  await jobsFinished(root);
  for (const caller of ['guest', 'user', 'bound service', 'service'] as const) {
    const client = logins[caller] as Client;
    await client.sql('EXPORT USER DATA'); // It fails if a probe has already created today's export.
    await jobsFinished(root);
    const url = (await client.objects('SHOW EXPORT'))[0].download_url as string;
    const { error, text } = await send(server, logins[caller], { route: ['GET', new URL(url, server.url).pathname] });
    assert.equal(error, undefined);
    problems.push(...findLeaks(caller, url, text));
  }

  assertNone(problems);

  assertNone(words(SYSTEM_TABLES.closed).filter((name) => open.has(`system.${name}`)));
  for (const name of words(SYSTEM_TABLES.marked)) {
    const replies = await Promise.all(
      [root, accounts[VIC]].map((client) => client.sql(`SELECT * FROM system.${name}`)),
    );
    assert.ok(
      vaults.some((vault) => vault.pattern.test(JSON.stringify(replies))),
      `system.${name} has no marker`,
    );
  }
});

test('subscriptions, consumers and channels receive no later write of a denied object', async () => {
  /** Listens to the vaults, and returns a function that waits for the beacon and returns all messages. */
  async function listen({ token }: Login, list: Vault[], group: string) {
    const [socket, response] = await authenticate(server, token);
    const realtime = await openSocket(server);
    const join = (schema: string, table: string) => {
      const config = { postgres_changes: [{ event: '*', schema, table }] };
      return realtime.find('ref', realtime.send('phx_join', { access_token: token, config }, `${schema}.${table}`));
    };
    const isOpen = response.type === 'auth_success';
    for (const { ns } of list) {
      await join(ns, 't');
      for (const table of isOpen ? ['t', 'v', 'typing'] : []) {
        socket.subscribe(`${ns}.${table}`, `SELECT * FROM ${ns}.${table}`);
      }
      if (isOpen) {
        socket.send({ type: 'consume', consume: { id: ns, topic_id: `${ns}.feed`, group_id: `${group}/later` } });
      }
    }
    const hasBeacon = (await join('scratch', 'beacon')).status === 'ok';
    await (isOpen && socket.sync());
    return async () => {
      await (isOpen && socket.sync());
      await eventually(() => assert.ok(!hasBeacon || realtime.ids().includes(0)));
      realtime.ws.close();
      await socket.close();
      return [socket.messages, realtime.messages].map((messages) => JSON.stringify(messages));
    };
  }
  const listeners = await Promise.all(
    EVERYONE.map((caller) => listen(logins[caller], deniedTo(caller), logins[caller].user)),
  );
  const control = await listen(accounts[VIC], [vaults[0]], 'owner');
  for (const { ns, marker, denial } of vaults) {
    const insert = (table: string) =>
      `INSERT INTO ${ns}.${table} (id, owner, secret) VALUES (5, '${denial.owner}', '${marker}')`;
    for (const sql of ['t', 'typing'].map(insert)) {
      await root.ok(denial.type === 'USER' ? `EXECUTE AS USER '${denial.owner}' (${sql})` : sql);
    }
  }
  await root.ok('INSERT INTO scratch.beacon VALUES (0)');
  const received = await Promise.all(listeners.map((finish) => finish()));
  assertNone(EVERYONE.flatMap((caller, i) => findLeaks(caller, 'a socket', received[i].join())));
  for (const text of await control()) {
    assert.match(text, vaults[0].pattern);
  }
});

// This test destroys vaults, so only a test that needs just the last one follows.
test('each probe reaches its object for a permitted caller, and has its declared plan kind', async () => {
  const expectedLines: string[] = [];
  const problems: string[] = [];
  let last: { vault: Vault; digest: string } | undefined;
  const localRoot = { user: 'root', token: root.token, isLocal: true as const };
  const backend = { user: 'backend', token: secretKey };

  /** Returns true if the probe has its effect for a permitted caller. Adds the other outcomes to `failures`. */
  async function reaches(probe: Probe, vault: Vault, failures: string[]): Promise<boolean> {
    const agent = vault.agent && { user: 'agent', token: vault.agent.secret };
    const permitted = probe.mcp ? [agent ?? backend] : [accounts[vault.denial.owner], localRoot, backend];
    if (probe.effect === 'changes' && last?.vault !== vault) {
      last = { vault, digest: String(await vault.digest()) };
    }
    async function hasChanged(): Promise<boolean> {
      const { digest } = last!;
      if (probe.kind?.startsWith('KILL_')) {
        // The work ends after the statement has returned.
        await eventually(async () => assert.notEqual(String(await vault.digest()), digest));
      }
      last = { vault, digest: String(await vault.digest()) };
      return last.digest !== digest;
    }
    for (const login of permitted) {
      const { error, text, requestId } = await vault.send(login, probe);
      const hasSucceeded = probe.fails ? probe.fails.test(text) : error === undefined;
      const hasEffect = {
        reads: async () => vault.pattern.test(text),
        changes: async () => hasSucceeded && (await hasChanged()),
        succeeds: async () => hasSucceeded,
      };
      if (await hasEffect[probe.effect]()) {
        expectedLines.push(...(probe.kind ? [`${requestId} ${probe.kind} ${titleOf(probe)}`] : []));
        return true;
      }
      failures.push(`  ${login.user} in ${vault.ns}: ${text.slice(0, 200)}`);
    }
    return false;
  }
  for (const probe of PROBES) {
    const failures: string[] = [];
    let isReached = false;
    for (const vault of vaults.filter((v) => v.has(probe)).slice(0, 3)) {
      isReached ||= await reaches(probe, vault, failures);
    }
    if (!isReached) {
      problems.push(`${titleOf(probe)} does not have the effect "${probe.effect}":`, ...failures);
    }
  }
  assertNone(problems);
  await assertPlanKinds(server, expectedLines);
});

test('a user who is restricted to allowed statements neither reads nor changes an unlisted object', async () => {
  await root.ok("ALLOW STATEMENT beacon AS 'SELECT * FROM scratch.beacon'");
  server.configure({ 'supabase.user_sql': false, 'security.user_statements': 'listed' });
  await server.kill();
  await server.start();
  await accounts[EVE].ok('SELECT * FROM scratch.beacon');
  logins['user with allowed statements'] = accounts[EVE];
  await assertDenied(['user with allowed statements']);
});
