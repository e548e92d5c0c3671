// Selects the page from the URL's fragment: #room=ID&message=ID, #join=CODE, #settings, or an account email's link.
import type { User } from '@kalamdb/client';
import { useLiveQuery, useUser } from '@kalamdb/react';
import { useEffect, useSyncExternalStore } from 'react';
import { ChoosePassword, ConfirmAddress, Login, Settings, Welcome } from './Account';
import { client, onEvent, TITLE } from './client';
import { discardDrafts } from './draft';
import { Back, Inbox, Join } from './Inbox';
import { Logo } from './icons';
import { PROFILE } from './queries';
import { Room } from './Room';
import { showInForm, toName } from './Unsaved';
import { Alert, Field, Form } from './ui';
import { discardInbox, useInbox } from './useInbox';

const onHashChange = onEvent('hashchange');

// A new user can get the name of an erased one, and must not receive the data that the device has under that name.
client.onUser((user) => {
  const key = `inbox ${user?.id} account`;
  if (user && localStorage[key] !== user.created_at) {
    discardDrafts(user.id);
    discardInbox(user.id);
    localStorage[key] = user.created_at;
  }
});

export function App() {
  const user = useUser();
  const route = useSyncExternalStore(onHashChange, () => location.hash.slice(1));
  const [[page, value] = ['', ''], [, message] = []] = new URLSearchParams(route);

  // An account's email opens another tab, so the invitation is saved for a day, for the user with that address.
  const saveInvitation = (email: string) =>
    page === 'join' && localStorage.setItem('invitation', JSON.stringify([email.toLowerCase(), value, Date.now()]));
  useEffect(() => {
    const [email, code, savedAt] = JSON.parse(localStorage.invitation ?? '[]');
    if (Date.now() - savedAt > 86_400_000) {
      localStorage.removeItem('invitation');
    } else if (email && email === user?.email?.toLowerCase() && page !== 'confirm' && page !== 'reset') {
      location.replace(`#join=${code}`);
      localStorage.removeItem('invitation');
    }
  }, [user, page]);

  if (page === 'confirm' || page === 'reset') {
    return <ChoosePassword kind={page} token={value} />;
  }
  if (!user) {
    document.title = TITLE; // <Login> shows it, and an effect would remove the unread count too late.
    return (
      <>
        {page === 'join' && (
          <p className="invited">You are invited to a room. Create an account or log in to join it.</p>
        )}
        <Login onMailed={saveInvitation} />
      </>
    );
  }
  if (page === 'change') {
    return <ConfirmAddress token={value} />;
  }
  return <Chat key={user.id} user={user} page={page} value={value} message={message} />;
}

function Chat({ user, page, value, message }: { user: User; page: string; value: string; message?: string }) {
  const profile = useLiveQuery(PROFILE);
  const inbox = useInbox(user.id, value);
  const [me] = profile.rows;
  const room = inbox.rows.find(({ id }) => id === value);
  const unread = inbox.rows.reduce((sum, one) => sum + (inbox.muted.includes(one.id) ? 0 : one.unread), 0);
  const { isOn, subject, enable, disable } = inbox.notifications;
  useEffect(() => {
    document.title = unread > 0 ? `(${unread > 99 ? '99+' : unread}) ${TITLE}` : TITLE;
  }, [unread]);

  if (!me) {
    return profile.status === 'live' ? <Introduce /> : <Alert error={profile.error} />;
  }
  if (page === 'join') {
    return <Join key={value} code={value} />;
  }
  return (
    <div className="app">
      <Inbox me={me} inbox={inbox} open={room} />
      {room && <Room key={room.id} me={me} room={room} inbox={inbox} linked={message} />}
      {page === 'settings' && (
        <main>
          <Back />
          <Settings email={user.email ?? user.id} onDeleted={() => (discardDrafts(user.id), discardInbox(user.id))}>
            <Form className="card" button="Change name" submit={rename}>
              <h2>Name</h2>
              <Field label="Your name" name="name" autoComplete="name" defaultValue={me.name} />
            </Form>
            <Form className="card" button={isOn ? 'Turn off' : 'Turn on'} submit={isOn ? disable : enable}>
              <h2>Notifications</h2>
              <p className="muted">{`This device ${isOn ? 'notifies' : 'does not notify'} you of ${subject}.`}</p>
            </Form>
          </Settings>
        </main>
      )}
      <div className="empty">
        <Logo />
        <p className="muted">Choose a room, or create one and invite your team.</p>
      </div>
    </div>
  );
}

const rename = ({ name }: Record<string, string>) =>
  client.call('team.set_name', { new_name: toName(name, 'yourself') }).then(() => 'Your name was changed.', showInForm);
const addProfile = ({ name }: Record<string, string>) =>
  client.insert('team.people', { name: toName(name, 'yourself') }).catch(showInForm);

const Introduce = () => (
  <Welcome title="What should we call you?">
    <Form button="Continue" submit={addProfile}>
      <Field label="Your name" name="name" autoComplete="name" />
    </Form>
  </Welcome>
);
