// Who is logged in at a client that was made without credentials.
//
// The session, that is, the answer to the last login, is kept in `storage`, which all tabs of a browser share. It is
// read again whenever a token is needed, since another tab may have used the refresh token or logged out. The core
// knows none of this: to it the account is an `authProvider`.
import { timeLeft, type AuthCredentials } from './auth.js';
import type { Core } from './core.js';
import { KalamError, tell } from './errors.js';
import { post, type PostOptions } from './http.js';
import type { LoginResponse, SignupResponse, User } from './messages.js';

export interface AccountOptions {
  /** Keeps who is logged in at a client without credentials. In a page `localStorage`; null: nothing is kept. */
  storage?: {
    getItem(key: string): string | null;
    setItem(key: string, value: string): void;
    removeItem(key: string): void;
  } | null;
}

/** Of a client that was made without `auth` and `authProvider`. */
export interface AccountCalls {
  /** Who is logged in: the same object until that changes. Asks no server. */
  currentUser(): User | null;
  /** Calls back with that, now and whenever it changes, also in another tab. */
  onUser(listener: (user: User | null) => void): () => void;
  /**
   * An anonymous user keeps id and rows. If the address has to be confirmed, `session` is null and `password` is
   * optional: it only lets an anonymous user confirm on another device, by repeating it there.
   */
  signUp(account: { email: string; password?: string }): Promise<SignupResponse>;
  /** Logs in. A client that has a password among its credentials takes no argument, and does so by itself, too. */
  login(account?: { email: string; password: string } | { user: string; password: string }): Promise<LoginResponse>;
  /** Makes an anonymous user, unless somebody is logged in already. */
  loginAnonymously(): Promise<LoginResponse>;
  /** Completes a sign-up with the token of its mail, sets the password, and logs in. */
  confirmEmail(token: string, password: string): Promise<LoginResponse>;
  /** Asks for a mail with a token for `resetPassword`. */
  forgotPassword(email: string): Promise<void>;
  /** Logs in with a new password, and ends the user's other sessions. */
  resetPassword(token: string, password: string): Promise<LoginResponse>;
  /** The same for a user who is logged in. */
  changePassword(old: string, password: string): Promise<LoginResponse>;
}

export interface Account {
  credentials(refused?: string): Promise<AuthCredentials>;
  readonly calls: AccountCalls & Pick<Core, 'logout'> & { refreshToken(token: string): Promise<LoginResponse> };
}

const RENEW_MS = 120_000; // before a token ends; the core asks for another one a minute before

/** What the claims of a user are made of. */
const identity = (user?: User | null) => JSON.stringify([user?.id, user?.role, user?.email, user?.is_anonymous]);

/** A page may be forbidden to keep anything. */
function attempt<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}

