// The list of rooms, and the page that an invitation link opens.
import { Welcome } from './Account';
import { client, queue } from './client';
import { Avatar, IconButton, Logo } from './icons';
import type { TeamPeople } from './kalam';
import type { InboxRow } from './queries';
import { Alert, Form } from './ui';
import { sendMarks, type useInbox } from './useInbox';

const goHome = () => location.assign('#');

export const Back = () => <IconButton icon="back" title="Back" className="icon back" onClick={goHome} />;

export function Inbox({ me, inbox, open }: { me: TeamPeople; inbox: ReturnType<typeof useInbox>; open?: InboxRow }) {
  async function create({ title }: Record<string, string>) {
    location.assign(`#room=${await client.call('team.create_room', { title })}`);
  }
  async function logout() {
    // A logout discards the queue. Without a network, the marks would never be sent, so the wait is limited.
    await Promise.race([sendMarks(), new Promise((done) => setTimeout(done, 2000))]);
    if (queue.pending === 0 || confirm('Log out and discard your unsent changes?')) {
      client.logout().then(goHome, console.warn);
    }
  }
  return (
    <nav>
      <header>
        <Logo />
        <h2>{document.title}</h2>
      </header>
      <Form className="inline" button="Create" submit={create}>
        <input name="title" aria-label="New room" placeholder="New room" autoComplete="off" maxLength={40} required />
      </Form>
      <Alert error={inbox.error} />
      <div className="list">
        {inbox.rows.map((room) => (
          <a key={room.id} className="row" href={`#room=${room.id}`} aria-current={room === open}>
            <Avatar {...room} />
            <div>
              <b>{room.name}</b>
              <small>{room.last?.preview ?? 'No messages yet'}</small>
            </div>
            {room.unread > 0 && <span className="unread">{room.unread > 99 ? '99+' : room.unread}</span>}
          </a>
        ))}
      </div>
      <footer>
        <a className="row" href="#settings">
          <Avatar {...me} />
          <div>
            <b>{me.name}</b>
            <small>Settings</small>
          </div>
        </a>
        <IconButton icon="exit" title="Log out" onClick={logout} />
      </footer>
    </nav>
  );
}

export function Join({ code }: { code: string }) {
  async function join() {
    const room = await client.call('team.join_room', { code });
    if (!room) {
      throw new Error('This invitation is no longer valid. Ask a member for a new link.');
    }
    location.replace(`#room=${room}`);
  }
  return (
    <Welcome title="You are invited to a room">
      <Form button="Join the room" submit={join} />
      <button onClick={goHome}>Not now</button>
    </Welcome>
  );
}
