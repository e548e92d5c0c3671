// Credentials, and the access tokens that they are exchanged for.
import { KalamError } from './errors.js';
import { pause, post } from './http.js';
import type { LoginResponse } from './messages.js';
import type { Servers } from './servers.js';

export interface JwtAuthCredentials {
  type: 'jwt';
  token: string;
}
/** A user name and password, which the client exchanges for a token at `/v1/api/auth/login`. */
export interface BasicAuthCredentials {
  type: 'basic';
  user: string;
  password: string;
}
export type AuthCredentials = JwtAuthCredentials | BasicAuthCredentials;

/** Supplies credentials. The client calls it before every connection, and when its token has expired. */
export type AuthProvider = () => AuthCredentials | Promise<AuthCredentials>;

interface AuthProviderRetryOptions {
  /** The maximum number of calls to the provider. The default is 3. */
  maxAttempts?: number;
  /** The delay before the second call in milliseconds, which doubles with each attempt. The default is 250. */
  initialBackoffMs?: number;
  /** The maximum delay between calls in milliseconds. The default is 2000. */
  maxBackoffMs?: number;
}

/** Creates credentials for the `auth` option, or for an `authProvider` to return. */
export const Auth = {
  basic: (user: string, password: string): BasicAuthCredentials => ({ type: 'basic', user, password }),
  jwt: (token: string): JwtAuthCredentials => ({ type: 'jwt', token }),
};

/** Returns true if a provider that threw this error may succeed when it is called again. */
function isLikelyTransientAuthProviderError(error: unknown): boolean {
  if (error instanceof KalamError) {
    return error.retryable;
  }
  const { name, message } = Object(error) as Partial<Error>;
  return /time.?out|network|socket|connection|unreachable|offline|fetch|\b(load failed|429|50[234])\b/i.test(
    `${name} ${message ?? error}`,
  );
}

/**
 * Calls the provider, and retries with exponential backoff after errors that look transient. Rejects with the last
 * error.
 */
async function resolveAuthProviderWithRetry(
  provider: AuthProvider,
  { maxAttempts = 3, initialBackoffMs = 250, maxBackoffMs = 2000 }: AuthProviderRetryOptions = {},
): Promise<AuthCredentials> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await provider();
    } catch (error) {
      if (attempt >= maxAttempts || !isLikelyTransientAuthProviderError(error)) {
        throw error;
      }
      await pause(Math.min(maxBackoffMs, initialBackoffMs * 2 ** (attempt - 1)));
    }
  }
}

export interface TokenClaims {
  /** The user. */
  sub?: string;
  /** The expiry in seconds since 1970. */
  exp?: number;
  iss?: string;
  /** In the server's own tokens, a counter that is incremented whenever the account's sessions are ended. */
  epoch?: number;
}

/** The most recently decoded token, because every request needs the claims of its token. */
let latestToken = '';
let latestClaims: TokenClaims = {};

/** Decodes a JWT's claims without verifying them. Returns an empty object if the token is malformed. */
export function claims(token: string): Readonly<TokenClaims> {
  if (token === latestToken) {
    return latestClaims;
  }
  try {
    const bytes = atob(token.split('.')[1]!.replace(/-/g, '+').replace(/_/g, '/'));
    // React Native lacks TextDecoder, so the UTF-8 is decoded by way of percent-encoding.
    const escaped = bytes.replace(/[%\x80-\xff]/g, (c) => `%${c.charCodeAt(0).toString(16)}`);
    latestClaims = JSON.parse(decodeURIComponent(escaped));
    latestToken = token;
    return latestClaims;
  } catch {
    return {};
  }
}

/** Returns the milliseconds until a token expires, or Infinity if it has no expiry. */
export const timeLeft = (token: string): number => (claims(token).exp ?? Infinity) * 1000 - Date.now();

const MINUTE = 60_000;

export interface Tokens {
  /** A counter that every forget() increments. Callers compare it to detect that the user may have changed. */
  readonly session: number;
  /** The user id in the most recent token, even if the server has rejected that token. */
  readonly me: string | undefined;
  /** The user id of each name or email address that has logged in with a password. */
  readonly ids: ReadonlyMap<string | undefined, string>;
  /** Is called when a token arrives. `isOther` is true if its user differs from that of the previous one. */
  onToken?(isOther: boolean, token: string): void;
  /** Makes the next request call the provider again, because a different user may have logged in. */
  forget(): void;
  /** Discards the tokens and ends their session on the server, which also deletes the login cookies. */
  logout(): Promise<void>;
  /** Returns the user that the credentials name, without a request. Before a login, this may be an email address. */
  user(): Promise<string>;
  /** Works like `user`, but returns all claims. Before a login with a password, there is only `sub`. */
  identify(): Promise<TokenClaims>;
  /** Returns true if two results of `user` are equal, or if a login has shown that they name the same user. */
  isSameUser(a?: string, b?: string): boolean;
  /** Returns the current token, or obtains a new one if there is none or it is about to expire. */
  current(): Promise<string>;
  /**
   * Calls the provider and returns a token for its credentials. `rejected` is a token that the server did not accept,
   * and must not be reused.
   */
  renew(rejected?: string): Promise<string>;
  login(): Promise<LoginResponse>;
  /** Exchanges a refresh token for new tokens, which later requests use. */
  refresh(token: string): Promise<LoginResponse>;
}

