// Who we are. The access token lives in memory only; a reload, and its end, get a new one by the HttpOnly cookie. When
// the session itself has ended, the page stays as it is and whatever waits for the server goes on after a login.
import { signal } from '@preact/signals';
import { Auth, KalamError, type AuthCredentials, type LoginResponse, type User } from '@kalamdb/client';
import { post } from '@kalamdb/client/http';
import { createServers } from '@kalamdb/client/servers';
import { nameOfAccount } from './account.js';
import { beginLogin, endLogin, isBackFromProvider } from './provider.js';
import { go } from './route.js';
import { base, connect } from './server.js';
import { stored } from './settings.js';

export type Session =
  | { state: 'starting' }
  /** Nobody has a password yet. */
  | { state: 'new' }
  | { state: 'out'; why?: string }
  /** `ended`: a login is needed to go on. */
  | { state: 'in'; user: User; ended?: boolean };

export const session = signal<Session>({ state: 'starting' });

/** Names of the identity providers at which one can log in. */
export const providers = signal<string[]>([]);

/** Who was here last: whether it is worth asking for a new token, and the name in the form. */
const lastUser = stored('user', '');
export const nameOfLast = () => lastUser.value;

const tabs = new BroadcastChannel('kalamdb');
let token: string | undefined;
let loggedIn: (() => void) | undefined;

const servers = createServers(base);
const call = <T>(path: string, body?: unknown) => post<T>(servers, `/v1/api/auth/${path}`, body, { token });

function enter({ user, access_token }: LoginResponse): void {
  const { value } = session;
  token = access_token;
  lastUser.value = nameOfAccount({ user_id: user.id, email: user.email });
  if (value.state === 'in' && value.user.id !== user.id) {
    session.value = { state: 'starting' }; // nothing of the other user's page may stay
    location.reload();
    return;
  }
  session.value = { state: 'in', user };
  loggedIn?.();
}

async function renew(): Promise<void> {
  token = undefined;
  enter(await call<LoginResponse>('refresh'));
}

/** What the client asks before each connection, and when a token is about to end or was refused. */
async function credentials(): Promise<AuthCredentials> {
  if (!token) {
    try {
      await renew();
    } catch (error) {
      const { value } = session;
      if ((error as KalamError).status !== 401 || value.state !== 'in') {
        throw error;
      }
      session.value = { ...value, ended: true };
      void askStatus();
      await new Promise<void>((done) => (loggedIn = done));
    }
  }
  const fresh = token!;
  token = undefined;
  return Auth.jwt(fresh);
}

export async function logIn(user: string, password: string): Promise<void> {
  enter(await call<LoginResponse>('login', { user, password }));
}

/** Leaves the page. */
export async function logInAt(provider: string): Promise<void> {
  location.assign((await call<{ url: string }>('authorize', await beginLogin(provider))).url);
}

/** Creates the first administrator and sets root's password. */
export async function setUp(user: string, password: string, rootPassword: string): Promise<void> {
  await call('setup', { user, password, root_password: rootPassword });
}

export async function changePassword(old: string, fresh: string): Promise<void> {
  await renew(); // the token that there was is with the client
  enter(await call<LoginResponse>('password', { old_password: old, new_password: fresh }));
}

/** Of all tabs; the others first, which would ask with a token that is none any more. */
export async function logOut(): Promise<void> {
  lastUser.value = '';
  tabs.postMessage('out');
  await call('logout').catch(() => undefined); // the cookies' tokens end by themselves
  location.reload();
}
tabs.onmessage = () => location.reload();

/** What `kalam ui` puts into the address: good for one login. */
const codeInAddress = () => /^#code=(\w+)$/.exec(location.hash)?.[1];
addEventListener('hashchange', () => codeInAddress() && location.reload()); // pasted into a page that stands

/** Whether the server is new; finds the providers. */
async function askStatus(): Promise<boolean> {
  const status: { needs_setup?: boolean; providers?: { name: string }[] } =
    await fetch(`${base}/v1/api/auth/status`).then((r) => r.json(), () => ({}));
  providers.value = status.providers?.map(({ name }) => name) ?? [];
  return Boolean(status.needs_setup);
}

export async function start(): Promise<void> {
  const code = codeInAddress();
  const back = isBackFromProvider();
  let why: string | undefined;
  connect(credentials);
  try {
    if (code) {
      go('#/', { replace: true }); // nothing of it stays in the history
      return enter(await call<LoginResponse>('login', { code }));
    }
    if (back) {
      const { page, body } = endLogin();
      go(page || '#/', { replace: true });
      return enter(await call<LoginResponse>('exchange', body));
    }
    if (lastUser.value) {
      return await renew();
    }
  } catch (error) {
    const { status, message } = error as KalamError;
    if (status !== 401 || back) {
      session.value = { state: 'out', why: message };
      void askStatus();
      return;
    }
    why = code && message;
  }
  session.value = (await askStatus()) ? { state: 'new' } : { state: 'out', why };
}

/** Whether the user may see what concerns everybody. */
export function isAdmin(): boolean {
  const { value } = session;
  return value.state === 'in' && (value.user.role === 'dba' || value.user.role === 'system');
}

/** The least role: it writes rows of its own, makes no tables, and has of shared ones what policies open. */
export function isUser(): boolean {
  const { value } = session;
  return value.state === 'in' && value.user.role === 'user';
}
