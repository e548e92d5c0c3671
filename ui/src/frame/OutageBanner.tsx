// A banner that is shown above the page while the server is unreachable. Pages keep the data that they have loaded.
import { outage } from '../app/server.js';
import { useNow } from '../parts/Time.js';

function Outage({ since, next }: { since: number; next: number }) {
  const now = useNow();
  const seconds = (ms: number) => Math.max(0, Math.round(ms / 1000));
  const wait = seconds(next - now);
  return (
    <div class="away">
      <strong>The server is not responding</strong>
      <span class="num">
        for {seconds(now - since)} s · {wait > 0 ? `retrying in ${wait} s` : 'retrying now'}
      </span>
    </div>
  );
}

export function OutageBanner() {
  const { value } = outage;
  return <div role="status">{value && <Outage {...value} />}</div>;
}
