// Who we are: credentials, and the tokens that they are exchanged for.
import { KalamError } from './errors.js';
import { pause, post } from './http.js';
import type { LoginResponse } from './messages.js';
import type { Servers } from './servers.js';

export interface JwtAuthCredentials {
  type: 'jwt';
  token: string;
}
/** Exchanged for a token at `/v1/api/auth/login`. */
export interface BasicAuthCredentials {
  type: 'basic';
  user: string;
  password: string;
}
export type AuthCredentials = JwtAuthCredentials | BasicAuthCredentials;

/** Asked before every connection, and when a token has ended. */
export type AuthProvider = () => AuthCredentials | Promise<AuthCredentials>;

export interface AuthProviderRetryOptions {
  /** 3 */
  maxAttempts?: number;
  /** 250 */
  initialBackoffMs?: number;
  /** 2000 */
  maxBackoffMs?: number;
}

export const Auth = {
  basic: (user: string, password: string): BasicAuthCredentials => ({ type: 'basic', user, password }),
  jwt: (token: string): JwtAuthCredentials => ({ type: 'jwt', token }),
};

/** Whether a provider that failed with this error may succeed when asked again. */
export function isLikelyTransientAuthProviderError(error: unknown): boolean {
  if (error instanceof KalamError) {
    return error.retryable;
  }
  const { name, message } = Object(error) as Partial<Error>;
  return /time.?out|network|socket|connection|unreachable|fetch|\b(429|50[234])\b/i.test(`${name} ${message ?? error}`);
}

/** Asks the provider, several times when it fails for a reason that looks temporary. */
export async function resolveAuthProviderWithRetry(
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

/** What a token says of itself: whose it is, and when it ends, in seconds since 1970. */
export function claims(token: string): { sub?: string; exp?: number } {
  try {
    const bytes = atob(token.split('.')[1]!.replace(/-/g, '+').replace(/_/g, '/'));
    return JSON.parse(new TextDecoder().decode(Uint8Array.from(bytes, (c) => c.charCodeAt(0)))) as object;
  } catch {
    return {};
  }
}

/** The milliseconds that a token still has; for ever, when it does not say. */
export const timeLeft = (token: string): number => (claims(token).exp ?? Infinity) * 1000 - Date.now();

const MINUTE = 60_000;

export interface Tokens {
  /** Another number after each forget(). */
  readonly session: number;
  /** Of the credentials that came last. */
  readonly type: AuthCredentials['type'] | null;
  /** The user of the token in use. */
  readonly me: string | undefined;
  /** Lets the next call ask the provider again: somebody else may be there now. */
  forget(): void;
  /** Forgets them, and ends their session on the server: the cookies of a login go too. */
  logout(): Promise<void>;
  /** Whose credentials they are, as far as they say; asks no server. */
  user(): Promise<string>;
  /** The token in use, or a new one when there is none or it is about to end. */
  current(): Promise<string>;
  /** A new one. `refused`: the one that the server did not accept. */
  fresh(refused?: string): Promise<string>;
  login(): Promise<LoginResponse>;
  /** Exchanges a refresh token for new tokens, which are used from now on. */
  refresh(token: string): Promise<LoginResponse>;
}

/** An AuthProvider that is told which token the server has refused last. */
export type Credentials = (refused?: string) => ReturnType<AuthProvider>;

export function createTokens(servers: Servers, provider: Credentials, retry?: AuthProviderRetryOptions): Tokens {
  let type: Tokens['type'] = null;
  let token = '';
  let lastRefused: string | undefined;
  let owner = ''; // the credentials that `token` is for
  /** Until forget(): then somebody else may be there, and what was asked for before is not kept. */
  let session: { id: number; isKnown?: boolean; asked?: Promise<string> } = { id: 0 };

  // One that ended long ago may be good all the same, when our clock is wrong: the server says.
  const isGood = () => token !== '' && Math.abs(timeLeft(token)) > MINUTE;

  function keep(next: string, by = owner): void {
    token = next;
    owner = by;
    session.isKnown = true;
  }

  async function credentials(): Promise<AuthCredentials> {
    try {
      const found = await resolveAuthProviderWithRetry(() => provider(lastRefused), retry);
      type = found.type;
      return found;
    } catch (cause) {
      throw cause instanceof KalamError ? cause : new KalamError('AUTH_PROVIDER',
        `authProvider failed: ${(cause as Error)?.message ?? cause}`,
        { cause, retryable: isLikelyTransientAuthProviderError(cause) });
    }
  }

  const logIn = ({ user, password }: BasicAuthCredentials) =>
    post<LoginResponse>(servers, '/v1/api/auth/login', { user, password }, { repeatable: servers.others > 0 });

  // The provider is always asked. A login that is still good is not repeated: passwords are slow to check, and a server
  // that has just started has many clients.
  async function ask(): Promise<string> {
    const mine = session;
    const found = await credentials();
    const by = JSON.stringify(found);
    const next = found.type === 'jwt' ? found.token
      : isGood() && by === owner ? token
      : (await logIn(found)).access_token;
    if (mine === session) {
      keep(next, by);
    }
    return next;
  }

  function fresh(refused?: string): Promise<string> {
    lastRefused = refused ?? lastRefused;
    if (token === refused) {
      token = ''; // also for who is asking already
    }
    const mine = session;
    return mine.asked ??= ask().finally(() => (mine.asked = undefined));
  }

  const forget = () => void (session = { id: session.id + 1 });

  return {
    get session() {
      return session.id;
    },
    get type() {
      return type;
    },
    get me() {
      return claims(token).sub;
    },
    async user() {
      const found: AuthCredentials = token && session.isKnown ? { type: 'jwt', token } : await credentials();
      return found.type === 'basic' ? found.user : claims(found.token).sub ?? '';
    },
    fresh,
    current: async () => (isGood() && session.isKnown ? token : fresh()),
    forget,
    async logout() {
      const ended = token;
      token = owner = '';
      forget();
      await post(servers, '/v1/api/auth/logout', undefined, { token: ended, repeatable: true });
    },
    async login() {
      const found = await credentials();
      if (found.type !== 'basic') {
        throw new KalamError('INVALID_INPUT', 'login() needs a user and a password: Auth.basic(user, password)');
      }
      const answer = await logIn(found);
      keep(answer.access_token, JSON.stringify(found));
      return answer;
    },
    async refresh(refreshToken) {
      const answer = await post<LoginResponse>(servers, '/v1/api/auth/refresh', undefined, { token: refreshToken });
      keep(answer.access_token);
      return answer;
    },
  };
}
