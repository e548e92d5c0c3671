import type { RowOf } from '@kalamdb/client';
import { useLiveQuery } from '@kalamdb/react';
import { Brain, FileText, LogOut, Settings, SquarePen, Trash2 } from 'lucide-react';
import { useEffect, useState } from 'react';
import { client, queue } from './client';
import type { AppConversations } from './kalam';
import { Logo } from './icons';
import { CONVERSATIONS, DAILY_USAGE } from './queries';
import { Alert, useAction } from './ui';

export function Sidebar({ route, email }: { route: string; email: string }) {
  const chats = useLiveQuery(CONVERSATIONS);
  const { run, error } = useAction();
  const link = (to: string) => ({ href: `#${to}`, 'aria-current': to === route });

  async function remove({ id, title }: AppConversations) {
    if (confirm(`Delete "${title}"?`)) {
      await chats.remove(id);
      if (route === `chat=${id}`) {
        location.replace('#');
      }
    }
  }
  function logout() {
    if (queue.pending + queue.refused.length > 0 && !confirm('Log out and discard your unsent messages?')) {
      return;
    }
    location.replace('#');
    run(client.logout);
  }

  return (
    <nav>
      <strong>
        <Logo />
        Assistant
      </strong>
      <a {...link('')}>
        <SquarePen />
        New chat
      </a>
      <a {...link('memory')}>
        <Brain />
        Memory
      </a>
      <a {...link('notes')}>
        <FileText />
        Notes
      </a>
      <h2>Conversations</h2>
      <ul>
        {chats.rows.map((chat) => (
          <li key={chat.id}>
            <a {...link(`chat=${chat.id}`)}>
              <span>{chat.title}</span>
            </a>
            <button className="icon" aria-label={`Delete ${chat.title}`} onClick={() => run(() => remove(chat))}>
              <Trash2 />
            </button>
          </li>
        ))}
        {chats.status === 'live' && chats.rows.length === 0 && <li className="muted">No conversations yet</li>}
      </ul>
      <Alert error={error ?? chats.error} />
      <Quota activity={chats.rows} />
      <footer>
        <a {...link('settings')} title="Settings">
          <Settings />
          <span>{email}</span>
        </a>
        <button className="icon" aria-label="Log out" onClick={logout}>
          <LogOut />
        </button>
      </footer>
    </nav>
  );
}

/** Shows the daily quota. System tables are not live, so it reloads on focus and when `activity` changes. */
function Quota({ activity }: { activity: unknown }) {
  const [usage, setUsage] = useState<RowOf<typeof DAILY_USAGE>>();
  useEffect(() => {
    const load = () => client.sql(DAILY_USAGE).then(([row]) => setUsage(row), console.warn);
    load();
    addEventListener('focus', load);
    return () => removeEventListener('focus', load);
  }, [activity]);

  return (
    usage && (
      <label className="quota">
        {usage.used} of {usage.allowed} daily messages used
        <progress value={usage.used ?? 0} max={usage.allowed ?? 0} />
      </label>
    )
  );
}
