// Subscribes the device to push notifications, and unsubscribes it when its user changes.
import { useLiveQuery } from '@kalamdb/react';
import { useEffect, useState } from 'react';
import { client, ignore } from './client';
import { IconButton } from './icons';
import { readUser, writeUser } from './login';
import { ADD_DEVICE, MUTE, MUTED, PUSH_KEY, UNMUTE } from './queries';
import { save } from './Unsaved';
import { Alert, useAction } from './ui';

const findWorker = async () => navigator.serviceWorker?.getRegistration();
export const findSubscription = async () => (await findWorker())?.pushManager?.getSubscription();
const findNotifications = async () => (await (await findWorker())?.getNotifications?.()) ?? [];

/** Unsubscribes the previous user, even without a network. The backend removes the device at its next push. */
async function changeUser(id: string | undefined) {
  if (!id || id !== (await readUser())) {
    await writeUser(undefined); // From here on, the service worker shows no text.
    (await findNotifications()).forEach((one) => one.close());
    await (await findSubscription())?.unsubscribe().catch(ignore);
    await writeUser(id);
  }
}
let userChanged = Promise.resolve();
client.onUser((user) => {
  userChanged = userChanged.then(() => changeUser(user?.id)).catch(console.warn);
});

/** Registers a subscription for the current session, whose id is a claim of the access token. */
async function register(subscription: PushSubscription) {
  const { keys } = subscription.toJSON();
  const claims = (await client.accessToken()).split('.')[1];
  const { sid } = JSON.parse(atob(claims.replaceAll('-', '+').replaceAll('_', '/')));
  await client.sql(ADD_DEVICE, [subscription.endpoint, keys!.p256dh, keys!.auth, sid], { repeatable: true });
}

/** Returns the backend's public key for which a subscription was created, in base64url. */
function keyOf({ options }: PushSubscription) {
  const base64 = btoa(String.fromCharCode(...new Uint8Array(options.applicationServerKey!)));
  return base64.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}

/** Shows a button that enables notifications. Without push, they appear only while the page is open. */
export function EnableNotifications({ isLive }: { isLive: boolean }) {
  const [permission, setPermission] = useState(globalThis.Notification?.permission);
  const [offer, setOffer] = useState<{ manager: PushManager; key: string }>();
  const { run, busy, error } = useAction();

  // A new password starts a new session and reconnects, so each connection registers the device again.
  useEffect(() => {
    async function check() {
      const { pushManager: manager } = await navigator.serviceWorker.ready;
      await userChanged;
      const [{ key }] = await client.sql(PUSH_KEY);
      const subscription = await manager.getSubscription();
      if (subscription && (!key || key === keyOf(subscription))) {
        await register(subscription);
      } else {
        await subscription?.unsubscribe(); // The push service would reject the new keys, as after a reset.
        setOffer(key ? { manager, key } : undefined);
      }
    }
    if (isLive && 'PushManager' in globalThis) {
      check().catch(console.warn);
    }
  }, [isLive]);

  // Browsers accept a request for the permission only after a click.
  async function enable() {
    const choice = await Notification.requestPermission();
    setPermission(choice);
    if (offer && choice === 'granted') {
      await register(await offer.manager.subscribe({ userVisibleOnly: true, applicationServerKey: offer.key }));
      setOffer(undefined);
    }
  }
  return (
    <>
      <Alert error={error} />
      {(permission === 'default' || (permission === 'granted' && offer)) && (
        <button disabled={busy} onClick={() => run(enable)}>
          {offer ? 'Notify me of direct messages and mentions' : 'Notify me of mentions'}
        </button>
      )}
    </>
  );
}

/** Closes the notifications of a room while it is visible. */
export function useCloseNotifications(room: string) {
  useEffect(() => {
    async function close() {
      const shown = document.hidden ? [] : await findNotifications().catch(() => []);
      shown.filter(({ data }) => data?.room === room).forEach((one) => one.close());
    }
    const listening = new AbortController();
    document.addEventListener('visibilitychange', close, { signal: listening.signal });
    navigator.serviceWorker?.addEventListener('message', close, { signal: listening.signal });
    close();
    return () => listening.abort();
  }, [room]);
}

export function Mute({ room }: { room: string }) {
  const isMuted = useLiveQuery(MUTED, [room]).rows.length > 0;
  const toggle = () => save(() => client.sql(isMuted ? UNMUTE : MUTE, [room]));
  return <IconButton icon={isMuted ? 'muted' : 'bell'} title={isMuted ? 'Unmute' : 'Mute'} onClick={toggle} />;
}
