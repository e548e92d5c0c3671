// Dialogs for opening saved and recent queries, and for saving a query.
import { useEffect, useState } from 'preact/hooks';
import { removeSaved, loadSaved, save, saved } from '../../data/saved.js';
import { Button, Field } from '../../parts/controls.js';
import { Dialog } from '../../parts/Dialog.js';
import { Form } from '../../parts/Form.js';
import { ErrorState } from '../../parts/States.js';
import { Ago } from '../../parts/Time.js';
import { history } from './history.js';
import * as studio from './studio.js';

export function QueryLibrary({ close }: { close: () => void }) {
  const [typed, setTyped] = useState('');
  const [error, setError] = useState<Error>();
  useEffect(() => void loadSaved().catch(setError), []);
  const matches = (text: string) => text.toLowerCase().includes(typed.toLowerCase());
  const matching = saved.value.filter(({ name, sql }) => matches(`${name} ${sql}`));
  const past = history.value.filter(({ sql }) => matches(sql)).slice(0, 100);
  const openQuery = (sql: string, name?: string) => {
    close();
    studio.open(sql, name);
  };

  return (
    <Dialog title="Queries" wide close={close}>
      <div class="shelf">
        <input
          type="search"
          autofocus
          aria-label="Search queries"
          placeholder="Search queries"
          value={typed}
          onInput={(event) => setTyped(event.currentTarget.value)}
        />
        {error && <ErrorState error={error} />}
        <h2>Saved</h2>
        {matching.length === 0 && <p class="quiet">{typed ? 'No matches' : 'Ctrl+S saves the current query.'}</p>}
        <ul>
          {matching.map(({ name, sql }) => (
            <li key={name}>
              <button type="button" onClick={() => openQuery(sql, name)}>
                <b>{name}</b>
                <code>{sql}</code>
              </button>
              <Button bare icon="bin" onClick={() => void removeSaved(name).catch(setError)}>{`Delete ${name}`}</Button>
            </li>
          ))}
        </ul>
        <h2>History</h2>
        {past.length === 0 && <p class="quiet">{typed ? 'No matches' : 'Queries that you run appear here.'}</p>}
        <ul>
          {past.map(({ sql, at }) => (
            <li key={sql}>
              <button type="button" onClick={() => openQuery(sql)}>
                <code>{sql}</code>
                <small>
                  <Ago at={new Date(at)} />
                </small>
              </button>
            </li>
          ))}
        </ul>
      </div>
    </Dialog>
  );
}

export function Save({ close }: { close: () => void }) {
  const { name: now, text } = studio.current.value;
  const [name, setName] = useState(now);
  async function send(): Promise<void> {
    await save({ name: name.trim(), sql: text });
    studio.change({ name: name.trim() });
  }
  return (
    <Form title="Save query" action="Save" send={send} close={close}>
      <Field
        label="Name"
        autofocus
        required
        value={name}
        set={setName}
        onFocus={(event) => event.currentTarget.select()}
      />
    </Form>
  );
}
