// Stores the id of the logged-in user for the service worker, which cannot read the session in localStorage.
const cacheName = 'login';

export const readUser = () =>
  caches.match('/user', { cacheName }).then(
    (response) => response?.text(),
    () => undefined,
  );

export async function writeUser(id: string | undefined) {
  await (id ? (await caches.open(cacheName)).put('/user', new Response(id)) : caches.delete(cacheName));
}
