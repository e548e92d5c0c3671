// Selects the page from the URL's fragment: #chat=ID&version=ID, #memory, #notes, #settings,
// or the link in an account email.
import { KalamProvider } from '@kalamdb/react';
import { Menu } from 'lucide-react';
import { type MouseEvent, StrictMode, useEffect, useMemo, useState, useSyncExternalStore } from 'react';
import { createRoot } from 'react-dom/client';
import { ChoosePassword, ConfirmAddress, Login, Settings } from './Account';
import { client } from './client';
import { Conversation } from './Conversation';
import { discardDrafts } from './drafts';
import { Memory } from './Memory';
import { Notes } from './Notes';
import { Sidebar } from './Sidebar';

const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i;

function onHashChange(listener: () => void) {
  addEventListener('hashchange', listener);
  return () => removeEventListener('hashchange', listener);
}

function App() {
  const user = useSyncExternalStore(client.onUser, client.currentUser);
  const route = useSyncExternalStore(onHashChange, () => location.hash.slice(1));
  const parameters = new URLSearchParams(route);
  const [[page, value] = ['', '']] = parameters;
  const [menuOpen, setMenuOpen] = useState(false);
  // A new conversation gets its id here, so that its first prompt can be sent offline.
  const chat = useMemo(() => (page === 'chat' ? value : crypto.randomUUID()), [page, value]);
  useEffect(() => {
    function closeOnEscape({ key, target }: KeyboardEvent) {
      if (key === 'Escape') {
        setMenuOpen(false);
        (target as Element).closest('details')?.removeAttribute('open');
      }
    }
    addEventListener('keydown', closeOnEscape);
    return () => removeEventListener('keydown', closeOnEscape);
  }, []);

  /** Closes the drawer after a click on a link or outside the sidebar. */
  function closeMenu({ target, currentTarget }: MouseEvent) {
    if (target === currentTarget || (target as Element).closest('a')) {
      setMenuOpen(false);
    }
  }

  if (page === 'confirm' || page === 'reset') {
    return <ChoosePassword kind={page} token={value} />;
  }
  if (!user) {
    return <Login />;
  }
  if (page === 'change') {
    return <ConfirmAddress token={value} />;
  }
  const email = user.email ?? user.id;
  const pages = new Map([
    ['memory', <Memory key="memory" />],
    ['notes', <Notes key="notes" />],
    ['settings', <Settings key="settings" email={email} onDeleted={() => discardDrafts({ user })} />],
  ]);
  if (!UUID.test(chat)) {
    pages.set('chat', <p className="empty muted">This link does not lead to a conversation.</p>);
  }
  return (
    <div className="app" key={user.id}>
      <aside data-open={menuOpen} onClick={closeMenu}>
        <Sidebar route={route.split('&')[0]} email={email} />
      </aside>
      <main>
        <header>
          <button className="icon" aria-label="Menu" onClick={() => setMenuOpen(true)}>
            <Menu />
          </button>
          Assistant
        </header>
        {pages.get(page) ?? (
          <Conversation key={chat} id={chat} isNew={page !== 'chat'} version={parameters.get('version') ?? undefined} />
        )}
      </main>
    </div>
  );
}

createRoot(document.getElementById('root')!).render(
  <StrictMode>
    <KalamProvider client={client}>
      <App />
    </KalamProvider>
  </StrictMode>,
);
