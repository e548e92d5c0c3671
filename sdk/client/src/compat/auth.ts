// Legacy helpers that turn credentials into HTTP headers. Applications do not need them, because the client sets its
// own headers.
import type { AuthCredentials } from '../auth.js';

type Maybe = AuthCredentials | null | undefined;

export const isBasicAuth = (auth: Maybe): auth is Extract<AuthCredentials, { type: 'basic' }> => auth?.type === 'basic';
export const isJwtAuth = (auth: Maybe): auth is Extract<AuthCredentials, { type: 'jwt' }> => auth?.type === 'jwt';
export const isAuthenticated = (auth: Maybe): auth is AuthCredentials => isBasicAuth(auth) || isJwtAuth(auth);

/** Returns `user:password` as base64-encoded UTF-8, which is the format of `Authorization: Basic`. */
export const encodeBasicAuth = (user: string, password: string): string =>
  btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)));

/**
 * Returns `Bearer …` for a token, or undefined without credentials. Throws a `TypeError` for a password, which `login`
 * must first exchange for a token.
 */
export function buildAuthHeader(auth: Maybe): string | undefined {
  if (isBasicAuth(auth)) {
    throw new TypeError('a token is required: call client.login()');
  }
  return auth ? `Bearer ${auth.token}` : undefined;
}
