// Computes the grid's viewport: the visible rows and columns plus a margin. Only those are rendered.
import type { RefObject } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Anchor } from './props.js';

export const ROW_HEIGHT = 28;
export const HEAD_HEIGHT = 34;
const MARGIN_ROWS = 5;
/** Horizontal margin around the viewport, in pixels. The grid renders again after scrolling by half of it. */
const MARGIN_WIDTH = 240;

export const clamp = (n: number, max: number) => Math.max(0, Math.min(n, max));

export function useViewport(rows: number) {
  const root = useRef<HTMLDivElement>(null);
  const [{ top, left, height, width }, setView] = useState({ top: 0, left: 0, height: 600, width: 0 });
  const onScroll = () => {
    const { scrollTop, scrollLeft, clientHeight, clientWidth } = root.current!;
    const step = MARGIN_WIDTH / 2;
    const next = {
      top: scrollTop - (scrollTop % ROW_HEIGHT),
      left: scrollLeft - (scrollLeft % step),
      height: clientHeight,
      width: clientWidth,
    };
    setView((old) =>
      old.top === next.top && old.left === next.left && old.height === next.height && old.width === next.width
        ? old
        : next,
    );
  };
  useLayoutEffect(() => {
    const observer = new ResizeObserver(onScroll);
    observer.observe(root.current!);
    onScroll();
    return () => observer.disconnect();
  }, []);
  const from = clamp(Math.floor(top / ROW_HEIGHT) - MARGIN_ROWS, rows);
  const to = clamp(Math.ceil((top + height) / ROW_HEIGHT) + MARGIN_ROWS, rows);
  return { root, onScroll, width, left, from, to, page: Math.max(1, Math.floor(height / ROW_HEIGHT) - 2) };
}

/**
 * Returns the range of columns to render, from `first` up to but excluding `last`. `starts` holds the x offset of each
 * column, followed by the total width.
 */
export function visibleColumns(starts: readonly number[], left: number, width: number) {
  const end = starts.findIndex((start) => start > left + width + MARGIN_WIDTH);
  const last = end < 0 ? starts.length - 1 : end;
  return { first: clamp(starts.findIndex((start) => start > left - MARGIN_WIDTH) - 1, last), last };
}

/**
 * Adjusts the scroll position so that inserted and removed rows do not shift the view. The anchor is the edited row, or
 * else the row under the pointer, or else the first visible row.
 */
export function useScrollAnchor({
  root,
  rows,
  editing,
  of,
  find,
  hold,
}: {
  root: RefObject<HTMLDivElement | null>;
  rows: number;
  editing?: number;
  /** Identifies the displayed data set. When it changes, the grid scrolls to the top. */
  of?: string;
  find: (key: string | number, row: number) => number | undefined;
  hold: (row: number) => Anchor;
}) {
  const pointer = useRef<number>(undefined);
  const anchor = useRef<Anchor>(undefined);
  useLayoutEffect(() => {
    anchor.current = undefined;
    root.current!.scrollTop = 0;
  }, [of]);
  useLayoutEffect(() => {
    const view = root.current!;
    const old = anchor.current;
    const row = old?.key === undefined ? undefined : find(old.key, old.row);
    if (row !== undefined && row !== old!.row) {
      view.scrollTop += (row - old!.row) * ROW_HEIGHT;
    }
    const pointed =
      pointer.current === undefined
        ? undefined
        : Math.floor((pointer.current - view.getBoundingClientRect().top - HEAD_HEIGHT + view.scrollTop) / ROW_HEIGHT);
    const first = view.scrollTop > 0 ? Math.ceil(view.scrollTop / ROW_HEIGHT) : undefined;
    const next = editing ?? pointed ?? first;
    anchor.current = next === undefined || next < 0 || next >= rows ? undefined : hold(next);
  });
  return {
    pointer,
    /** Stops holding a row at a fixed screen position. Call this before scrolling the grid on purpose. */
    release() {
      pointer.current = undefined;
      anchor.current = undefined;
    },
  };
}
