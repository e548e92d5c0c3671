// A login at an identity provider, by code with PKCE. The page leaves for the provider and is loaded again on its way
// back; the tab's storage keeps the verifier meanwhile. The server exchanges the code, so the page asks nobody else.
import { base } from './server.js';

const KEY = 'kalamdb.login';
const redirect_uri = `${base}/ui/`;

/** Browsers give a page the hash function only over HTTPS and on localhost. */
export const canUseProviders = isSecureContext;

const encode = (bytes: Uint8Array) =>
  btoa(String.fromCharCode(...bytes)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
const random = () => encode(crypto.getRandomValues(new Uint8Array(32)));

/** The body for `authorize`. */
export async function beginLogin(provider: string) {
  const [state, verifier] = [random(), random()];
  const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(verifier));
  sessionStorage.setItem(KEY, JSON.stringify({ provider, state, verifier, page: location.hash }));
  return { provider, redirect_uri, state, code_challenge: encode(new Uint8Array(digest)) };
}

export const isBackFromProvider = () => new URLSearchParams(location.search).has('state');

/** The body for `exchange`, and the page that was asked for. Takes the code out of the address. */
export function endLogin() {
  const query = new URLSearchParams(location.search);
  const begun = JSON.parse(sessionStorage.getItem(KEY) ?? '{}') as Record<string, string>;
  const code = query.get('code');
  sessionStorage.removeItem(KEY);
  history.replaceState(null, '', location.pathname);
  if (query.get('state') !== begun.state) {
    throw new Error('This login was not begun in this tab. Try again.');
  }
  if (!code) {
    throw new Error(`The provider has refused the login: ${query.get('error_description') ?? query.get('error')}`);
  }
  const { page, provider, verifier } = begun;
  return { page, body: { provider, redirect_uri, code, iss: query.get('iss'), code_verifier: verifier } };
}
