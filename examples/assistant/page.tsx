// The notes and the chat are live queries. The page and the agent communicate only through the database.
import { stream } from '@durable-streams/client';
import { Auth, createClient } from '@kalamdb/client';
import { streamOptions } from '@kalamdb/client/streams';
import { KalamProvider, useLiveQuery } from '@kalamdb/react';
import { usePendingChanges } from '@kalamdb/react/agents';
import { useEffect, useState } from 'react';
import { createRoot } from 'react-dom/client';

declare const SERVER: string;
type Note = { id: number; folder: string; title: string; body: string };
type Turn = { id: string; question: string; answer: string | null };

const client = createClient({ url: SERVER, auth: Auth.basic('nora', 'Change-Me-7!') });
addEventListener('unhandledrejection', ({ reason }) => alert(reason.message));
const count = (n: number, thing: string) => `${n} ${thing}${n === 1 ? '' : 's'}`;

/**
 * Shows a reply that is still being streamed. The stream is read from its start, so no text is missing if the page is
 * opened during the reply.
 */
function StreamedReply({ id }: { id: string }) {
  const [text, setText] = useState('');
  useEffect(() => {
    let isShown = true;
    const options = streamOptions(client, { table: 'desk.chat', column: 'answer', key: id });
    const join = (): unknown =>
      stream({ ...options, live: 'sse' }).then(
        (answer) => answer.subscribeText((chunk) => setText((before) => before + chunk.text)),
        () => isShown && setTimeout(join, 200),
      ); // retry in 200 ms, because the agent has not created the stream yet
    join();
    return () => void (isShown = false);
  }, [id]);
  return (
    <p className="answer" aria-busy>
      {text}
    </p>
  );
}

function Review({ notes }: { notes: unknown }) {
  const { pending, agents } = usePendingChanges({ refreshOn: notes });
  const [skipped, setSkipped] = useState(0);
  const token = 'assistant';
  const waiting = pending.find(({ tokenName }) => tokenName === token);
  const undo = async () =>
    setSkipped((await agents.undoAll({ token })).rows.filter(({ outcome }) => outcome === 'skipped').length);

  return waiting ? (
    <div role="status">
      <span>
        Your assistant changed <b>{count(waiting.rows, 'note')}</b>
      </span>
      <button onClick={() => agents.keep(waiting)}>Keep</button>
      <button onClick={undo}>Undo</button>
    </div>
  ) : (
    skipped > 0 && (
      <div role="status">
        <span>Undone, except for {count(skipped, 'note')} that you have edited since</span>
        <button onClick={() => setSkipped(0)}>OK</button>
      </div>
    )
  );
}

function Notes() {
  const notes = useLiveQuery<Note>('desk.notes', { orderBy: 'id' });
  const folders = [...new Set(notes.rows.map(({ folder }) => folder))].sort();
  return (
    <main>
      <header>
        <h1>Nora’s notes</h1>
        <Review notes={notes.rows} />
      </header>
      {folders.map((folder) => (
        <section key={folder}>
          <h2>{folder}</h2>
          {notes.rows
            .filter((note) => note.folder === folder)
            .map((note) => (
              <article key={`${note.id} ${note.title} ${note.body}`}>
                <h3>{note.title}</h3>
                <textarea
                  aria-label={note.title}
                  defaultValue={note.body}
                  onBlur={({ target: { value: body } }) => body !== note.body && notes.update(note, { body })}
                />
              </article>
            ))}
        </section>
      ))}
    </main>
  );
}

function Chat() {
  const turns = useLiveQuery<Turn>('desk.chat', { orderBy: 'id' }).rows;
  return (
    <aside>
      <div>
        <ol>
          {turns.map(({ id, question, answer }) => (
            <li key={id}>
              <p className="question">{question}</p>
              {answer === null ? <StreamedReply id={id} /> : <p className="answer">{answer}</p>}
            </li>
          ))}
        </ol>
      </div>
      <form action={(form) => void client.insert('desk.chat', { question: form.get('question') as string })}>
        <input name="question" placeholder="Try: Tidy up my notes" aria-label="Ask" autoComplete="off" required />
      </form>
    </aside>
  );
}

createRoot(document.querySelector('#app')!).render(
  <KalamProvider client={client}>
    <Notes />
    <Chat />
  </KalamProvider>,
);
