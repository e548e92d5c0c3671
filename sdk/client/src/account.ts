// Sign-up, login and logout for a client that was created without credentials.
//
// The session, which is the response to the last login, is saved in `storage`. All tabs of a browser share that
// storage, so the session is read again whenever a token is needed: another tab may have used the refresh token or
// logged out. The core only sees the account as an `authProvider`.
import { timeLeft, type AuthCredentials, type Credentials } from './auth.js';
import type { Core, CoreOptions, LogoutOptions } from './core.js';
import { KalamError, notify } from './errors.js';
import { isUnauthorized, pause, post, type PostOptions } from './http.js';
import type {
  LoginResponse,
  MetadataRequest,
  MetadataResponse,
  SignupRequest,
  SignupResponse,
  User,
} from './messages.js';
import { withDeadline } from './storage.js';
import { unref } from './timers.js';

/**
 * Account methods. They require a client that was created without `auth` and `authProvider`, and otherwise throw a
 * `KalamError` with the code `INVALID_INPUT`. The exception is `login()` without an argument.
 */
export interface AccountCalls {
  /** Returns the logged-in user, or null, without a request. The object stays the same until the user changes. */
  currentUser(): User | null;
  /**
   * Calls `listener` with the current user now, and after every change, including one made in another tab. Returns a
   * function that removes the listener.
   */
  onUser(listener: (user: User | null) => void): () => void;
  /**
   * Creates an account. An anonymous user who signs up retains the same id and rows. If the email address must be
   * confirmed, `session` in the response is null and `password` is optional. The password's only use is then to let an
   * anonymous user confirm the sign-up on another device, by entering the password again there. `data` becomes
   * `raw_user_meta_data` in the table `auth.users`, which must exist. `placement` selects the groups that store the
   * rows of a new account, such as those of one region.
   */
  signUp(account: SignupRequest): Promise<SignupResponse>;
  /** Merges `data` into the metadata of the logged-in user, and returns all of it. A null value removes its key. */
  updateUser(changes: MetadataRequest): Promise<MetadataResponse>;
  /**
   * Logs in. If the client was created with `Auth.basic` credentials, pass no argument; such a client also logs in
   * automatically.
   */
  login(account?: { email: string; password: string } | { user: string; password: string }): Promise<LoginResponse>;
  /** Creates an anonymous user and logs in. Returns the current session instead, unless the server rejects it. */
  loginAnonymously(): Promise<LoginResponse>;
  /** Completes a sign-up with the token from the confirmation email, sets the password, and logs in. */
  confirmEmail(token: string, password: string): Promise<LoginResponse>;
  /** Requests an email that contains a token for `resetPassword`. */
  forgotPassword(email: string): Promise<void>;
  /** Sets a new password with the token from the reset email, logs in, and ends the user's other sessions. */
  resetPassword(token: string, password: string): Promise<LoginResponse>;
  /** Changes the password of the logged-in user, and ends the user's other sessions. */
  changePassword(old: string, password: string): Promise<LoginResponse>;
  /** Requests a token for `confirmEmailChange` at a new address. `password` is required if the account has one. */
  changeEmail(email: string, password?: string): Promise<void>;
  /** Changes the address of the logged-in user, who must be the one that requested the token. */
  confirmEmailChange(token: string): Promise<void>;
  /** Deletes the account of the logged-in user, and logs out. `password` is required if the account has one. */
  deleteAccount(password?: string): Promise<void>;
}

export interface Account {
  readonly credentials: Credentials;
  readonly calls: AccountCalls & Pick<Core, 'logout'> & { refreshToken(token: string): Promise<LoginResponse> };
}

// Tokens are refreshed this long before they expire. The core requests a new one a minute before expiry.
const RENEW_MS = 120_000;
const RETRY_MS = 1000; // the interval between attempts to store a session
const REPLACING_POLLS = 50;
const REPLACING_POLL_MS = 100;

/** Identifies an account. The id is not sufficient, because a new user can get the name of an erased one. */
const accountOf = (user?: User | null) => String([user?.id, user?.created_at]);

