// A dialog that shows the size of a collaborative document, and downloads its snapshot and updates.
import { core, KalamError } from '@kalamdb/client';
import { client } from '../app/server.js';
import { bytes } from '../data/format.js';
import { useLoad } from '../data/load.js';
import { save } from '../data/save.js';
import { Button } from './controls.js';
import { Dialog } from './Dialog.js';
import { States } from './States.js';

/** Reads all pages of a document. */
async function readDocument(address: string, signal: AbortSignal): Promise<Blob> {
  const url = new URL(address);
  const headers = { authorization: `Bearer ${await client[core].tokens.current()}` };
  let pages: Blob[] = [];
  for (;;) {
    const page = await fetch(url, { headers, signal });
    if (!page.ok) {
      const { error, message } = await page.json();
      throw new KalamError('HTTP_ERROR', message ?? error.message, { status: page.status });
    }
    // After a concurrent snapshot, the page replaces the earlier ones.
    pages = [...(page.headers.get('document-restarted') === 'true' ? [] : pages), await page.blob()];
    if (page.headers.has('stream-up-to-date')) {
      return new Blob(pages);
    }
    url.searchParams.set('offset', page.headers.get('stream-next-offset')!);
    url.searchParams.set('epoch', page.headers.get('document-epoch')!);
  }
}

export function DocumentValue({ name, url, close }: { name: string; url: string; close: () => void }) {
  const content = useLoad((signal) => readDocument(url, signal), [url]);
  return (
    <Dialog title={name} close={close}>
      <States of={content}>
        {(blob) => (
          <div class="value">
            <p>Document of {bytes(blob.size)}</p>
            <p class="quiet">
              The file has the snapshot and the later updates, each after its length in four bytes. Only the library
              that wrote them, such as Yjs, can decode them.
            </p>
            <p class="acts">
              <Button onClick={() => save(`${name}.bin`, 'application/octet-stream', blob)}>Download</Button>
            </p>
          </div>
        )}
      </States>
    </Dialog>
  );
}
