// Uses the PostgreSQL adapter of Auth.js, whose tables the application must create.
import PostgresAdapter from '@auth/pg-adapter';
import { pool, show } from './common.mjs';

const schema = `
  CREATE TABLE IF NOT EXISTS verification_token (
    identifier text NOT NULL, expires timestamptz NOT NULL, token text NOT NULL, PRIMARY KEY (identifier, token));
  CREATE TABLE IF NOT EXISTS accounts (
    id serial PRIMARY KEY, "userId" integer NOT NULL, type varchar(255) NOT NULL, provider varchar(255) NOT NULL,
    "providerAccountId" varchar(255) NOT NULL, refresh_token text, access_token text, expires_at bigint,
    id_token text, scope text, session_state text, token_type text);
  CREATE TABLE IF NOT EXISTS sessions (
    id serial PRIMARY KEY, "userId" integer NOT NULL, expires timestamptz NOT NULL, "sessionToken" varchar(255));
  CREATE TABLE IF NOT EXISTS users (
    id serial PRIMARY KEY, name varchar(255), email varchar(255), "emailVerified" timestamptz, image text)`;
await pool.query(schema);
await pool.query(schema);

const adapter = PostgresAdapter(pool);
const expires = new Date('2040-01-02T03:04:05Z');
const { id, email } = await adapter.createUser({ name: 'Ann', email: 'ann@example.com' });
const account = { userId: id, type: 'oauth', provider: 'github', providerAccountId: '7' };
await adapter.linkAccount(account);
await adapter.updateUser({ id, emailVerified: expires });
show('user', await adapter.getUserByAccount(account));
await adapter.createSession({ sessionToken: 's', userId: id, expires });
show('session', (await adapter.getSessionAndUser('s')).session);
const token = await adapter.createVerificationToken({ identifier: email, token: 't', expires });
show('token', [await adapter.useVerificationToken(token), await adapter.useVerificationToken(token)]);
await adapter.deleteUser(id);
show('after delete', [await adapter.getUserByEmail(email), await adapter.getSessionAndUser('s')]);
