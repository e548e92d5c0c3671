// A reply, with its tool calls. A manipulated model can write anything, so its output is untrusted.
import {
  type Call,
  type Change,
  isCall,
  type KalamChat,
  type Message,
  mayHaveRun,
  nameOf,
  type Part,
  reveal,
} from '@kalamdb/ai';
import { Wrench } from 'lucide-react';
import { type ComponentProps, memo, useCallback, useEffect, useState } from 'react';
import Markdown from 'react-markdown';
import remarkGfm from 'remark-gfm';
import { showInForm } from './client';
import { Alert, useAction } from './ui';

export const Reply = memo(({ chat, message }: { chat: KalamChat; message: Message }) => {
  const { status, error } = message.metadata!;
  return (
    <>
      <article aria-busy={status === 'running'}>
        {(message.parts as Part[]).map((part, i) => {
          const id = `${message.id}/${i}`;
          return isCall(part) ? (
            <ToolCall key={id} chat={chat} message={message} index={i} />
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

/** Identifies a call by its position in the parts of a message. */
type CallProps = { chat: KalamChat; message: Message; index: number };

function ToolCall({ chat, message, index }: CallProps) {
  const call = message.parts[index] as Call;
  const { status } = message.metadata!;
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
          {!call.readOnly && <Undo chat={chat} message={message} index={index} />}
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
function Undo({ chat, message: { id }, index }: CallProps) {
  const [change, setChange] = useState<Change>();
  const { run, busy, error } = useAction();
  const load = useCallback(() => chat.findChange(id, index).then(setChange, console.warn), [chat, id, index]);
  useEffect(() => {
    load();
    addEventListener('focus', load);
    return () => removeEventListener('focus', load);
  }, [load]);

  async function undo() {
    const skipped = await chat.undo(change!);
    await load();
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
