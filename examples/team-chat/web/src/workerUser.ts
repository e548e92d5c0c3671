// Stores the id of the logged-in user for the service worker, which cannot read the session in localStorage.
const cacheName = 'login';

export async function readUser() {
  const response = await caches.match('/user', { cacheName }).catch(() => undefined);
  return response?.text();
}

export async function writeUser(id: string | undefined) {
  await (id ? (await caches.open(cacheName)).put('/user', new Response(id)) : caches.delete(cacheName));
}
