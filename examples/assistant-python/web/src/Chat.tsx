// A conversation. A live query provides the stored messages, and a durable stream provides a reply in progress.
import { readStream } from '@kalamdb/client/streams';
import type { RowOf } from '@kalamdb/client';
import { useLiveQuery } from '@kalamdb/react';
import { ArrowUp, RotateCcw, Square } from 'lucide-react';
import { type KeyboardEvent, memo, useEffect, useRef, useState } from 'react';
import Markdown from 'react-markdown';
import remarkGfm from 'remark-gfm';
import { client } from './client';
import { Logo } from './icons';
import { Alert, useAction } from './ui';

type Exchange = RowOf<typeof EXCHANGES>;

const EXCHANGES = `SELECT q.id, q.body AS question, r.body AS reply, r.error, r.stopped
  FROM app.questions q LEFT JOIN app.replies r ON r.question = q.id WHERE q.conversation = $1 ORDER BY q.id`;
const SUGGESTIONS = ['Plan a weekend in Lisbon', 'Explain database indexes', 'What do you know about me?'];

export function Chat({ id }: { id?: string }) {
  const { rows, status, error } = useLiveQuery(id ? EXCHANGES : null, [id ?? null]);
  const [text, setText] = useState('');
  const sending = useAction();
  const thread = useRef<HTMLDivElement>(null);
  const last = rows.at(-1);
  const isWaiting = last?.reply === null;
  const canSend = text.trim() !== '' && !sending.busy && !isWaiting;
  const change = (name: 'app.stop' | 'app.retry') => sending.run(() => client.call(name, { question_id: last!.id }));

  const ask = (question: string) =>
    sending.run(async () => {
      const chat = id ?? crypto.randomUUID();
      await client.call('app.ask', { chat, question: question.trim() });
      setText((current) => (current === question ? '' : current));
      thread.current?.scrollTo({ top: 0 }); // the bottom, because the direction is column-reverse
      location.hash = `chat=${chat}`;
    });

  function sendOnEnter(event: KeyboardEvent) {
    if (event.key === 'Enter' && !event.shiftKey && !event.nativeEvent.isComposing) {
      event.preventDefault();
      if (canSend) {
        ask(text);
      }
    }
  }

  return (
    <>
      <div className="thread" ref={thread}>
        {rows.length === 0 && status !== 'loading' ? (
          <div className="empty">
            <Logo />
            <h1>How can I help?</h1>
            <div className="suggestions">
              {SUGGESTIONS.map((one) => (
                <button key={one} disabled={sending.busy} onClick={() => ask(one)}>
                  {one}
                </button>
              ))}
            </div>
          </div>
        ) : (
          <div role="log">
            {rows.map((row) => (
              <Messages key={row.id} {...row} />
            ))}
            {(last?.error || last?.stopped) && (
              <button className="retry" disabled={sending.busy} onClick={() => change('app.retry')}>
                <RotateCcw />
                Try again
              </button>
            )}
          </div>
        )}
      </div>
      <footer>
        {status === 'reconnecting' && <p role="status">Reconnecting…</p>}
        <Alert error={sending.error ?? error} />
        <div className="composer">
          <textarea
            aria-label="Message"
            placeholder="Ask anything"
            autoFocus
            maxLength={8000}
            value={text}
            onChange={(event) => setText(event.target.value)}
            onKeyDown={sendOnEnter}
          />
          {isWaiting ? (
            <button className="primary" aria-label="Stop" disabled={sending.busy} onClick={() => change('app.stop')}>
              <Square fill="currentColor" />
            </button>
          ) : (
            <button className="primary" aria-label="Send" disabled={!canSend} onClick={() => ask(text)}>
              <ArrowUp />
            </button>
          )}
        </div>
      </footer>
    </>
  );
}

const Messages = memo(({ id, question, reply, error, stopped }: Exchange) => {
  const draft = useStream(reply === null ? `replies/${id}` : null);
  return (
    <>
      <p className="question">{question}</p>
      <article aria-busy={reply === null}>
        {/* Images are removed, because a manipulated model could leak the conversation through their URLs. */}
        <Markdown remarkPlugins={[remarkGfm]} disallowedElements={['img']}>
          {reply || draft}
        </Markdown>
        {error && <p role="alert">{error}</p>}
      </article>
      {stopped && <p className="stopped muted">You stopped this reply.</p>}
    </>
  );
});

/** Returns the text of a stream so far. It survives reloads and outages, and starts again if the worker does. */
function useStream(path: string | null): string {
  const [text, setText] = useState('');
  useEffect(() => {
    if (!path) {
      return;
    }
    const stop = new AbortController();
    const follow = async () => {
      for await (const soFar of readStream(client, path, { signal: stop.signal })) {
        setText(soFar);
      }
    };
    follow().catch(() => undefined); // The stream is only a preview, and is deleted when the reply is stored.
    return () => stop.abort();
  }, [path]);
  return text;
}
