// Simulates an OAuth client and its user's browser, one step of the flow at a time.
import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';

export const REDIRECT_URI = 'http://127.0.0.1:7777/back';
export const PASSWORD = 'Long-Enough-7!';
type OAuthResponse = Record<string, string | undefined>;

export async function register(server: string, client: Record<string, unknown> = {}): Promise<OAuthResponse> {
  const body = JSON.stringify({ client_name: 'Test', redirect_uris: [REDIRECT_URI], ...client });
  const reply = await fetch(`${server}/oauth/register`, { method: 'POST', body });
  const json = (await reply.json()) as OAuthResponse;
  assert.equal(reply.status, json.error ? 400 : 201);
  return json;
}

/** Submits the consent form of the authorization page at `page`. */
export function consent(page: URL, fields: Record<string, string>): Promise<Response> {
  const body = new URLSearchParams({ request: page.search.slice(1), ...fields });
  return fetch(new URL('consent', page), { method: 'POST', body, redirect: 'manual' });
}

/** Signs in on the authorization page with the checkboxes in `boxes` selected. Returns the redirect URL. */
export async function allow(page: URL, user: string, boxes = ['write']): Promise<URL> {
  const reply = await consent(page, { user, password: PASSWORD, ...Object.fromEntries(boxes.map((b) => [b, 'on'])) });
  assert.equal(reply.status, 303, await reply.text());
  return new URL(reply.headers.get('location')!);
}

export class SignIn {
  code = '';
  private constructor(
    readonly url: URL,
    private readonly verifier: string,
  ) {}

  static async begin(server: string, client: Record<string, unknown> = {}, more: Record<string, string> = {}) {
    const { client_id, redirect_uris } = await register(server, client);
    const verifier = randomBytes(32).toString('base64url');
    const query = new URLSearchParams({
      response_type: 'code',
      client_id: client_id!,
      redirect_uri: redirect_uris![0]!,
      code_challenge_method: 'S256',
      code_challenge: createHash('sha256').update(verifier).digest('base64url'),
      ...more,
    });
    return new SignIn(new URL(`${server}/oauth/authorize?${query}`), verifier);
  }

  async allow(user: string, boxes?: string[]): Promise<URL> {
    const back = await allow(this.url, user, boxes);
    this.code = back.searchParams.get('code')!;
    return back;
  }

  async exchange(change: Record<string, string> = {}, server = this.url.origin): Promise<OAuthResponse> {
    const { client_id, redirect_uri } = Object.fromEntries(this.url.searchParams);
    const body = new URLSearchParams({
      grant_type: 'authorization_code',
      code: this.code,
      client_id: client_id!,
      redirect_uri: redirect_uri!,
      code_verifier: this.verifier,
      ...change,
    });
    const reply = await fetch(`${server}/oauth/token`, { method: 'POST', body });
    const json = (await reply.json()) as OAuthResponse;
    assert.equal(reply.status, json.error ? 400 : 200, JSON.stringify(json));
    assert.equal(reply.headers.get('cache-control'), 'no-store');
    return json;
  }
}
