// Subscribes the device to push notifications, and unsubscribes it when its user changes.
import { useLiveQuery } from '@kalamdb/react';
import { useEffect, useState } from 'react';
import { client, ignore } from './client';
import { IconButton } from './icons';
import { ADD_DEVICE, MUTE, MUTED, PUSH_KEY, UNMUTE } from './queries';
import { save } from './Unsaved';
import { Alert, useAction } from './ui';
import { readUser, writeUser } from './workerUser';

export const findWorker = async () => navigator.serviceWorker?.getRegistration();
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

/** Subscribes unless the browser already has, and registers the device with the session of the access token. */
async function register(applicationServerKey: string) {
  const { pushManager } = await navigator.serviceWorker.ready;
  const { endpoint, keys } = (await pushManager.subscribe({ userVisibleOnly: true, applicationServerKey })).toJSON();
  const claims = (await client.accessToken()).split('.')[1];
  const { sid } = JSON.parse(atob(claims.replaceAll('-', '+').replaceAll('_', '/')));
  await client.sql(ADD_DEVICE, [endpoint!, keys!.p256dh, keys!.auth, sid], { repeatable: true });
}

/** Returns true if `subscribe` has failed because the subscription is for earlier keys, as after a reset. */
const hasOtherKey = (error: Error) => error.name === 'InvalidStateError';

/** Shows a button that enables notifications. Without push, they appear only while the page is open. */
export function EnableNotifications({ isLive }: { isLive: boolean }) {
  const permission = globalThis.Notification?.permission;
  const [offer, setOffer] = useState<string | null>(); // the backend's public key, if the device can subscribe
  const { run, busy, error } = useAction();

  // A new password starts a new session and reconnects, so each connection registers the device again.
  useEffect(() => {
    async function check() {
      await Promise.all([navigator.serviceWorker.ready, userChanged]);
      const [{ key }] = await client.sql(PUSH_KEY);
      const subscription = await findSubscription();
      if (key && subscription) {
        await register(key).catch((e) => (hasOtherKey(e) ? subscription.unsubscribe() : Promise.reject(e)));
      }
      setOffer((await findSubscription()) ? null : key);
    }
    if (isLive && 'PushManager' in globalThis) {
      check().catch(console.warn);
    }
  }, [isLive]);

  // Browsers accept a request for the permission only after a click.
  async function enable() {
    if ((await Notification.requestPermission()) === 'granted' && offer) {
      await register(offer);
      setOffer(null);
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
