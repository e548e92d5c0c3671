/// <reference lib="webworker" />
// The service worker, which opens the page without a network and shows push notifications. It handles no request to
// the database, because the SDK stores the rows and the queued writes itself.
import { PrecacheFallbackPlugin, precacheAndRoute } from 'workbox-precaching';
import { registerRoute } from 'workbox-routing';
import { NetworkOnly } from 'workbox-strategies';
import { readUser } from './workerUser';

declare const self: ServiceWorkerGlobalScope;

self.addEventListener('install', () => self.skipWaiting());
self.addEventListener('activate', (event) => event.waitUntil(self.clients.claim()));

if (import.meta.env.PROD) {
  // The network comes first, so one reload shows a new release. The stored page always matches the stored scripts.
  const fetchDidSucceed = async ({ response }: { response: Response }) =>
    response.status < 500 ? response : Promise.reject(new Error(`status ${response.status}`));
  const plugins = [{ fetchDidSucceed }, new PrecacheFallbackPlugin({ fallbackURL: 'index.html' })];
  const network = new NetworkOnly({ networkTimeoutSeconds: 3, plugins });
  registerRoute(({ url, sameOrigin }) => sameOrigin && url.pathname === '/', network);
  precacheAndRoute(self.__WB_MANIFEST); // The build inserts the list of its files.
}

/** Shows a notification for every push, as Safari requires. One for another user has no text and no link. */
async function show({ user, room, message, title, body }: Record<string, string | undefined>) {
  const isForUser = user !== undefined && user === (await readUser());
  // Notifications with the same tag replace each other, so a repeated push is harmless.
  const options = isForUser ? { title, body, tag: message, data: { room, message } } : { tag: 'other' };
  await self.registration.showNotification(options.title ?? 'New message', { icon: '/icon-192.png', ...options });

  if (isForUser && user !== (await readUser())) {
    (await self.registration.getNotifications({ tag: message })).forEach((one) => one.close()); // just logged out
  }
  for (const page of await self.clients.matchAll()) {
    page.postMessage('notified'); // The page closes the notification if it shows that room.
  }
}
self.addEventListener('push', (event) => event.waitUntil(show(event.data?.json() ?? {})));
self.addEventListener('message', (event) => event.waitUntil(show(event.data))); // from a page without push

async function openMessage(data: Record<string, string> | null) {
  const url = data ? `/#${new URLSearchParams(data)}` : '/';
  const [page] = await self.clients.matchAll({ type: 'window' });
  await (page ? Promise.all([page.focus(), page.navigate(url)]) : self.clients.openWindow(url));
}
self.addEventListener('notificationclick', (event) => {
  event.notification.close();
  event.waitUntil(openMessage(event.notification.data));
});