/** Returns a string that changes whenever the user's account, role, email or anonymous flag does. */
const identity = (user?: User | null) => JSON.stringify([accountOf(user), user?.role, user?.email, user?.is_anonymous]);

/** Runs `work` and returns undefined if it throws. A browser can deny a page access to its storage. */
function attempt<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}

export function createAccount({ servers, tokens, live, device, keys, request }: Core, options: CoreOptions): Account {
  const { storage = globalThis.document && attempt(() => localStorage) } = options;
  const key = `kalamdb ${servers.name}`;
  if (attempt(() => storage instanceof Promise || 'then' in Object(storage!.getItem(key)))) {
    throw new TypeError('`storage` is asynchronous: pass `await openAsyncStorage(AsyncStorage)`');
  }
  const listeners = new Set<(user: User | null) => void>();
  const read = () => attempt(() => storage!.getItem(key) ?? null);
  const parse = (text?: string | null) => attempt(() => JSON.parse(text!) as LoginResponse | null) ?? null;
  const postAuth = <T = LoginResponse>(route: string, body?: object, more?: PostOptions) =>
    post<T>(servers, `/v1/api/auth/${route}`, body, more);
  /**
   * Posts an authentication request. If the current user is anonymous, the request includes that user's token, so that
   * the server converts the anonymous account instead of creating a new one.
   */
  const postAsGuest = <T>(route: string, body: object) =>
    current()?.user.is_anonymous ? request<T>(`/v1/api/auth/${route}`, body) : postAuth<T>(route, body);
  let stored = read(); // the item as this tab last read or wrote it, or undefined if it is unknown
  let isSaved = true; // false while `session` is newer than the item
  let retryTimer: ReturnType<typeof setTimeout> | undefined;
  let session = parse(stored);
  let user = session?.user ?? null;
  const ownerKey = (id: string) => `${key} owner ${id}`;
  const replacingKey = `${key} replacing`;
  let replacing = 0; // the number of this tab's requests in `replace`
  let anonymousLogin: Promise<LoginResponse> | undefined;

  function adopt(next: LoginResponse | null): void {
    const isOther = accountOf(next?.user) !== accountOf(user);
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
    listeners.forEach((listener) => notify(listener, user));
  }

  /** Replaces the stored session in one step, because another tab would take a missing one for a logout. */
  function write(next: LoginResponse | null): boolean {
    const text = next && JSON.stringify(next);
    try {
      text ? storage?.setItem(key, text) : storage?.removeItem(key);
      stored = text;
      return true;
    } catch {
      return false;
    }
  }

  /** Adopts a session and stores it. After a failure, `current` tries again, because the stored token is obsolete. */
  function persist(next: LoginResponse | null): void {
    isSaved = write(next);
    clearTimeout(retryTimer);
    if (!isSaved) {
      retryTimer = unref(setTimeout(current, RETRY_MS));
      if (next && parse(stored)?.user.id !== next.user.id) {
        write(null); // the next page must not find the previous user
      }
    }
    adopt(next);
  }

  /** Records the account that owns the data which remains on the device under its name. */
  const recordOwner = (owner: User) =>
    attempt(() => (device ?? keys) && storage!.setItem(ownerKey(owner.id), accountOf(owner)));

  /** Deletes the data of a user whose session has ended, except for the queued writes that a later login can send. */
  async function clear(owner: User, { discardWrites }: LogoutOptions = {}): Promise<void> {
    recordOwner(owner);
    const [hasWrites] = await Promise.all([
      device?.clear({ user: owner.id, discardWrites: discardWrites || owner.is_anonymous }),
      keys?.clear(owner.id),
    ]);
    attempt(() => hasWrites || storage!.removeItem(ownerKey(owner.id)));
  }

  /** Removes a session without a logout. Its data remains on the device. */
  function end(owner: User): void {
    attempt(() => storage!.removeItem(replacingKey)); // A tab that was closed may have left it.
    recordOwner(owner);
    persist(null);
  }

  /** Returns the session, after adopting any change by another tab. An unreadable storage changes nothing. */
  function current(): LoginResponse | null {
    const text = read();
    const mayBeNewer = isSaved || stored !== undefined;
    if (text !== undefined && text !== stored && mayBeNewer) {
      stored = text;
      isSaved = true;
      adopt(parse(text));
    } else if (!isSaved) {
      persist(session);
    }
    return session;
  }
  globalThis.addEventListener?.('pagehide', () => current());
  globalThis.addEventListener?.('storage', () => current());

  const isReplacing = () => replacing > 0 || attempt(() => storage!.getItem(replacingKey));

  /** Runs a request that ends the current session and enters a new one. Meanwhile, a rejection is not a logout. */
  async function replace<T>(work: () => Promise<T>): Promise<T> {
    replacing++;
    attempt(() => session && storage!.setItem(replacingKey, '1'));
    try {
      return await work();
    } finally {
      replacing--;
      attempt(() => replacing === 0 && storage!.removeItem(replacingKey));
    }
  }

  /**
   * Renews the session. Several tabs may do this concurrently, because the server accepts a used refresh token for a
   * few more seconds. Later, it takes that token for a stolen one and ends the session, so a retry is never sent once
   * another tab has replaced the token.
   */
  async function refresh({ refresh_token: token, user: owner }: LoginResponse): Promise<void> {
    const isObsolete = () => current()?.refresh_token !== token;
    // A guest renews with the stored token, which is the only way back into the account, until a newer one is stored.
    const saved = parse(stored);
    const isSameGuest = owner.is_anonymous && accountOf(saved?.user) === accountOf(owner);
    const options = { token: isSameGuest ? saved!.refresh_token : token, repeatable: true, isObsolete };
    const next = await postAuth('refresh', undefined, options).catch((error: KalamError) => {
      if (!isUnauthorized(error) && !isObsolete()) {
        throw error;
      }
    });
    // The rejection can arrive before the response with the session that replaces this one. The wait has a limit, because
    // the replacing tab may have been closed, or its own request may be the rejected one.
    for (let i = 0; !next && i < REPLACING_POLLS && isReplacing() && !isObsolete(); i++) {
      await pause(REPLACING_POLL_MS);
    }
    if (!isObsolete()) {
      // If the token has expired, the server may fall back to a cookie, which can belong to a different user.
      next && accountOf(next.user) === accountOf(owner) ? persist(next) : end(owner);
    }
  }

  async function credentials(rejected?: string, needsUserOnly?: boolean): Promise<AuthCredentials> {
    const id = user?.id;
    const found = current();
    // Even an expired token names its user, so reading the device's data never waits for a request.
    const mayRefresh = found && !needsUserOnly;
    if (mayRefresh && found.access_token === rejected) {
      await refresh(found);
    } else if (mayRefresh && timeLeft(found.access_token) < RENEW_MS) {
      // Ignore a failed refresh, because the old token still identifies the user while the client is offline.
      await refresh(found).catch(() => undefined);
    }
    if (!session) {
      throw new KalamError('NOT_LOGGED_IN', 'not logged in: call login(), signUp() or loginAnonymously()');
    }
    if (session.user.id !== id) {
      throw new KalamError('DISCONNECTED', 'the client is now logged in as a different user');
    }
    return { type: 'jwt', token: session.access_token };
  }

  /** Deletes the data of an erased account whose name `heir` has. Rejects if that data may remain on the device. */
  async function clearErased(heir: User): Promise<void> {
    const { id } = heir;
    const last = current()?.user;
    const owner = last?.id === id ? accountOf(last) : attempt(() => storage!.getItem(ownerKey(id)));
    if (owner && owner !== accountOf(heir)) {
      if (last?.id === id) {
        end(last);
      }
      await Promise.all([device?.clear({ user: id, discardWrites: true }), keys?.clear(id)]);
    }
    attempt(() => owner && storage!.removeItem(ownerKey(id)));
  }

  /**
   * Switches to a new session. If a different user was logged in, logs that user out.
   * The logout request omits cookies, because they already belong to the new user.
   */
  async function enter(next: LoginResponse): Promise<LoginResponse> {
    await clearErased(next.user);
    const before = current();
    persist(next);
    if (before && before.user.id !== next.user.id) {
      const withoutCookies: typeof fetch = (url, init) => fetch(url, { ...init, credentials: 'omit' });
      postAuth('logout', undefined, { token: before.refresh_token, fetch: withoutCookies }).catch(() => undefined);
      await clear(before.user).catch(() => undefined);
    }
    return next;
  }

  /** Rejects if the next start could still find the session that was just removed. */
  async function confirmRemoval(): Promise<void> {
    const isRemoved = isSaved || !stored;
    try {
      await (isRemoved ? storage?.flush && withDeadline(storage.flush()) : Promise.reject());
    } catch (cause) {
      throw new KalamError('NOT_STORED', 'cannot remove the session from this device', { cause });
    }
  }

  async function logout(options?: LogoutOptions): Promise<void> {
    const before = current();
    persist(null);
    await Promise.all([
      confirmRemoval(),
      before && clear(before.user, options),
      before && postAuth('logout', undefined, { token: before.refresh_token, repeatable: true }),
    ]);
  }

  /** Changes the account, and reloads the user. */
  async function change(route: string, body: object): Promise<void> {
    await request(`/v1/api/auth/${route}`, body);
    await (session && refresh(session));
  }

  return {
    credentials,
    calls: {
      currentUser: () => user,
      onUser(listener) {
        // a new wrapper per call, so that the Set can hold the same listener twice
        const own = (now: User | null) => listener(now);
        listeners.add(own);
        notify(own, user);
        return () => void listeners.delete(own);
      },
      signUp: (account) =>
        replace(async () => {
          const response = await postAsGuest<SignupResponse>('signup', account);
          await (response.session && enter(response.session));
          return response;
        }),
      updateUser: (changes) => request('/v1/api/auth/metadata', changes),
      login: async (account) =>
        enter(await postAuth('login', account ?? {}, { repeatable: servers.others > 0, isIdempotent: true })),
      async loginAnonymously() {
        if (current()) {
          // This request removes the session if the server rejects it. After any other failure the session remains,
          // because it is the only access to an anonymous account. The timeout lets an offline application start.
          const timeout = new AbortController(); // React Native lacks AbortSignal.timeout
          const timer = setTimeout(() => timeout.abort(), 3000);
          await request('/v1/api/auth/me', undefined, { method: 'GET', signal: timeout.signal }).catch(() => undefined);
          clearTimeout(timer);
        }
        return (
          current() ??
          (anonymousLogin ??= postAuth('anonymous')
            .then((created) => current() ?? enter(created))
            .finally(() => (anonymousLogin = undefined)))
        );
      },
      confirmEmail: (token, password) => replace(async () => enter(await postAsGuest('confirm', { token, password }))),
      forgotPassword: async (email) => void (await postAuth('recover', { email }, { repeatable: servers.others > 0 })),
      resetPassword: (token, password) => replace(async () => enter(await postAuth('reset', { token, password }))),
      changePassword: (old_password, new_password) =>
        replace(async () => enter(await request('/v1/api/auth/password', { old_password, new_password }))),
      changeEmail: (email, password) => change('email', { email, password }),
      confirmEmailChange: (token) => change('email/confirm', { token }),
      deleteAccount: (password) =>
        request('/v1/api/auth/delete', { password }).then(() => logout({ discardWrites: true })),
      refreshToken: async (token) => enter(await postAuth('refresh', undefined, { token })),
      logout,
    },
  };
}

function reject(): never {
  throw new KalamError('INVALID_INPUT', 'account methods require a client created without `auth` or `authProvider`');
}

/** Returns the account methods for a client that has credentials. Only `login()` without an argument works. */
export const withoutAccount = ({ tokens }: Core): AccountCalls => ({
  login: async (account) => (account ? reject() : tokens.login()),
  currentUser: reject,
  onUser: reject,
  signUp: reject,
  updateUser: reject,
  loginAnonymously: reject,
  confirmEmail: reject,
  forgotPassword: reject,
  resetPassword: reject,
  changePassword: reject,
  changeEmail: reject,
  confirmEmailChange: reject,
  deleteAccount: reject,
});