export function createAccount({ servers, tokens, live, device, request }: Core, options: AccountOptions): Account {
  let { storage = globalThis.document && attempt(() => localStorage) } = options;
  const key = `kalamdb ${servers.name}`;
  const listeners = new Set<(user: User | null) => void>();
  const load = () => attempt(() => JSON.parse(storage!.getItem(key)!) as LoginResponse | null) ?? null;
  const ask = <T = LoginResponse>(route: string, body?: object, more?: PostOptions) =>
    post<T>(servers, `/v1/api/auth/${route}`, body, more);
  /** Sends the token of an anonymous user with the request, so that the user keeps the account. */
  const askAsGuest = <T>(route: string, body: object) =>
    (current()?.user.is_anonymous ? request<T>(`/v1/api/auth/${route}`, body) : ask<T>(route, body));
  let session = load();
  let user = session?.user ?? null;
  let becomingAnonymous: Promise<LoginResponse> | undefined;

  function adopt(next: LoginResponse | null): void {
    const isOther = next?.user.id !== user?.id;
    session = next;
    if (identity(next?.user) === identity(user)) {
      return;
    }
    user = next?.user ?? null;
    if (isOther) {
      tokens.forget();
    }
    live.restart(isOther, user !== null);
    device?.resume();
    listeners.forEach((listener) => tell(listener, user));
  }

  function keep(next: LoginResponse | null): void {
    attempt(() => storage!.removeItem(key));
    if (next && !attempt(() => [storage!.setItem(key, JSON.stringify(next))])) {
      storage = null; // the session lasts as long as the page
    }
    adopt(next);
  }

  function current(): LoginResponse | null {
    adopt(storage ? load() : session);
    return session;
  }
  globalThis.addEventListener?.('storage', () => current());

  /** Tabs may do so at the same time: the server takes a refresh token again for some seconds. */
  async function refresh({ refresh_token: token, user: { id } }: LoginResponse): Promise<void> {
    const next = await ask('refresh', undefined, { token, repeatable: true }).catch((error: KalamError) => {
      if (error.status !== 401) {
        throw error;
      }
    });
    if (current()?.refresh_token === token) {
      keep(next?.user.id === id ? next : null); // another user is that of a cookie, in place of a token that has ended
    }
  }

  async function credentials(refused?: string): Promise<AuthCredentials> {
    const id = user?.id;
    const found = current();
    if (found && found.access_token === refused) {
      await refresh(found);
    } else if (found && timeLeft(found.access_token) < RENEW_MS) {
      await refresh(found).catch(() => undefined); // without a network it still says who is here
    }
    if (!session) {
      throw new KalamError('NOT_LOGGED_IN', 'not logged in: call login(), signUp() or loginAnonymously()');
    }
    if (session.user.id !== id) {
      throw new KalamError('DISCONNECTED', 'another user has logged in');
    }
    return { type: 'jwt', token: session.access_token };
  }

  /** Whoever was logged in before leaves nothing. The cookies are the new user's already, and must stay. */
  async function enter(next: LoginResponse): Promise<LoginResponse> {
    const before = current();
    keep(next);
    if (before && before.user.id !== next.user.id) {
      const withoutCookies: typeof fetch = (url, init) => fetch(url, { ...init, credentials: 'omit' });
      ask('logout', undefined, { token: before.refresh_token, fetch: withoutCookies }).catch(() => undefined);
      await device?.clear(before.user.id).catch(() => undefined);
    }
    return next;
  }

  return {
    credentials,
    calls: {
      currentUser: () => user,
      onUser(listener) {
        const own = (now: User | null) => listener(now); // the same function may listen twice
        listeners.add(own);
        tell(own, user);
        return () => void listeners.delete(own);
      },
      async signUp(account) {
        const answer = await askAsGuest<SignupResponse>('signup', account);
        await (answer.session && enter(answer.session));
        return answer;
      },
      login: async (account) => enter(await ask('login', account ?? {}, { repeatable: servers.others > 0 })),
      loginAnonymously: async () => current() ?? (becomingAnonymous ??= ask('anonymous')
        .then((made) => current() ?? enter(made)).finally(() => (becomingAnonymous = undefined))),
      confirmEmail: async (token, password) => enter(await askAsGuest('confirm', { token, password })),
      forgotPassword: async (email) => void (await ask('recover', { email }, { repeatable: servers.others > 0 })),
      resetPassword: async (token, password) => enter(await ask('reset', { token, password })),
      changePassword: async (old_password, new_password) =>
        enter(await request('/v1/api/auth/password', { old_password, new_password })),
      refreshToken: async (token) => enter(await ask('refresh', undefined, { token })),
      async logout() {
        const before = current();
        keep(null);
        await (before && Promise.all([
          device?.clear(before.user.id), ask('logout', undefined, { token: before.refresh_token, repeatable: true })]));
      },
    },
  };
}

function refuse(): never {
  throw new KalamError('INVALID_INPUT', 'requires a client made without `auth` or `authProvider`');
}

/** The same calls of a client that has credentials. */
export const withoutAccount = ({ tokens }: Core): AccountCalls => ({
  login: async (account) => (account ? refuse() : tokens.login()),
  currentUser: refuse, onUser: refuse, signUp: refuse, loginAnonymously: refuse, confirmEmail: refuse,
  forgotPassword: refuse, resetPassword: refuse, changePassword: refuse,
});
