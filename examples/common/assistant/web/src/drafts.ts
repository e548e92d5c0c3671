// Keeps unsent texts and images on the device, until they are sent or their user logs out. A draft belongs to the tab
// that holds its lock, so tabs never overwrite each other. After that tab has closed or reloaded, the next one takes it.
import type { User } from '@kalamdb/client';
import { useSyncExternalStore } from 'react';
import { client } from './client';
import { toStorable } from './validate';

export interface Draft {
  text: string;
  image?: File;
  /** The key of the text in localStorage, of the image in the cache, and of the lock. */
  key?: string;
  /** True if the device could not store the draft, so that a reload would lose it. */
  isUnsaved?: boolean;
}

/** This tab's drafts, by their paths. */
const drafts = new Map<string, Draft>();
const listeners = new Set<() => void>();

// The id does not identify an account, because a new user can get the name of an erased one.
const pathOf = (name: string, user = client.currentUser()) =>
  `/drafts/${encodeURIComponent(`${user?.id} ${user?.created_at}`)}/${encodeURIComponent(name)}`;
const storedKeys = (prefix: string) => Object.keys(localStorage).filter((key) => key.startsWith(prefix));
/** Opens the cache of images, which would not fit into localStorage. It rejects on a page without HTTPS. */
const openImages = async () => caches.open('drafts');

/** Holds a lock until the tab closes. Returns false if another tab holds it. */
const claim = (key: string) =>
  new Promise<boolean>((resolve, reject) => {
    const hold = (lock: Lock | null) => {
      resolve(lock !== null);
      return lock && new Promise(() => {});
    };
    navigator.locks.request(key, { ifAvailable: true }, hold).catch(reject);
  });

function publish(path: string, draft: Draft) {
  drafts.set(path, draft);
  for (const listener of listeners) {
    listener();
  }
}

async function load(path: string) {
  for (const key of storedKeys(`${path}/`)) {
    if (await claim(key)) {
      const image = (await (await caches.match(key))?.formData())?.get('image') as File | undefined;
      const text = localStorage.getItem(key);
      // The user may have typed meanwhile, or logged out.
      if (text !== null && !read(path).key) {
        publish(path, { key, text, image });
      }
      return;
    }
  }
}

async function store(key: string, { text, image }: Draft, previous: Draft) {
  if (text || image) {
    localStorage.setItem(key, text);
  } else {
    localStorage.removeItem(key);
  }
  if (image !== previous.image) {
    const [images, form] = [await openImages(), new FormData()];
    form.set('image', image ?? '');
    await (image ? images.put(key, new Response(form)) : images.delete(key));
  }
}

function read(path: string): Draft {
  if (!drafts.has(path)) {
    drafts.set(path, { text: '' });
    load(path).catch(console.warn);
  }
  return drafts.get(path)!;
}

/** Changes a draft. Its name begins with the id of its conversation, or is "new" if that has no prompts. */
export function changeDraft(name: string, change: (draft: Draft) => Partial<Draft>) {
  const path = pathOf(name);
  const previous = read(path);
  const { text, image } = { ...previous, ...change(previous) };
  const draft = { text: toStorable(text), image, key: previous.key ?? `${path}/${crypto.randomUUID()}` };
  if (!previous.key) {
    claim(draft.key).catch(console.warn);
  }
  publish(path, draft);
  store(draft.key, draft, previous).catch(() => read(path) === draft && publish(path, { ...draft, isUnsaved: true }));
}

export const discardDraft = (name: string) => changeDraft(name, () => ({ text: '', image: undefined }));

function subscribe(listener: () => void) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export const useDraft = (name: string) => useSyncExternalStore(subscribe, () => read(pathOf(name)));

/** Returns true if any tab has stored a draft of the current user, or this tab has failed to. */
export const hasDrafts = () =>
  storedKeys(pathOf('')).length > 0 ||
  [...drafts].some(([path, { isUnsaved }]) => isUnsaved && path.startsWith(pathOf('')));

/** Removes the drafts whose keys begin with a prefix from this tab's memory. */
function forget(prefix: string) {
  for (const [path, { key }] of drafts) {
    if (key?.startsWith(prefix)) {
      publish(path, { text: '' });
    }
  }
}

/** Deletes the drafts of one conversation or of all, in every tab. The default is the current user. */
export function discardDrafts({ conversation = '', user }: { conversation?: string; user?: User } = {}) {
  const prefix = pathOf(conversation, user);
  forget(prefix);
  for (const key of storedKeys(prefix)) {
    localStorage.removeItem(key);
    openImages()
      .then((images) => images.delete(key))
      .catch(console.warn);
  }
}

addEventListener('storage', ({ key, newValue }) => key?.startsWith('/drafts/') && newValue === null && forget(key));
