// Reports that the user is online, and shows which members are.
import { useLiveQuery } from '@kalamdb/react';
import { useEffect } from 'react';
import { client, ignore } from './client';
import { HEARTBEAT, HEARTBEAT_MS, PRESENCE } from './queries';

/** Sends heartbeats while the page is connected and visible. A change in the number of rooms sends one at once. */
export function useHeartbeat(isLive: boolean, rooms: number) {
  useEffect(() => {
    if (isLive && rooms > 0) {
      const beat = () => document.hidden || client.sql(HEARTBEAT).catch(ignore);
      const timer = setInterval(beat, HEARTBEAT_MS);
      document.addEventListener('visibilitychange', beat);
      beat();
      return () => {
        clearInterval(timer);
        document.removeEventListener('visibilitychange', beat);
      };
    }
  }, [isLive, rooms]);
}

/** Shows a dot if the user is online. All dots of a room share one subscription, which receives its heartbeats. */
export function Online({ room, user }: { room: string; user: string }) {
  const { rows, status } = useLiveQuery(PRESENCE, [room]);
  const isOnline = status === 'live' && rows.some(({ user_id }) => user_id === user);
  return isOnline && <span className="online" role="img" title="Online" />;
}
