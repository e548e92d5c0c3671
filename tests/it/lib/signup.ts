// Calls the endpoints under /v1/api/auth as an unauthenticated client, and reads the emails that they queue.
import assert from 'node:assert/strict';
import { assertBodyDescribed } from './described.js';
import { Client } from './http.js';
import type { Server } from './server.js';

export interface Session {
  user: { id: string; role: string; email: string | null; is_anonymous?: boolean };
  access_token: string;
  refresh_token: string;
}
export interface AuthResponse extends Session {
  http: number;
  session: Session | null;
  error?: string;
  message?: string;
}
export interface Mail {
  type: string;
  email: string;
  user_id: string;
  token: string;
  expires_at: string;
  link?: string;
  code?: string;
  resets_credentials?: true;
}

export async function callAuth(
  server: Server,
  route: string,
  body?: object,
  headers: object = {},
): Promise<AuthResponse> {
  const path = `/v1/api/auth/${route}`;
  const reply = await fetch(server.url + path, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify(body),
  });
  const json = (await reply.json()) as AuthResponse;
  assertBodyDescribed('POST', path, reply.status, json);
  return { ...json, http: reply.status };
}

/** Calls an authentication endpoint, and asserts that it returns status 200. */
export async function authOk(...call: Parameters<typeof callAuth>): Promise<AuthResponse> {
  const response = await callAuth(...call);
  assert.equal(response.http, 200, JSON.stringify(response));
  return response;
}

export async function authFails(pending: Promise<AuthResponse>, http: number, error: string): Promise<void> {
  const response = await pending;
  assert.deepEqual([response.http, response.error], [http, error], response.message);
}

export const bearer = (token: string) => ({ authorization: `Bearer ${token}` });
export const clientOf = (server: Server, { user, access_token }: Session) =>
  new Client(
    () => server.url,
    () => access_token,
    user.id,
  );

/** Returns all emails that were queued for one address, oldest first. */
export async function mailsTo(server: Server, email: string): Promise<Mail[]> {
  const messages = await server.root().objects('CONSUME FROM auth.mails FROM EARLIEST LIMIT 1000');
  return messages.map(({ payload }) => JSON.parse(String(payload)) as Mail).filter((mail) => mail.email === email);
}
export const lastToken = async (server: Server, email: string) => (await mailsTo(server, email)).at(-1)!.token;