/**
 * An AuthProvider that also receives the token that the server rejected most recently. With `needsUserOnly`, the caller
 * will not send the token, so it may be expired or rejected.
 */
export type Credentials = (rejected?: string, needsUserOnly?: boolean) => ReturnType<AuthProvider>;

export function createTokens(servers: Servers, provider: Credentials, retry?: AuthProviderRetryOptions): Tokens {
  let token = '';
  let me: string | undefined;
  let lastRejected: string | undefined;
  const ids = new Map<string | undefined, string>();
  let owner = ''; // the credentials that `token` was obtained with, as JSON
  /**
   * The state of the current login. forget() replaces this object because the user may have changed. A token that
   * arrives for a request from before the replacement is not stored.
   */
  let session: { id: number; isKnown?: boolean; task?: Promise<string> } = { id: 0 };

  // A token counts as invalid only within a minute of its expiry time. One that appears to have expired earlier is
  // still sent for the server to check, because the local clock may be wrong.
  const isValid = () => token !== '' && Math.abs(timeLeft(token)) > MINUTE;

  function setToken(next: string, by = owner): void {
    const before = me;
    token = next;
    me = claims(next).sub;
    owner = by;
    session.isKnown = true;
    tokens.onToken?.(me !== before, next);
  }

  async function credentials(needsUserOnly?: boolean): Promise<AuthCredentials> {
    try {
      return await resolveAuthProviderWithRetry(() => provider(lastRejected, needsUserOnly), retry);
    } catch (cause) {
      throw cause instanceof KalamError
        ? cause
        : new KalamError('AUTH_PROVIDER', `authProvider failed: ${(cause as Error)?.message ?? cause}`, {
            cause,
            retryable: isLikelyTransientAuthProviderError(cause),
          });
    }
  }

  async function logIn({ user, password }: BasicAuthCredentials): Promise<LoginResponse> {
    const options = { repeatable: servers.others > 0, isIdempotent: true, isHedged: true };
    const response = await post<LoginResponse>(servers, '/v1/api/auth/login', { user, password }, options);
    ids.set(user, response.user.id);
    return response;
  }

  // Calls the provider and returns a token. A valid token for the same password is reused, because password checks are
  // slow and all clients reconnect at once after a server restart.
  async function fetchToken(): Promise<string> {
    const mine = session;
    const found = await credentials();
    const by = JSON.stringify(found);
    let next = token;
    if (found.type === 'jwt') {
      next = found.token;
    } else if (!isValid() || by !== owner) {
      next = (await logIn(found)).access_token;
    }
    if (mine === session) {
      setToken(next, by);
    }
    return next;
  }

  function renew(rejected?: string): Promise<string> {
    lastRejected = rejected ?? lastRejected;
    if (token === rejected) {
      // Discard the rejected token, so that a token request that is already in progress cannot reuse it either.
      token = '';
    }
    const mine = session;
    return (mine.task ??= fetchToken().finally(() => (mine.task = undefined)));
  }

  const forget = () => void (session = { id: session.id + 1 });

  const tokens: Tokens = {
    get session() {
      return session.id;
    },
    get me() {
      return me;
    },
    user: async () => (await tokens.identify()).sub ?? '',
    async identify() {
      const found: AuthCredentials = token && session.isKnown ? { type: 'jwt', token } : await credentials(true);
      if (found.type === 'jwt') {
        return claims(found.token);
      }
      return token && owner === JSON.stringify(found) ? claims(token) : { sub: found.user };
    },
    isSameUser: (a, b) => (ids.get(a) ?? a) === (ids.get(b) ?? b),
    ids,
    renew,
    current: async () => (isValid() && session.isKnown ? token : renew()),
    forget,
    async logout() {
      const ended = token;
      token = owner = '';
      me = undefined;
      forget();
      await post(servers, '/v1/api/auth/logout', undefined, { token: ended, repeatable: true });
    },
    async login() {
      const found = await credentials();
      if (found.type !== 'basic') {
        throw new KalamError('INVALID_INPUT', 'login() requires Auth.basic(user, password)');
      }
      const response = await logIn(found);
      setToken(response.access_token, JSON.stringify(found));
      return response;
    },
    async refresh(refreshToken) {
      const response = await post<LoginResponse>(servers, '/v1/api/auth/refresh', undefined, { token: refreshToken });
      setToken(response.access_token);
      return response;
    },
  };
  return tokens;
}
