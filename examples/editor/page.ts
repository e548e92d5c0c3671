// A shared text editor: CodeMirror edits a Yjs document, which the provider synchronizes with a DOCUMENT column.
import { EditorView, keymap, placeholder } from '@codemirror/view';
import { Auth, createClient } from '@kalamdb/client';
import { KalamProvider, type ProviderState } from '@kalamdb/yjs';
import { yCollab, yUndoManagerKeymap } from 'y-codemirror.next';
import * as Y from 'yjs';

declare const SERVER: string;

const name = new URLSearchParams(location.search).get('user') ?? 'maya';
const color = name === 'maya' ? '#0f766e' : '#b45309';
const client = createClient({ url: SERVER, auth: Auth.basic(name, 'Change-Me-7!') });

const doc = new Y.Doc();
const text = doc.getText();
const provider = new KalamProvider(client, { table: 'pad.docs', key: 'notes', column: 'content' }, doc, {
  presence: 'pad.cursors',
  text: { column: 'plain', value: () => text.toString() },
});
const { awareness } = provider;

new EditorView({
  parent: document.querySelector('main')!,
  extensions: [
    yCollab(text, awareness),
    keymap.of(yUndoManagerKeymap),
    EditorView.lineWrapping,
    placeholder('Start typing'),
  ],
}).focus();

function describe({ status, unsent, error }: ProviderState): string {
  if (error) {
    return error.message;
  }
  if (status === 'live') {
    return unsent > 0 ? 'Saving…' : 'Saved';
  }
  return status === 'loading' ? 'Loading…' : `Offline (unsent edits: ${unsent})`;
}
provider.subscribe((state) => (document.querySelector('#state')!.textContent = describe(state)));
addEventListener('beforeunload', (event) => provider.getSnapshot().unsent > 0 && event.preventDefault());

awareness.on('change', () => {
  document.querySelector('#people')!.replaceChildren(
    ...[...awareness.getStates().values()].map(({ user }) => {
      const item = document.createElement('li');
      item.textContent = user?.name;
      item.style.backgroundColor = user?.color;
      return item;
    }),
  );
});
awareness.setLocalStateField('user', { name, color, colorLight: `${color}33` });
