// A marker for the ends of a scrolling list. It needs a browser.
import { createElement, useEffect, useRef, type ReactElement, type ReactNode } from 'react';

export interface WhenVisibleProps {
  run(): unknown;
  className?: string;
  children?: ReactNode;
}

/**
 * Renders a `div`, and calls `run` each time that it comes into view. A new `key` repeats the call if it is still in
 * view, so this loads pages until the list fills the screen:
 *
 *     {hasMore && <WhenVisible key={rows.length} run={loadMore}>Loading…</WhenVisible>}
 */
export function WhenVisible({ run, ...props }: WhenVisibleProps): ReactElement {
  const ref = useRef<HTMLDivElement>(null);
  const latest = useRef(run);
  useEffect(() => {
    latest.current = run;
  });
  useEffect(() => {
    const observer = new IntersectionObserver((entries) => entries.at(-1)!.isIntersecting && latest.current());
    observer.observe(ref.current!);
    return () => observer.disconnect();
  }, []);
  return createElement('div', { ...props, ref });
}
