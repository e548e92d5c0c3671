// A reply, with its tool calls. A manipulated model can write anything, so its output is untrusted.
import type { RowOf } from '@kalamdb/client';
import { Wrench } from 'lucide-react';
import { type ComponentProps, memo, useCallback, useEffect, useState } from 'react';
import Markdown from 'react-markdown';
import remarkGfm from 'remark-gfm';
import type { KalamChat, Message } from './chat';
import { client, showInForm } from './client';
import { BACKEND_USER, type Call, isCall, mayHaveRun, nameOf, type Part } from './parts';
import { CHANGE, UNDO } from './queries';
import { Alert, useAction } from './ui';

export const Reply = memo(({ chat, message }: { chat: KalamChat; message: Message }) => {
  const { status, error } = message.metadata!;
  return (
    <>
      <article aria-busy={status === 'running'}>
        {(message.parts as Part[]).map((part, i) => {
          const id = `${message.id}/${i}`;
          return isCall(part) ? (
            <ToolCall key={id} id={id} chat={chat} call={part} status={status} />
          ) : (
            part.type === 'text' && <Text key={id} text={part.text} />
          );
        })}
        {error && <p role="alert">{error}</p>}
      </article>
      {status === 'stopped' && <p className="stopped muted">You stopped this reply.</p>}
    </>
  );
});

/** Renders Markdown without HTML, and without images, whose addresses could leak the conversation. */
const Text = memo(({ text }: { text: string }) => (
  <Markdown remarkPlugins={[remarkGfm]} disallowedElements={['img']} components={{ a: Link }}>
    {text}
  </Markdown>
));

/** Shows the whole address, which could leak the conversation too. Only that address opens the link. */
function Link({ href = '', children }: ComponentProps<'a'>) {
  if (!/^(https?|mailto):/i.test(href)) {
    return children;
  }
  const link = (
    <a href={href} target="_blank" rel="noreferrer">
      {href}
    </a>
  );
  return children === href ? (
    link
  ) : (
    <>
      {children} ({link})
    </>
  );
}

/** Escapes invisible characters, which could hide or reorder a part of what the user approves. */
const reveal = (text: string) => text.replace(/\p{Cf}/gu, (one) => `\\u{${one.codePointAt(0)!.toString(16)}}`);

function describe(call: Call, status: string | null): string {
  if (call.state === 'output-available') {
    return 'Done';
  }
  if (call.approval?.approved === false) {
    return 'Denied';
  }
  if (call.state === 'output-error') {
    return 'Error';
  }
  if (status === 'waiting') {
    return call.state === 'approval-requested' ? 'Needs your approval' : 'Queued';
  }
  if (status === 'running') {
    return 'Running…';
  }
  return mayHaveRun(call) ? 'May have run' : 'Canceled';
}

function ToolCall({ id, chat, call, status }: { id: string; chat: KalamChat; call: Call; status: string | null }) {
  const { run, busy, error } = useAction();
  const isWaiting = status === 'waiting' && call.state === 'approval-requested';
  const respond = async (approved: boolean) => chat.addToolApprovalResponse({ id: call.approval!.id, approved });
  const decide = (approved: boolean) => run(() => respond(approved).catch(showInForm));

  return (
    <section className="call" data-waiting={isWaiting}>
      <header>
        <Wrench />
        <b>{nameOf(call)}</b>
        <span className="muted">{describe(call, status)}</span>
      </header>
      <pre>{reveal(JSON.stringify(call.input ?? null, null, 2))}</pre>
      {call.approval?.requestReason && (
        <>
          <p className="muted">This call affects:</p>
          <pre>{reveal(call.approval.requestReason)}</pre>
        </>
      )}
      {call.errorText && <p className="muted">{call.errorText}</p>}
      {call.state === 'output-available' && (
        <>
          <details>
            <summary>Result</summary>
            <pre>{JSON.stringify(call.output, null, 2)}</pre>
          </details>
          {!call.readOnly && <Undo reason={`assistant:${id}`} />}
        </>
      )}
      {isWaiting && (
        <div className="actions">
          <button className="primary" disabled={busy} onClick={() => decide(true)}>
            Approve
          </button>
          <button disabled={busy} onClick={() => decide(false)}>
            Deny
          </button>
        </div>
      )}
      <Alert error={error} />
    </section>
  );
}

/** Offers to undo a call's writes while their history lasts. System tables are not live, so it reloads on focus. */
function Undo({ reason }: { reason: string }) {
  const [change, setChange] = useState<RowOf<typeof CHANGE>>();
  const { run, busy, error } = useAction();
  const load = useCallback(
    () => client.sql(CHANGE, [BACKEND_USER, reason]).then(([row]) => setChange(row), console.warn),
    [reason],
  );
  useEffect(() => {
    load();
    addEventListener('focus', load);
    return () => removeEventListener('focus', load);
  }, [load]);

  async function undo() {
    const rows = await client.sql(UNDO, [change!.change_id]);
    await load();
    const skipped = rows.filter((row) => row.outcome === 'skipped');
    if (skipped.length > 0) {
      const details = skipped.map((row) => `${row.table_name} ${JSON.stringify(row.key)} (${row.detail})`);
      throw new Error(`These rows were skipped: ${details.join(', ')}`);
    }
  }

  return (
    change && (
      <>
        <div className="actions">
          <button disabled={busy || change.undone_by !== null} onClick={() => run(undo)}>
            {change.undone_by ? 'Undone' : 'Undo'}
          </button>
        </div>
        <Alert error={error} />
      </>
    )
  );
}
