// Credentials as headers. The client does this by itself.
import type { AuthCredentials } from '../auth.js';

type Maybe = AuthCredentials | null | undefined;

export const isBasicAuth = (auth: Maybe): auth is Extract<AuthCredentials, { type: 'basic' }> => auth?.type === 'basic';
export const isJwtAuth = (auth: Maybe): auth is Extract<AuthCredentials, { type: 'jwt' }> => auth?.type === 'jwt';
export const isAuthenticated = (auth: Maybe): auth is AuthCredentials => isBasicAuth(auth) || isJwtAuth(auth);

/** Base64 of both, in UTF-8, as `Authorization: Basic` has it. */
export const encodeBasicAuth = (user: string, password: string): string =>
  btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)));

/** `Bearer …`, or nothing without credentials. Passwords are exchanged for a token first: see `login`. */
export function buildAuthHeader(auth: Maybe): string | undefined {
  if (isBasicAuth(auth)) {
    throw new TypeError('a token is required: call client.login()');
  }
  return auth ? `Bearer ${auth.token}` : undefined;
}
