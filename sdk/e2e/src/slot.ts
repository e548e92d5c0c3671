// A slot is the user's key bundle, encrypted with a passphrase or a code in the age format. The encryption is
// symmetric, so the server cannot forge a slot. The age library is loaded on first use.

export type SlotTask = { secret: string; bundle: string; workFactor: number } | { secret: string; slot: Uint8Array };
export type SlotResult = { slot?: Uint8Array; bundle?: string; error?: string };

/** Encrypts a bundle or decrypts a slot on this thread. The result is empty if the secret does not decrypt the slot. */
export async function runTask(task: SlotTask): Promise<SlotResult> {
  const { Decrypter, Encrypter } = await import('age-encryption');
  if ('bundle' in task) {
    const encrypter = new Encrypter();
    encrypter.setPassphrase(task.secret);
    encrypter.setScryptWorkFactor(task.workFactor);
    return { slot: await encrypter.encrypt(task.bundle) };
  }
  const decrypter = new Decrypter();
  decrypter.addPassphrase(task.secret);
  return decrypter.decrypt(task.slot, 'text').then(
    (bundle) => ({ bundle }),
    (error) => {
      if (error instanceof RangeError) {
        throw error; // scrypt could not allocate its memory, so the secret may be correct
      }
      return {};
    },
  );
}

/** Runs a task in a worker that has called `serveKeys`, and then terminates the worker. */
export function runInWorker(worker: Worker, task: SlotTask): Promise<SlotResult> {
  return new Promise<SlotResult>((done, fail) => {
    worker.onmessage = ({ data }: MessageEvent<SlotResult>) => (data.error ? fail(new Error(data.error)) : done(data));
    worker.onerror = ({ message = 'its script did not load' }) => fail(new Error(`the key worker failed: ${message}`));
    worker.postMessage(task);
  }).finally(() => worker.terminate());
}
