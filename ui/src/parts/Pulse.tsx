// A sparkline of the activity in the last minute.
import { useEffect, useRef, useState } from 'preact/hooks';

const SECONDS = 60;

/** Plots how much the counter `count` increases each second. */
export function Pulse({ count }: { count: number }) {
  const latest = useRef(count);
  latest.current = count;
  const [beats, setBeats] = useState<number[]>(() => Array(SECONDS).fill(0));
  useEffect(() => {
    let before = latest.current;
    const timer = setInterval(() => {
      const now = latest.current;
      setBeats((old) => [...old.slice(1), now - before]);
      before = now;
    }, 1000);
    return () => clearInterval(timer);
  }, []);

  const max = Math.max(1, ...beats);
  const line = beats.map(
    (n, i) => `${i ? 'L' : 'M'}${((i * 150) / (SECONDS - 1)).toFixed(1)} ${(18 - (n / max) * 15).toFixed(1)}`,
  );
  return (
    <svg class="pulse" viewBox="0 0 150 20" aria-hidden="true">
      <path d={line.join('')} />
    </svg>
  );
}
