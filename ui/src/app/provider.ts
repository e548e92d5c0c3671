// Login through an identity provider, using the authorization code flow with PKCE. The browser navigates to the
// provider and reloads the console on return, so the verifier is kept in sessionStorage. The server exchanges the code,
// so the console sends no requests to other origins.
import { base } from './server.js';

const KEY = 'kalamdb.login';
const redirect_uri = `${base}/ui/`;

/** PKCE needs `crypto.subtle`, which browsers provide only over HTTPS and on localhost. */
export const canUseProviders = isSecureContext;

const encode = (bytes: Uint8Array) =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replaceAll('=', '');
const random = () => encode(crypto.getRandomValues(new Uint8Array(32)));

/** Saves the login state in sessionStorage and returns the request body for the `authorize` endpoint. */
export async function beginLogin(provider: string) {
  const [state, verifier] = [random(), random()];
  const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(verifier));
  sessionStorage.setItem(KEY, JSON.stringify({ provider, state, verifier, page: location.hash }));
  return { provider, redirect_uri, state, code_challenge: encode(new Uint8Array(digest)) };
}

export const isBackFromProvider = () => new URLSearchParams(location.search).has('state');

/**
 * Validates the provider's redirect and removes the code from the URL. Returns the request body for the `exchange`
 * endpoint and the page that the user originally requested. Throws if the login failed.
 */
export function endLogin() {
  const query = new URLSearchParams(location.search);
  const pending = JSON.parse(sessionStorage.getItem(KEY) ?? '{}') as Record<string, string>;
  const code = query.get('code');
  sessionStorage.removeItem(KEY);
  history.replaceState(null, '', location.pathname);
  if (query.get('state') !== pending.state) {
    throw new Error('the login was not started in this tab; try again');
  }
  if (!code) {
    throw new Error(`the provider rejected the login: ${query.get('error_description') ?? query.get('error')}`);
  }
  const { page, provider, verifier } = pending;
  return { page, body: { provider, redirect_uri, code, iss: query.get('iss'), code_verifier: verifier } };
}
