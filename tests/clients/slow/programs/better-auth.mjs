// Migrates the schema of Better Auth, and then signs a user up, in and out.
import { betterAuth } from 'better-auth';
import { getMigrations } from 'better-auth/db/migration';
import { bearer, organization } from 'better-auth/plugins';
import { pool, show } from './common.mjs';

const options = {
  database: pool,
  baseURL: 'http://localhost',
  secret: crypto.randomUUID(),
  emailAndPassword: { enabled: true },
  user: { deleteUser: { enabled: true } },
  plugins: [bearer(), organization()],
};
for (const run of ['first', 'second']) {
  const { toBeCreated, toBeAdded, runMigrations } = await getMigrations(options);
  show(
    `${run} migration`,
    [...toBeCreated, ...toBeAdded].map(({ table }) => table),
  );
  await runMigrations();
}
const { api } = betterAuth(options);
const body = { name: 'Ann', email: 'ann@example.com', password: 'a long password' };
await api.signUpEmail({ body });
const headers = new Headers({ authorization: `Bearer ${(await api.signInEmail({ body })).token}` });
await api.updateUser({ headers, body: { name: 'Anne' } });
show('sessions', (await api.listSessions({ headers })).length);
await api.createOrganization({ headers, body: { name: 'Acme', slug: 'acme' } });
const { members } = await api.getFullOrganization({ headers });
show(
  'members',
  members.map(({ role, user }) => [role, user.name]),
);
await api.deleteUser({ headers, body: {} });
show('after delete', await api.getSession({ headers }));
